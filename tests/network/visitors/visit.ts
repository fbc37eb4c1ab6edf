/** Sends requests as a browser would, except that it repeats only an HTTP/2 stream that the edge has refused. */
import { once } from "node:events";
import { type IncomingHttpHeaders, type IncomingMessage, request as httpRequest } from "node:http";
import { type ClientHttp2Session, connect as connectHttp2, constants } from "node:http2";
import { Agent, request as httpsRequest } from "node:https";
import type { Readable } from "node:stream";
import { createSecureContext, type SecureContext } from "node:tls";
import { crc32 } from "node:zlib";
import { WebSocket } from "ws";
import { errorText } from "#base/errors.ts";
import type { Span, Visit, Visitor } from "./history.ts";
import type { Writable } from "./journal.ts";
import { TCP_PORT } from "./layout.ts";

export const PASSWORD = "correct horse";

export type VisitRequest = Pick<Visit, "id" | "kind" | "protocol" | "hostname" | "visitor">;

export interface EdgeAddress {
  readonly name: string;
  readonly managementIp: string;
}

/** A request to one edge. The functions that send it fill in `isReused` and `responseChecksum`. */
interface Attempt extends VisitRequest, Writable<Pick<Visit, "isReused" | "responseChecksum">> {
  readonly ip: string;
  readonly localAddress: string;
  readonly body: Buffer | undefined;
}

/** Holds the connections that visitors keep open. */
export class Client implements Disposable {
  readonly #addresses: Readonly<Record<Visitor, string>>;
  readonly #secureContext: SecureContext;
  readonly #singleUse: Agent;
  readonly #keepAlive: Agent;
  readonly #sessions = new Map<string, Promise<ClientHttp2Session>>();
  readonly #openSessions = new Set<ClientHttp2Session>();

