/**
 * Maps the cancel keys of PostgreSQL sessions to their machines. A client such as psql cancels a query
 * on a new connection without TLS, so the key is the only hint at the database.
 *
 * Customers' servers choose the keys. A key therefore works only from its session's client address,
 * and not at all while sessions from that address to different machines have the same key.
 *
 * Any data-plane thread can accept the new connection, so each thread has a copy of all sessions.
 */
import { randomUUID } from "node:crypto";
import { evictOldest } from "#base/bounded-map.ts";
import { eventTopic } from "../threads/thread-bus.ts";
import type { TcpTarget } from "./tunnel-request.ts";

/** A data-plane thread has learned the cancel key of a session, or the session has ended. */
export const SESSION_CHANGED = eventTopic<SessionChange>("postgres-session");

/** The service and machine of a session. */
export type SessionTarget = Required<Pick<TcpTarget, "name" | "appId" | "service" | "upstream">>;

export interface SessionChange {
  readonly id: string;
  /** The client's address and the cancel key. */
  readonly key: string;
  /** Null if the session has ended. */
  readonly target: SessionTarget | null;
}

/** There is one instance per data-plane thread. */
export class PostgresSessions {
  /** Targets by session ID, by `SessionChange.key`. */
  readonly #byKey = new Map<string, Map<string, SessionTarget>>();
  readonly #broadcast: (change: SessionChange) => void;

  /** `broadcast` must pass a change to `apply` on the other threads. */
  constructor(broadcast: (change: SessionChange) => void) {
    this.#broadcast = broadcast;
  }

  /** Registers a session, and returns a function that removes it. */
  add(client: string, cancelKey: Uint8Array, target: SessionTarget): () => void {
    const session = { id: randomUUID(), key: keyOf(client, cancelKey) };
    const announce = (change: SessionChange): void => {
      this.apply(change);
      this.#broadcast(change);
    };
    announce({ ...session, target });
    return () => announce({ ...session, target: null });
  }

  /** Applies a change. Applying one twice has no further effect. */
  apply({ id, key, target }: SessionChange): void {
    const sessions = this.#byKey.getOrInsertComputed(key, () => new Map());
    if (target === null) sessions.delete(id);
    else sessions.set(id, target);
    if (sessions.size === 0) this.#byKey.delete(key);
    evictOldest(this.#byKey, KEYS_MAX);
  }

  /** Returns the target of a cancel request, or null if it is unknown or ambiguous. */
  find(client: string, cancelKey: Uint8Array): SessionTarget | null {
    const [first, ...others] = this.#byKey.get(keyOf(client, cancelKey))?.values() ?? [];
    if (first === undefined) return null;
    const isSame = ({ appId, service, upstream }: SessionTarget): boolean =>
      appId === first.appId &&
      service === first.service &&
      upstream.machineId === first.upstream.machineId;
    return others.every(isSame) ? first : null;
  }
}

function keyOf(client: string, cancelKey: Uint8Array): string {
  return `${client} ${cancelKey.toBase64()}`;
}

/** A thread that dies cannot remove its sessions, so the oldest key is dropped above this number. */
const KEYS_MAX = 200_000;
