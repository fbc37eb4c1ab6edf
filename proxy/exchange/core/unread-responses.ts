/**
 * Bounds the memory of responses that HTTP/2 and HTTP/3 clients have not read, and of their uploads that wait
 * for a machine. One connection can carry many such streams, so the connection limits do not bound it.
 *
 * An app's share is a fraction of what other apps leave free. As the app uses more of it, its responses are
 * aborted in this order: those that have stalled, then new ones, and last those that are small or being read.
 */
import type { FairLimit } from "#base/shared-memory/fair-limit.ts";

/** The unit in which the limit counts, in bytes. */
export const UNREAD_UNIT_BYTES = 4_096;
/** Smaller windows only slow transfers down, whereas too little memory for unread responses aborts them. */
export const UNREAD_BYTES_MIN = 33_554_432;

/** The stream that stores a backlog. */
export interface BacklogOwner {
  /** Calls `resize` if the backlog may have shrunk without an event. */
  measureBacklog?(): void;
  /** Aborts the response. The backlog counts until it is resized to 0. */
  dropResponse(): void;
}

/** There is one instance per data-plane thread. */
export class UnreadResponses {
  readonly limit: Pick<FairLimit, "take" | "give">;
  readonly clock: { readonly nowMs: number };
  /** Each app's backlogs, starting with the one that has made no progress for longest. */
  readonly #byApp = new Map<string, Set<Backlog>>();

  constructor(limit: UnreadResponses["limit"], clock: UnreadResponses["clock"]) {
    this.limit = limit;
    this.clock = clock;
  }

  /** Aborts the stalled responses of apps that are near their limit. Call it periodically. */
  sweep(): void {
    const stalledAtMs = this.clock.nowMs - STALLED_MS;
    for (const [appId, backlogs] of this.#byApp) {
      for (const backlog of backlogs) {
        if (backlog.movedAtMs > stalledAtMs || this.#hasHeadroom(appId)) break;
        backlog.owner.measureBacklog?.();
        if (backlog.movedAtMs <= stalledAtMs && backlogs.delete(backlog))
          backlog.owner.dropResponse();
      }
      if (backlogs.size === 0) this.#byApp.delete(appId);
    }
  }

  /** Makes a backlog the app's newest, or forgets it if it is empty. */
  requeue(backlog: Backlog, isEmpty: boolean): void {
    this.#byApp.get(backlog.appId)?.delete(backlog);
    if (!isEmpty) this.#byApp.getOrInsertComputed(backlog.appId, () => new Set()).add(backlog);
  }

  #hasHeadroom(appId: string): boolean {
    const hasHeadroom = this.limit.take(appId, 1, SHARE.stalled);
    if (hasHeadroom) this.limit.give(appId, 1);
    return hasHeadroom;
  }
}

/** The bytes of one response that wait for the client. */
export class Backlog {
  readonly appId: string;
  readonly owner: BacklogOwner;
  /** Time at which the backlog began or last shrank. */
  movedAtMs = 0;
  readonly #all: UnreadResponses;
  #bytes = 0;
  #units = 0;
  #isBeingRead = false;

  constructor(all: UnreadResponses, appId: string, owner: BacklogOwner) {
    this.#all = all;
    this.appId = appId;
    this.owner = owner;
  }

  /**
   * Sets the size, of which another limit already covers `leasedBytes`. A negative value adds memory that the
   * backlog holds elsewhere. Returns false, and changes nothing, if it does not fit into the app's share.
   */
  resize(bytes: number, leasedBytes = 0): boolean {
    const { clock, limit } = this.#all;
    const units = Math.ceil(Math.max(bytes - leasedBytes, 0) / UNREAD_UNIT_BYTES);
    const share = this.#isBeingRead || bytes <= SMALL_BYTES ? SHARE.preferred : SHARE.fresh;
    if (units > this.#units && !limit.take(this.appId, units - this.#units, share)) return false;
    if (units < this.#units) limit.give(this.appId, this.#units - units);
    this.#isBeingRead ||= bytes < this.#bytes;
    if (bytes < this.#bytes || this.#bytes === 0) {
      this.movedAtMs = clock.nowMs;
      this.#all.requeue(this, bytes === 0);
    }
    this.#bytes = bytes;
    this.#units = units;
    return true;
  }
}

/** The share above which each kind of response is aborted. */
const SHARE = { stalled: 3 / 8, fresh: 1 / 2, preferred: 3 / 4 } as const;
const STALLED_MS = 5_000;
const SMALL_BYTES = 16_384;
