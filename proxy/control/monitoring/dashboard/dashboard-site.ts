/**
 * Serves the dashboard and the API to their sites, on a Unix socket. The socket exists only while this edge's own
 * files declare such a site, so a replicated row cannot open it. The dashboard gets only the routes that it uses.
 */
import { once } from "node:events";
import { chmod, rename, rm } from "node:fs/promises";
import type { IncomingMessage, Server, ServerResponse } from "node:http";
import { dirname, join } from "node:path";
import { normaliseHost } from "#base/net/host-port.ts";
import { http } from "#base/net/node-http.ts";
import { API_ADDRESS, dashboardSocketOf } from "#model/rows/dashboard-address.ts";
import { sendJson } from "#replica/api/server/api-request.ts";
import type { Replica } from "#replica/replica.ts";

export class DashboardSite {
  readonly #path: string;
  readonly #serveApi: Replica["serveApi"];
  #hostnames: ReadonlyMap<string, string> = new Map();
  #server: Server | null = null;

  /** `serveApi` must require a token. */
  constructor(stateFolder: string, serveApi: Replica["serveApi"]) {
    this.#path = dashboardSocketOf(stateFolder);
    this.#serveApi = serveApi;
  }

  /** Opens or closes the socket. `hostnames` maps to the addresses of the sites' backends. Calls must not overlap. */
  async setHostnames(hostnames: ReadonlyMap<string, string>): Promise<void> {
    this.#hostnames = hostnames;
    if (hostnames.size > 0) this.#server ??= await this.#listen();
    else if (this.#server !== null) {
      this.stop();
      await rm(this.#path, { force: true });
    }
  }

  /** Leaves the socket's file in place, because it may already belong to the next process. */
  stop(): void {
    this.#server?.close().closeAllConnections();
    this.#server = null;
  }

  async #listen(): Promise<Server> {
    const server = http.createServer((request, response) => this.#serve(request, response));
    server.maxConnections = CONNECTIONS_MAX;
    // Node deletes the path that it has bound when the server closes.
    const bound = join(dirname(this.#path), `${process.pid}.sock`);
    try {
      await rm(bound, { force: true });
      await once(server.listen(bound), "listening");
      await chmod(bound, 0o600);
      await rename(bound, this.#path);
      return server;
    } catch (error) {
      server.close();
      throw error;
    }
  }

  #serve(request: IncomingMessage, response: ServerResponse): void {
    const { url = "", method, headers } = request;
    const address = this.#hostnames.get(normaliseHost(headers.host ?? ""));
    if (address === undefined) {
      const error = "this edge's files do not publish the dashboard or the API under this hostname";
      return sendJson(response, 421, { error });
    }
    if (headers["x-forwarded-proto"] !== "https")
      return sendJson(response, 403, { error: "this site needs HTTPS", code: "API_HTTPS" });
    if (address === API_ADDRESS) {
      // An edge resends a PUT or a DELETE if a reused connection closes without a response.
      response.setHeader("connection", "close");
      return this.#serveApi(request, response, "site");
    }
    const respond = (status: number, text: string, more = {}): void =>
      void response.writeHead(status, { "content-type": "text/plain", ...more }).end(text);
    // The API parses the target in the same way, so that both see the same path.
    const path = URL.parse(url, "http://localhost")?.pathname ?? "";
    if (path === "/") return respond(302, "", { location: "./dashboard/" });
    if (!ROUTES.test(`${method} ${path}`))
      return respond(404, "The dashboard does not use this route.\n");
    this.#serveApi(request, response);
  }
}

const ROUTES = new RegExp(
  `^(?:${[
    "(?:GET|HEAD) /dashboard(?:/.*)?",
    "GET /v1/(?:whoami|fleet|search|explain|history|stalls|quarantine|requests)",
    "GET /v1/requests/[^/]+",
    "GET /v1/apps/[^/]+/(?:detail|machines|traffic)",
    "POST /v1/quarantine/[^/]+/release",
  ].join("|")})$`,
);
/** Keeps the public from using up the descriptors of the replica. Each drain and deploy needs one. */
const CONNECTIONS_MAX = 1_024;