  /** `authorityPem` is the CA that has issued the edges' certificate. */
  constructor(authorityPem: string, addresses: Readonly<Record<Visitor, string>>) {
    this.#addresses = addresses;
    this.#secureContext = createSecureContext({ ca: authorityPem });
    this.#singleUse = new Agent({ secureContext: this.#secureContext });
    this.#keepAlive = new Agent({
      secureContext: this.#secureContext,
      keepAlive: true,
      timeout: IDLE_MS,
    });
  }

  /** Uses the first of `edges` that has or accepts a connection. Any later failure is final. */
  async send(
    request: VisitRequest,
    edges: readonly EdgeAddress[],
  ): Promise<Omit<Visit, keyof Span>> {
    const body = request.kind === "post" ? Buffer.alloc(POST_BYTES, request.id) : undefined;
    const localAddress = this.#addresses[request.visitor];
    const refusedBy: string[] = [];
    const fields = { ...request, refusedBy, requestChecksum: crc32(body ?? "") };
    const unused = { isReused: false, responseChecksum: 0 };
    for (const { name, managementIp: ip } of edges) {
      const attempt = { ...request, ...unused, ip, localAddress, body };
      let failure: string | null;
      try {
        failure = await this.#sendTo(attempt);
      } catch (error) {
        if ((error as NodeJS.ErrnoException).syscall === "connect") {
          refusedBy.push(name);
          continue;
        }
        failure = errorText(error);
      }
      const { isReused, responseChecksum } = attempt;
      return { ...fields, edge: name, isReused, responseChecksum, failure };
    }
    return { ...fields, ...unused, edge: null, failure: "every edge has refused the connection" };
  }

  [Symbol.dispose](): void {
    this.#keepAlive.destroy();
    for (const session of this.#openSessions) session.destroy();
  }

  async #sendTo(attempt: Attempt): Promise<string | null> {
    if (attempt.kind === "websocket") return holdWebSocket(attempt, this.#singleUse);
    if (attempt.protocol === "http1") return fetchHttp1(attempt, this.#singleUse);
    if (attempt.protocol === "http1-kept") return fetchHttp1(attempt, this.#keepAlive);
    if (attempt.protocol === "tcp") return fetchHttp1(attempt, null);
    const failure = await fetchHttp2(attempt, await this.#sessionFor(attempt));
    // RFC 9113, section 8.7 guarantees that such a stream was not processed, which promise 3 checks.
    return failure === REFUSED ? fetchHttp2(attempt, await this.#sessionFor(attempt)) : failure;
  }

  async #sessionFor(attempt: Attempt): Promise<ClientHttp2Session> {
    const key = [attempt.ip, attempt.hostname, attempt.visitor].join();
    const kept = await this.#sessions.get(key)?.catch(() => undefined);
    attempt.isReused = kept !== undefined && !kept.closed && !kept.destroyed;
    if (attempt.isReused) return kept!;
    const options = {
      secureContext: this.#secureContext,
      servername: attempt.hostname,
      localAddress: attempt.localAddress,
    };
    const session = connectHttp2(`https://${attempt.ip}:${HTTPS_PORT}`, options);
    this.#openSessions.add(session);
    // The session's streams report its errors.
    session.on("error", () => undefined).on("close", () => this.#openSessions.delete(session));
    const connected = once(session, "connect", { signal: AbortSignal.timeout(PATIENCE_MS) });
    const opened = connected.then(() => session);
    this.#sessions.set(key, opened);
    return opened;
  }
}

/** Without an agent, the request goes to the TCP service's port in plaintext. */
async function fetchHttp1(attempt: Attempt, agent: Agent | null): Promise<string | null> {
  const options = {
    ...(agent === null ? { agent: false, port: TCP_PORT } : { agent, port: HTTPS_PORT }),
    host: attempt.ip,
    localAddress: attempt.localAddress,
    method: methodOf(attempt),
    path: pathOf(attempt),
    headers: { ...(agent !== null && { host: attempt.hostname }), ...credentialsOf(attempt) },
    signal: AbortSignal.timeout(PATIENCE_MS),
  };
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const request = (agent === null ? httpRequest : httpsRequest)(options, resolve);
    request.on("socket", () => (attempt.isReused = request.reusedSocket));
    request.on("error", reject).end(attempt.body);
  });
  return readResponse(attempt, response.statusCode, response.headers, response);
}

async function fetchHttp2(attempt: Attempt, session: ClientHttp2Session): Promise<string | null> {
  const headers = {
    ":method": methodOf(attempt),
    ":authority": attempt.hostname,
    ":path": pathOf(attempt),
    ...credentialsOf(attempt),
  };
  const stream = session.request(headers, { signal: AbortSignal.timeout(PATIENCE_MS) });
  try {
    const response = await new Promise<IncomingHttpHeaders>((resolve, reject) => {
      stream.on("response", resolve).on("error", reject);
      stream.on("close", () => reject(new Error("the stream closed without a response")));
      stream.end(attempt.body);
    });
    return await readResponse(attempt, Number(response[":status"]), response, stream);
  } catch (error) {
    if (stream.rstCode === constants.NGHTTP2_REFUSED_STREAM) return REFUSED;
    throw error;
  }
}

function holdWebSocket(attempt: Attempt, agent: Agent): Promise<string | null> {
  const socket = new WebSocket(`wss://${attempt.ip}:${HTTPS_PORT}${pathOf(attempt)}`, {
    agent,
    localAddress: attempt.localAddress,
    headers: { host: attempt.hostname, ...credentialsOf(attempt) },
  });
  const patience = setTimeout(() => socket.terminate(), PATIENCE_MS);
  return new Promise<string | null>((resolve, reject) => {
    socket
      .on("message", (data: Buffer) => addToChecksum(attempt, data))
      .on("unexpected-response", (_, { statusCode, headers }) => {
        resolve(describeResponse(statusCode, headers));
        socket.terminate();
      })
      .on("close", (code) => resolve(code === 1000 ? null : `closed with ${code}`))
      .on("error", reject);
  }).finally(() => clearTimeout(patience));
}

async function readResponse(
  attempt: Attempt,
  status: number | undefined,
  headers: IncomingHttpHeaders,
  body: Readable,
): Promise<string | null> {
  let length = 0;
  for await (const chunk of body as AsyncIterable<Buffer>) {
    addToChecksum(attempt, chunk);
    length += chunk.length;
  }
  if (status !== 200) return describeResponse(status, headers);
  // Node ends an HTTP/2 stream without an error when its connection closes.
  return length < Number(headers["content-length"]) ? "aborted" : null;
}

function addToChecksum(attempt: Attempt, bytes: Buffer): void {
  attempt.responseChecksum = crc32(bytes, attempt.responseChecksum);
}

function methodOf({ kind }: VisitRequest): string {
  return kind === "post" ? "POST" : "GET";
}

/** The path contains the ID, so that the edges' access logs also show it. */
function pathOf({ visitor, kind, id }: VisitRequest): string {
  return `/${visitor}/${kind}/${id}`;
}

function credentialsOf({ visitor }: VisitRequest): { authorization?: string } {
  return visitor === "guest" ? {} : { authorization: `Basic ${btoa(`${visitor}:${PASSWORD}`)}` };
}

function describeResponse(status: number | undefined, headers: IncomingHttpHeaders): string {
  return `${status} ${String(headers["patina-error"] ?? "without an error code")}`;
}

const HTTPS_PORT = 8443;
const POST_BYTES = 2_000;
const REFUSED = "the edge has refused the stream";
/** Time after which a visitor gives up. */
const PATIENCE_MS = 60_000;
/** Visitors close an idle HTTP/1.1 connection before an upgraded edge would, which is after 20 seconds. */
const IDLE_MS = 15_000;
