/** Sends API requests to members. `member-api.ts` documents each method. */
import { addAbortListener, setMaxListeners } from "node:events";
import {
  type ClientHttp2Stream,
  constants,
  type IncomingHttpHeaders,
  type OutgoingHttpHeaders,
} from "node:http2";
import { PatinaError } from "#base/errors.ts";
import {
  type ApiRequest,
  clientAddressOf,
  isClusterToken,
  VIA_HEADER,
  writeText,
} from "#replica/api/server/api-request.ts";
import { scopeError } from "#replica/api/server/route-access.ts";
import type { Replica } from "#replica/replica.ts";
import type { Caller, MemberCall, MemberFailure, MemberReply, Members } from "../member-api.ts";
import type { MemberDirectory } from "./member-directory.ts";
import {
  noResponseError,
  notSentError,
  restrictedError,
  unknownHostError,
} from "./member-errors.ts";
import type { MemberSessions } from "./member-sessions.ts";
import { WriteOrder } from "./write-order.ts";

interface Outgoing {
  readonly method: string;
  readonly path: string;
  readonly type: string | undefined;
  readonly body: Buffer;
  readonly signal: AbortSignal;
}

interface Incoming {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  /** Throws `MEMBER_NO_RESPONSE` if the response is cut short. */
  readonly parts: AsyncIterable<Buffer>;
}

type Source = Pick<Replica, "store" | "versions" | "actorId">;

export class MemberClient implements Members {
  readonly self: string;
  readonly #directory: MemberDirectory;
  readonly #sessions: MemberSessions;
  readonly #replica: Source;
  readonly #writes: WriteOrder;

  constructor(directory: MemberDirectory, sessions: MemberSessions, replica: Source) {
    this.self = directory.self;
    this.#directory = directory;
    this.#sessions = sessions;
    this.#replica = replica;
    this.#writes = new WriteOrder(replica);
  }

  readonly find: Members["find"] = (name) => this.#directory.find(name);
  readonly list: Members["list"] = (kind) => this.#directory.list(kind);
  readonly catchUp: Members["catchUp"] = (request) => this.#writes.catchUp(request);

  readonly canReach: Members["canReach"] = async (request, { name, actorId }) =>
    name === this.self || (await this.#sessions.acquire(actorId, signalOf(request))).ok;

  readonly ownerOf: Members["ownerOf"] = async (request, kind, id) => {
    const owner = (await this.#replica.store.getObject(kind, id))?.nodeId;
    if (owner !== undefined && (await this.find(owner)) !== null) return owner;
    return await this.coordinator(request);
  };

  async coordinator(request: Caller): Promise<string> {
    for (const { name, actorId } of await this.#directory.listCoordinators()) {
      if (name === this.self || request.via.includes(name)) break;
      const session = await this.#sessions.acquire(actorId, signalOf(request));
      if (session.ok) return name;
      if (session.error.kind === "failed")
        throw notSentError(name, methodOf(request), session.error);
    }
    return this.self;
  }

  call(request: Caller, name: string, call: MemberCall): Promise<MemberReply> {
    const { method, path, body: value, timeoutMs = CALL_MS } = call;
    const body = Buffer.from(value === undefined ? "" : JSON.stringify(value));
    const type = value === undefined ? undefined : "application/json";
    const signal = AbortSignal.any([signalOf(request), AbortSignal.timeout(timeoutMs)]);
    return this.#send(request, name, { method, path, type, body, signal }).then((incoming) => {
      this.#writes.record(incoming.headers);
      return readReply(incoming);
    });
  }

  readonly callAll: Members["callAll"] = async (request, names, call) => {
    const replies = new Map<string, MemberReply>();
    const failures: MemberFailure[] = [];
    const results = await Promise.allSettled(
      names.map((name) => this.call(request, name, typeof call === "function" ? call(name) : call)),
    );
    for (const [at, result] of results.entries()) {
      const node = names[at] as string;
      if (result.status === "fulfilled") replies.set(node, result.value);
      else if (!(result.reason instanceof PatinaError)) throw result.reason;
      else failures.push({ node, error: result.reason.message, code: result.reason.code });
    }
    return { replies, failures };
  };

