/**
 * The HTTP API server. It authenticates each request, and passes it to one of the routes that it was
 * given.
 *
 * The API is not on the proxy's hot path, so it uses Node's built-in HTTP/1.1 and HTTP/2 servers.
 * Validation errors name the field and the allowed values. Requests over a route's concurrency
 * limit get an immediate 503 and are not queued.
 */
import { timingSafeEqual } from "node:crypto";
import type { RequestListener, Server } from "node:http";
import { createServer as createSecureServer, type Server as SecureServer } from "node:https";
import { Server as NetServer, type AddressInfo } from "node:net";
import { unescape } from "node:querystring";
import type { Duplex } from "node:stream";
import { assert, errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import { http } from "#base/net/node-http.ts";
import type { ApiCertificate } from "./api-certificate.ts";
import { INCOMPLETE_HEADER, type ApiBackend } from "../api-types.ts";
import { BodyReader } from "../body/body-reader.ts";
import { httpStatusOf } from "../errors.ts";
import { DurableResponse, isWriteRoute } from "./durable-response.ts";
import { HostValidator } from "./host-validator.ts";
import type { ApiMessage, ApiResponse } from "./http-exchange.ts";
import { Http2Connections } from "./http2-connections.ts";
import {
  isClusterToken,
  sendJson,
  sendRejection,
  type ApiLimits,
  type ApiRequest,
  type ApiStats,
  type ApiToken,
  VIA_HEADER,
} from "./api-request.ts";
import { HttpProblem } from "./http-problem.ts";
import { assertClusterRequest, assertRouteAllowed, withoutDatabase } from "./route-access.ts";
import { RouteTable, type ApiRoute, type PathMatch } from "./route-table.ts";

interface ApiAddress {
  /** A hostname or an IP address. */
  readonly host: string;
  /** TCP port, or 0 to let the operating system choose one. */
  readonly port: number;
  /** An existing listening socket to use instead of binding. It is closed with the server. */
  readonly fd?: number | undefined;
}

/** The parts of the API that the enclosing process supplies. */
export interface ApiHandlers {
  readonly routes: readonly ApiRoute[];
  /** The error codes that these routes can throw in addition to the replica's. */
  readonly errors?: ReadonlyMap<string, { readonly httpStatus?: number }>;
  /**
   * Returns the scoped token that has this secret, or null. It may abort `response` later, when the
   * token is revoked. Without this function, only the bearer token is accepted.
   */
  readonly authenticate?: ((secret: string, response: ApiResponse) => ApiToken | null) | undefined;
  /** Runs before each write. It throws to reject the write, or returns a promise to delay it. */
  readonly admitWrite?: (() => Promise<void> | undefined) | undefined;
  /** Receives each admitted request with a scoped token, and returns the request that its route gets. */
  readonly traceRequest?: ((request: ApiRequest) => ApiRequest) | undefined;
  /** Returns the handler of a request for a static page, which needs no token, or else null. */
  readonly findPage?:
    | ((message: ApiMessage) => ((response: ApiResponse) => Promise<void>) | null)
    | undefined;
}

export interface ApiServerOptions extends ApiHandlers {
  readonly addresses: readonly ApiAddress[];
  /** Connection limit across all addresses. Excess connections are closed. Unlimited by default. */
  readonly connectionsMax?: number | undefined;
  /** The admin token for `Authorization: Bearer`. Null disables authentication. */
  readonly bearerToken: string | null;
  /** Hosts accepted in addition to this host's own names if no token is set. `*` allows any. */
  readonly allowedHosts?: readonly string[] | undefined;
  /** Name of this endpoint. A request for a different name gets 421. Unnamed by default. */
  readonly endpointName?: string | null;
  /** Certificate for HTTPS. Without one, which is the default, the API serves plain HTTP. */
  readonly certificate?: ApiCertificate | null;
  readonly backend: ApiBackend;
  readonly log: Logger;
  /** Optional callback that receives the time each query took to start. */
  readonly onQuery?: ApiRequest["onQuery"];
  /** Overrides the defaults: 100 MiB per body, and 60 s before a stalled response is aborted. */
  readonly limits?: Partial<ApiLimits>;
}

/**
 * The way on which a request has arrived: at `api.addr` or the dashboard's site, at a site with `backends: api`,
 * from another member, or from a route of this host.
 */
export type Entrance = "listener" | "site" | "member" | "self";

interface RequestTarget {
  readonly text: string;
  /** Shared between requests, so it must not be modified. */
  readonly url: URL;
  readonly match: PathMatch | null;
}

export class ApiServer {
  readonly #options: ApiServerOptions;
  readonly #limits: ApiLimits;
  readonly #routes: RouteTable;
  readonly #bodies: BodyReader;
  readonly #appBackend: ApiBackend;
  /** Reads the bodies of app tokens, which have a lower size limit. */
  readonly #appBodies = new BodyReader(APP_BODY_BYTES_MAX);
  /** The listening servers, one per address. */
  readonly #servers: Server[] = [];
  /** The HTTP/2 connections of each server. */
  readonly #http2: Http2Connections[] = [];
  /** The servers of `serveConnection`, and a promise for the end of each of their connections. */
  readonly #internalServers = new Map<Entrance, Http2Connections>();
  readonly #internalEnds = new Map<Duplex, Promise<void>>();
  #isClosing = false;
  readonly #drops = new Repeats();
  /** Requests in progress by pool of routes, or by app for app tokens. */
  readonly #activeByPool = new Map<string, number>();
  /** The last parsed request target. Writers usually request the same URL repeatedly. */
  #lastTarget: RequestTarget | null = null;
  readonly stats: ApiStats = {
    requests: 0,
    transactions: 0,
    queries: 0,
    refused: 0,
    shed: 0,
    gone: 0,
    failed: 0,
  };

  constructor(options: ApiServerOptions) {
    this.#options = options;
    this.#limits = { ...DEFAULT_LIMITS, ...options.limits };
    this.#routes = new RouteTable(options.routes);
    this.#appBackend = withoutDatabase(options.backend);
    this.#bodies = new BodyReader(this.#limits.bodyBytesMax);
  }

  /**
   * Listens on all addresses. If one cannot be bound, closes the others and rejects with
   * `API_BIND`.
   */
  async listen(): Promise<AddressInfo[]> {
    const bound: AddressInfo[] = [];
    try {
      for (const address of this.#options.addresses) bound.push(await this.#bind(address));
    } catch (error) {
      await this.close();
      throw error;
    }
    return bound;
  }

  /** Handles a request that another listener has accepted. Such a listener lacks the checks for an API without a token. */
  serve(message: ApiMessage, response: ApiResponse, entrance: Entrance = "listener"): void {
    assert(this.#options.bearerToken !== null, "only an API with a token may have other listeners");
    void this.#serve(message, response, null, entrance);
  }

  /** Serves HTTP/2 on a connection from a member or from this host. */
  serveConnection(connection: Duplex, entrance: "member" | "self"): void {
    if (this.#isClosing) return void connection.destroy();
    const ended = new Promise<void>((resolve) => void connection.once("close", resolve));
    this.#internalEnds.set(connection, ended);
    void ended.then(() => this.#internalEnds.delete(connection));
    const server = this.#internalServers.getOrInsertComputed(entrance, () => {
      const created = new Http2Connections(
        http.createServer(),
        (request, response) => this.#serve(request, response, null, entrance),
        INTERNAL_STREAMS_MAX,
      );
      this.#http2.push(created);
      return created;
    });
    server.accept(connection);
  }

  /** Reloads the certificate if its files have changed, and uses it for new handshakes. */
  refreshCertificate(): void {
    const { certificate } = this.#options;
    if (!certificate?.refresh(Date.now())) return;
    for (const server of this.#servers) {
      if ("setSecureContext" in server) (server as SecureServer).setSecureContext(certificate.pems);
    }
  }

  /**
   * Shuts down gracefully. Stops accepting connections, asks clients to close theirs after the next
   * response, closes idle connections every 250 ms, and waits up to 2 s for requests in progress.
   */
  async close(): Promise<void> {
    this.#isClosing = true;
    const servers = this.#servers.splice(0);
    const closed = Promise.all(
      servers.map((server) => {
        // `http.Server.close` would also close connections whose first request is in transit.
        return new Promise<void>(
          (resolve) => void NetServer.prototype.close.call(server, () => resolve()),
        );
      }),
    );
    for (const connections of this.#http2) connections.sendGoaway();
    const sweep = setInterval(() => {
      for (const server of servers) server.closeIdleConnections();
      for (const connections of this.#http2) connections.end();
    }, GRACE_MS);
    const deadline = setTimeout(() => {
      for (const server of servers) server.closeAllConnections();
      for (const connections of this.#http2) connections.destroy();
      for (const connection of this.#internalEnds.keys()) connection.destroy();
    }, CLOSE_LIMIT_MS);
    await Promise.all([closed, ...this.#internalEnds.values()]);
    clearInterval(sweep);
    clearTimeout(deadline);
    this.#bodies.close();
    this.#appBodies.close();
    // Call `http.Server.close` as well, to stop its timers.
    for (const server of servers) server.close(() => undefined);
  }

  async #bind({ host, port, fd }: ApiAddress): Promise<AddressInfo> {
    const { bearerToken, allowedHosts = [], certificate = null, log } = this.#options;
    // With a token no host check is needed, because a malicious web page cannot know the token.
    const validator =
      bearerToken === null
        ? new HostValidator({ host, allowedHosts, isEncrypted: certificate !== null, log })
        : null;
    const serve: RequestListener = (request, response) => {
      if (this.#isClosing) response.setHeader("connection", "close");
      void this.#serve(request, response, validator);
    };
    const server =
      certificate === null
        ? http.createServer({ noDelay: true }, serve)
        : createSecureServer({ noDelay: true, ALPNProtocols, ...certificate.pems }, serve);
    this.#http2.push(
      new Http2Connections(server, (request, response) =>
        this.#serve(request, response, validator),
      ),
    );
    this.#limitConnections(server);
    await new Promise<void>((resolve, reject) => {
      server.once("error", (error: NodeJS.ErrnoException) =>
        reject(
          new PatinaError("API_BIND", `api.addr ${host}:${port} cannot be bound: ${error.code}`, {
            cause: error,
          }),
        ),
      );
      server.listen(fd === undefined ? { port, host } : { fd }, BACKLOG, () => resolve());
    });
    this.#servers.push(server);
    return server.address() as AddressInfo;
  }

  #limitConnections(server: Server): void {
    const { addresses, connectionsMax, log } = this.#options;
    if (connectionsMax === undefined) return;
    const max = Math.max(Math.floor(connectionsMax / addresses.length), 1);
    server.maxConnections = max;
    server.on("drop", () => {
      const times = this.#drops.count(performance.now());
      if (times === 0) return;
      const text =
        `new API connections are being rejected: ${max} are open, which is all that the open` +
        " file limit";
      log.warn?.(
        "api-connections-refused",
        `${text} allows; raise it with ulimit -n or LimitNOFILE=`,
        {
          times,
        },
      );
    });
  }

  async #serve(
    message: ApiMessage,
    response: ApiResponse,
    validator: HostValidator | null,
    entrance: Entrance = "listener",
  ): Promise<void> {
    this.stats.requests++;
    let pool: string | null = null;
    let durable: DurableResponse | null = null;
    try {
      const page = entrance === "listener" && this.#options.findPage?.(message);
      if (page) {
        validator?.check(message);
        return await page(response);
      }
      const token = this.#authenticate(message, response);
      this.#checkEndpointName(message.headers[ENDPOINT_NAME]);
      const { url, match } = this.#targetOf(message.url ?? "/");
      validator?.check(message);
      const method = message.method ?? "";
      const route = match?.routes.find((one) => one.method === method);
      if (entrance === "site" || entrance === "member") assertClusterRequest(token, route);
      if (token !== null) assertRouteAllowed(token.scope, route, { method, url });
      if (match === null) throw new HttpProblem(404, "");
      if (route === undefined) {
        throw new HttpProblem(405, "", { allow: match.routes.map((one) => one.method).join(",") });
      }
      const via = entrance === "member" || entrance === "self" ? viaOf(message) : NO_MEMBERS;
      pool = this.#admit(route, token, via.length);
      const isAppToken = token?.scope === "app";
      let request: ApiRequest = {
        message,
        response,
        url,
        segments: match.segments,
        token,
        via,
        backend: isAppToken ? this.#appBackend : this.#options.backend,
        bodies: isAppToken ? this.#appBodies : this.#bodies,
        limits: this.#limits,
        stats: this.stats,
        onQuery: this.#options.onQuery ?? (() => undefined),
      };
      const admission = isWriteRoute(route) ? this.#options.admitWrite?.() : undefined;
      if (admission !== undefined) await admission;
      if (token !== null) request = this.#options.traceRequest?.(request) ?? request;
      if (isClusterToken(token) && (await route.forward?.(request)) === true) return;
      if (this.#options.backend.isIncomplete?.()) response.setHeader(INCOMPLETE_HEADER, "true");
      if (isWriteRoute(route)) durable = this.#awaitingFsync(response);
      await route.handle(durable === null ? request : { ...request, response: durable });
      // A write keeps its slot during the fsync, which bounds those that wait for a stalled disk.
      await durable?.settle();
    } catch (error) {
      await durable?.settle();
      if (durable?.hasFailed !== true) this.#sendFailure(response, error);
    } finally {
      if (pool !== null) this.#release(pool);
    }
  }

  #awaitingFsync(response: ApiResponse): DurableResponse {
    return new DurableResponse(response, {
      fsync: () => this.#options.backend.fsync(),
      onFailure: (error) => this.#sendFailure(response, error),
    });
  }

  /** Counts a request against its concurrency limit and returns the counter's key. Throws a 503. */
  #admit(route: ApiRoute, token: ApiToken | null, hops: number): string {
    const routePool = POOL_BY_ROUTE.getOrInsertComputed(route, poolOf);
    // Each app has its own limits, so that it cannot lock out the operator or other apps. Its reads and
    // its settings may be waiting for their turn, and must not block the writes of its machines.
    const kind = route.method === "GET" ? "reads" : `writes to ${routePool}`;
    const [name, activeMax] =
      token?.scope === "app"
        ? [`${kind} by the tokens of app ${token.app}`, CONCURRENT_MAX_PER_APP]
        : [routePool, route.concurrentMax ?? CONCURRENT_MAX];
    // A forwarded request can return to a member on which it already has a slot.
    const pool = hops === 0 ? name : `${name} at hop ${hops}`;
    const active = this.#activeByPool.get(pool) ?? 0;
    if (active >= activeMax) {
      this.stats.shed++;
      const limit = `${activeMax} requests at a time on ${pool}`;
      throw new HttpProblem(503, `max concurrency limit reached: ${limit}`, { "retry-after": "1" });
    }
    this.#activeByPool.set(pool, active + 1);
    return pool;
  }

  #release(pool: string): void {
    const active = this.#activeByPool.get(pool) ?? 0;
    if (active > 1) this.#activeByPool.set(pool, active - 1);
    else this.#activeByPool.delete(pool);
  }

  #targetOf(text: string): RequestTarget {
    if (this.#lastTarget?.text === text) return this.#lastTarget;
    const url = requestUrl(text);
    return (this.#lastTarget = { text, url, match: this.#routes.match(url.pathname) });
  }

  /** Returns the request's scoped token, or null if it has full access without one. Throws a 401. */
  #authenticate(message: ApiMessage, response: ApiResponse): ApiToken | null {
    const { bearerToken, authenticate } = this.#options;
    if (bearerToken === null) return null;
    const header = message.headers.authorization ?? "";
    const [given, wanted] = [Buffer.from(header), Buffer.from(`Bearer ${bearerToken}`)];
    if (given.length === wanted.length && timingSafeEqual(given, wanted)) return null;
    const token = header.startsWith("Bearer ") ? authenticate?.(header.slice(7), response) : null;
    if (!token) throw new HttpProblem(401, TOKEN_NEEDED, { "www-authenticate": "Bearer" });
    return token;
  }

  /** Rejects a request whose endpoint name header names a different endpoint. */
  #checkEndpointName(wanted: string | string[] | undefined): void {
    if (wanted === undefined) return;
    if (typeof wanted !== "string" || !/^[\t\x20-\x7e]*$/.test(wanted)) {
      throw new HttpProblem(400, "");
    }
    if (wanted !== (this.#options.endpointName ?? null)) throw new HttpProblem(421, "");
  }

  #sendFailure(response: ApiResponse, error: unknown): void {
    if (isClientDisconnect(error) || response.headersSent || response.destroyed) {
      this.stats.gone++;
      // The client has disconnected or the status is already sent, so abort to signal the failure.
      response.destroy();
      return;
    }
    if (error instanceof HttpProblem) {
      this.stats.refused++;
      return sendRejection(response, error, this.#limits);
    }
    if (error instanceof PatinaError) {
      this.stats.refused++;
      const status = this.#options.errors?.get(error.code)?.httpStatus ?? httpStatusOf(error);
      const { retryAfterSeconds } = error.details;
      if (typeof retryAfterSeconds === "number")
        response.setHeader("retry-after", String(retryAfterSeconds));
      return sendJson(response, status, { error: error.message, code: error.code });
    }
    this.stats.failed++;
    this.#options.log.error("api-request-failed", errorText(error));
    sendJson(response, 500, { error: errorText(error) });
  }
}

/** Returns whether the error means that the client disconnected during its request. */
function isClientDisconnect(error: unknown): boolean {
  return error instanceof Error && "code" in error && DISCONNECT_CODES.has(error.code);
}

function viaOf({ headers }: ApiMessage): string[] {
  return String(headers[VIA_HEADER] ?? "")
    .split(",")
    .map((name) => unescape(name));
}

function poolOf({ pool, path }: ApiRoute): string {
  return pool ?? path.split("/")[2] ?? "";
}

function requestUrl(target: string): URL {
  const url = URL.parse(target, "http://localhost");
  if (url === null) throw new HttpProblem(400, "the request target is not a URL");
  return url;
}

/** Error codes for a client disconnect in HTTP/1.1 and HTTP/2. */
const DISCONNECT_CODES: ReadonlySet<unknown> = new Set([
  "ECONNRESET",
  "ERR_STREAM_PREMATURE_CLOSE",
]);
const POOL_BY_ROUTE = new WeakMap<ApiRoute, string>();
const ALPNProtocols = ["h2", "http/1.1", "http/1.0"];
const TOKEN_NEEDED =
  "the request needs a valid token in the header `Authorization: Bearer TOKEN`; on the API's host," +
  " `sudo patina tokens admin` prints the admin token, and `sudo patina tokens create` creates a scoped one";
const ENDPOINT_NAME = "x-corrosion-requested-endpoint-name";
/** Maximum concurrent requests per pool of routes, the same as in Corrosion. */
const CONCURRENT_MAX = 128;
const CONCURRENT_MAX_PER_APP = 32;
const APP_BODY_BYTES_MAX = 1024 * 1024;
/** One connection carries the requests of all of a member's clients, including their long drains. */
const INTERNAL_STREAMS_MAX = 4_096;
const NO_MEMBERS: readonly string[] = [];
const CLOSE_LIMIT_MS = 2_000;
/** Grace period at shutdown for requests that were already in transit. */
const GRACE_MS = 250;
/**
 * Listen backlog. It holds new connections while a replacement process opens its replica. The
 * kernel may cap it at `somaxconn`.
 */
const BACKLOG = 4096;
const DEFAULT_LIMITS: ApiLimits = {
  bodyBytesMax: 100 * 1024 * 1024,
  drainMsMax: 60_000,
  // The same as in the proxy and in nginx.
  lingerMs: 30_000,
};
