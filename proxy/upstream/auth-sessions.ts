/**
 * Tracks the clients that use NTLM or Negotiate. A machine authenticates their connection, so their requests
 * use private upstream connections, which no other client ever gets and which close with the client's.
 */
import type { PeerBlock } from "../http/core/forwarding-lines.ts";
import type { Upstream } from "./types.ts";

/** One visitor on one client connection, from the first request with such credentials. */
export class AuthSession {
  /** Once this is set, each private connection closes after its request. */
  isClosed = false;
  /** The open private connections. The pool maintains this set. */
  readonly connections = new Set<{ readonly poolKey: string }>();
  readonly #id = (lastId += 1);
  readonly #upstreamByRoute = new Map<string, Upstream>();

  /** Returns a session for credentials that no client connection can own. */
  static forOneRequest(): AuthSession {
    const session = new AuthSession();
    session.isClosed = true;
    return session;
  }

  /** Returns the key under which the pool keeps this session's connections to an upstream. */
  poolKeyOf({ key }: Upstream): string {
    return `${key}\n${this.#id}`;
  }

  /** Returns the upstream of the last attempt on a route, at which a handshake has to continue. */
  lastUpstreamOf(route: string): Upstream | undefined {
    return this.#upstreamByRoute.get(route);
  }

  recordAttempt(route: string, upstream: Upstream): void {
    if (this.#upstreamByRoute.size > ROUTES_MAX) this.#upstreamByRoute.clear();
    this.#upstreamByRoute.set(route, upstream);
  }
}

/** The sessions of one engine. A client connection is identified by its `PeerBlock`. */
export class AuthSessions {
  readonly #byPeer = new Map<PeerBlock, Map<string, AuthSession>>();
  readonly #retire: (poolKey: string) => void;

  /** `retire` closes the pooled connections with a key. */
  constructor(retire: (poolKey: string) => void) {
    this.#retire = retire;
  }

  /** Returns whether a client connection has any session. */
  has(peer: PeerBlock): boolean {
    return this.#byPeer.size > 0 && this.#byPeer.has(peer);
  }

  /** `visitor` distinguishes the clients of a proxy that share its connection. */
  find(peer: PeerBlock, visitor: string): AuthSession | null {
    return this.#byPeer.get(peer)?.get(visitor) ?? null;
  }

  /** Starts a session for a visitor who has none. */
  open(peer: PeerBlock, visitor: string): AuthSession {
    const byVisitor = this.#byPeer.getOrInsertComputed(peer, () => new Map());
    for (const [oldest, session] of byVisitor) {
      if (byVisitor.size < VISITORS_MAX) break;
      byVisitor.delete(oldest);
      this.#close(session);
    }
    const session = new AuthSession();
    byVisitor.set(visitor, session);
    return session;
  }

  /** Call when a client connection closes. */
  release(peer: PeerBlock): void {
    if (!this.has(peer)) return;
    for (const session of this.#byPeer.get(peer)?.values() ?? []) this.#close(session);
    this.#byPeer.delete(peer);
  }

  #close(session: AuthSession): void {
    session.isClosed = true;
    for (const { poolKey } of session.connections) this.#retire(poolKey);
  }
}

let lastId = 0;
/** Beyond these limits, a client has to authenticate again. */
const ROUTES_MAX = 16;
const VISITORS_MAX = 128;