  async forward(request: ApiRequest, name: string): Promise<void> {
    const { message, response, url, bodies } = request;
    const { status, headers, parts } = await this.#send(request, name, {
      method: methodOf(request),
      path: url.pathname + url.search,
      type: message.headers["content-type"],
      body: await bodies.buffer(message),
      signal: signalOf(request),
    });
    const passed = Object.entries(headers).filter(([key]) => key !== ":status" && key !== "date");
    if (headers["content-type"] !== "application/x-ndjson") {
      // Until the head has been sent, an incomplete response can be replaced with an error.
      const body = Buffer.concat(await Array.fromAsync(parts));
      await this.#writes.follow(request, headers);
      response.writeHead(status, Object.fromEntries(passed));
      await writeText(request, body);
      return void response.end();
    }
    response.writeHead(status, Object.fromEntries(passed));
    try {
      for await (const part of parts) await writeText(request, part);
      response.end();
    } catch (error) {
      if (!(error instanceof PatinaError) || response.destroyed) throw error;
      response.end(`${JSON.stringify({ error: error.message, code: error.code })}\n`);
    }
  }

  async #send(request: Caller, name: string, outgoing: Outgoing): Promise<Incoming> {
    const { method, path, type, body, signal } = outgoing;
    const notSent = (reason: string) => notSentError(name, method, { kind: "failed", reason });
    if (name !== this.self && !isClusterToken(request.token))
      throw scopeError(`the host ${name} must serve this request, which needs a cluster token`);
    if (request.via.length >= HOPS_MAX)
      throw notSent(`the members ${[...new Set(request.via)].join(", ")} disagree about the owner`);
    const member = await this.find(name);
    if (member === null) throw unknownHostError(name);
    if (member.kind === "restricted") throw restrictedError(name);
    const session = await this.#sessions.acquire(member.actorId, signal);
    if (!session.ok) throw notSentError(name, method, session.error);
    if (!session.value.isOpen || signal.aborted) throw notSent("the connection has closed");
    const headers: OutgoingHttpHeaders = {
      ":method": method,
      ":path": path,
      authorization: request.message.headers.authorization,
      "content-type": type,
      "x-forwarded-for": clientAddressOf(request.message) ?? undefined,
      ...(method !== "GET" && this.#writes.headers()),
      [VIA_HEADER]: [...request.via, this.self].map((one) => encodeURIComponent(one)).join(","),
    };
    const stream = session.value.request(headers, { endStream: body.length === 0 });
    if (body.length > 0) stream.end(body);
    const cancellation = addAbortListener(signal, () => stream.close(constants.NGHTTP2_CANCEL));
    return await new Promise((resolve, reject) => {
      const lost = () => noResponseError(name, method);
      stream.once("response", (head) =>
        resolve({ status: head[":status"] ?? 0, headers: head, parts: partsOf(stream, lost) }),
      );
      // The `close` event follows.
      stream.on("error", () => undefined);
      stream.once("close", () => {
        cancellation[Symbol.dispose]();
        const isRefused = stream.rstCode === constants.NGHTTP2_REFUSED_STREAM;
        reject(isRefused ? notSent("it is stopping") : lost());
      });
    });
  }
}

async function* partsOf(stream: ClientHttp2Stream, lost: () => Error): AsyncIterable<Buffer> {
  try {
    yield* stream;
  } catch {
    throw lost();
  }
  // Node ends a cancelled stream without an error.
  if (stream.rstCode !== constants.NGHTTP2_NO_ERROR) throw lost();
}

async function readReply({ status, headers, parts }: Incoming): Promise<MemberReply> {
  const text = Buffer.concat(await Array.fromAsync(parts)).toString();
  const isJson = headers["content-type"] === "application/json";
  return { status, headers, body: isJson ? JSON.parse(text) : text };
}

function methodOf({ message }: Caller): string {
  return message.method ?? "GET";
}

/** Returns a signal that aborts when the client leaves or its token is revoked. */
function signalOf({ message, response }: Caller): AbortSignal {
  if (response.destroyed) return AbortSignal.abort();
  return SIGNALS.getOrInsertComputed(message, () => {
    const controller = new AbortController();
    setMaxListeners(0, controller.signal);
    response.once("close", () => controller.abort());
    return controller.signal;
  });
}

const SIGNALS = new WeakMap<Caller["message"], AbortSignal>();
const CALL_MS = 10_000;
/** A write passes at most a former owner and the coordinator, but a route such as a host's drain adds its own calls. */
const HOPS_MAX = 6;
