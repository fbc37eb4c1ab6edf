/**
 * Keeps an HTTP/2 session to each member that has recently been called.
 *
 * A session is handed out only after the member has acknowledged a PING. If that fails, no request has been sent,
 * so it is safe to connect again, and the client can be assured that its write has not happened.
 */
import { type ClientHttp2Session, connect } from "node:http2";
import type { Duplex } from "node:stream";
import { failure, type Result, success } from "#base/result.ts";
import { pause, withinLimit } from "#base/time-limit.ts";
import type { ConnectFailure } from "#replica/driver/api-streams.ts";
import { SILENCE_MS } from "#replica/driver/stream-connection.ts";
import type { Replica } from "#replica/replica.ts";
import type { ActorId } from "#replica/types.ts";

type Source = Pick<Replica, "apiStreams" | "actorId" | "connectToOwnApi">;
type Acquired = Result<MemberSession, ConnectFailure>;

export class MemberSessions {
  readonly #replica: Source;
  readonly #sessions = new Map<ActorId, MemberSession>();
  /** The attempts in progress, which concurrent requests share. */
  readonly #attempts = new Map<ActorId, Promise<Acquired>>();

  constructor(replica: Source) {
    this.#replica = replica;
  }

  /** Returns a session whose member has just responded. A member that may be restarting gets a few seconds. */
  async acquire(actorId: ActorId, signal: AbortSignal): Promise<Acquired> {
    const deadlineMs = performance.now() + CONNECT_MS;
    const { promise: aborted, resolve } = Promise.withResolvers<Acquired>();
    const onAbort = (): void => resolve(NO_RESPONSE);
    signal.addEventListener("abort", onAbort);
    try {
      for (let retries = 0; !signal.aborted; retries += 1) {
        const attempt = this.#attempts.getOrInsertComputed(actorId, () =>
          this.#attempt(actorId).finally(() => this.#attempts.delete(actorId)),
        );
        const result = await Promise.race([attempt, aborted]);
        if (result.ok || result.error.kind === "down" || performance.now() > deadlineMs)
          return result;
        // A member with too many sync sessions resets a stream too, so one reset proves nothing.
        if (result.error.kind === "unsupported" && retries > 0) return result;
        await pause(RETRY_MS, signal);
      }
      return NO_RESPONSE;
    } finally {
      signal.removeEventListener("abort", onAbort);
    }
  }

  async #attempt(actorId: ActorId): Promise<Acquired> {
    const { apiStreams } = this.#replica;
    const cached = this.#sessions.get(actorId);
    if (cached?.isOpen === true && apiStreams.isUp(actorId)) {
      if (await cached.ping()) return success(cached);
      // Its requests in progress can still finish.
      cached.http2.close();
    }
    const connection =
      actorId === this.#replica.actorId
        ? success(this.#replica.connectToOwnApi())
        : await apiStreams.connect(actorId, RESPONSE_MS);
    if (!connection.ok) return connection;
    const session = new MemberSession(connection.value);
    this.#sessions.set(actorId, session);
    session.http2.once("close", () => {
      if (this.#sessions.get(actorId) === session) this.#sessions.delete(actorId);
    });
    if (await session.ping()) return success(session);
    session.http2.destroy();
    return NO_RESPONSE;
  }
}

export class MemberSession {
  readonly http2: ClientHttp2Session;
  #requests = 0;
  #usedMs = performance.now();

  constructor(connection: Duplex) {
    this.http2 = connect("http://member", { createConnection: () => connection });
    // Each request reports the failure as its own.
    this.http2.on("error", () => undefined);
    const timer = setInterval(() => {
      const isIdle = this.#requests === 0 && performance.now() - this.#usedMs > IDLE_MS;
      if (isIdle) this.http2.close();
      else this.#keepAlive();
    }, SILENCE_MS / 5).unref();
    this.http2.once("close", () => clearInterval(timer));
  }

  get isOpen(): boolean {
    return !this.http2.closed && !this.http2.destroyed;
  }

  /** Throws if the session is not open. */
  request(...options: Parameters<ClientHttp2Session["request"]>) {
    const stream = this.http2.request(...options);
    this.#requests += 1;
    stream.once("close", () => {
      this.#requests -= 1;
      this.#usedMs = performance.now();
    });
    return stream;
  }

  /** Resolves with whether the member has acknowledged a PING in time, and the session is still open. */
  async ping(): Promise<boolean> {
    const { promise, resolve } = Promise.withResolvers<boolean>();
    const send = (): unknown => this.http2.ping((error) => resolve(error === null));
    if (this.http2.connecting) this.http2.once("connect", send);
    else send();
    return (await withinLimit(promise, RESPONSE_MS, false)) && this.isOpen;
  }

  /** Node sends no PING once a session is closing, although its requests may continue. SETTINGS is acknowledged too. */
  #keepAlive(): void {
    if (!this.http2.destroyed && !this.http2.pendingSettingsAck) this.http2.settings({});
  }
}

/** Time after which no further attempt to connect begins. */
const CONNECT_MS = 3_000;
/** Time for a member's hello, or its acknowledgement of a PING. */
const RESPONSE_MS = 2_500;
const RETRY_MS = 200;
const IDLE_MS = 30_000;
const NO_RESPONSE: Acquired = failure({ kind: "failed", reason: "it does not respond" });
