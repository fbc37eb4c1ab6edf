/**
 * Decides when an audit visits which peer. A pass is split into short visits, so that it occupies neither the
 * store nor a session of the peer's sync server for long. See `audit.ts`.
 */
import type { Prng } from "#base/prng.ts";
import type { ActorId } from "../../types.ts";

/** The state of the audit after a visit. */
export interface AuditProgress {
  readonly isScanning: boolean;
  readonly hasFindings: boolean;
}

export class AuditSchedule {
  /** Time for which a difference must last before it is reported, and the interval of its checks. */
  readonly confirmMs: number;
  /** The time of the next visit. */
  dueMs = Number.POSITIVE_INFINITY;
  readonly #prng: Prng;
  readonly #periodMs: number;
  #passMs = Number.POSITIVE_INFINITY;
  /** The peer of the current pass. It stays for as long as rows differ from it. */
  #peer: ActorId | undefined;
  #failures = 0;

  /** A short retention shortens the times, so that fragments do not outlast tombstones. */
  constructor(retentionMs: number, prng: Prng) {
    this.#prng = prng;
    this.#periodMs = Math.min(PERIOD_MS, retentionMs / 2 || Infinity);
    this.confirmMs = Math.min(CONFIRM_MS, retentionMs || Infinity);
  }

  /** Plans the first pass at a random time, so that hosts that start together do not audit together. */
  start(nowMs: number): void {
    this.#passMs = nowMs + (this.#periodMs * (1 + 3 * this.#prng.next())) / 8;
    this.dueMs = this.#passMs;
  }

  /** Returns whether a pass is due, and plans the next one if it is. */
  takePass(nowMs: number): boolean {
    if (nowMs < this.#passMs) return false;
    this.#passMs = nowMs + this.#periodMs;
    return true;
  }

  /** Returns the peer to visit, which is a random one of `preferred` unless the last one is to stay. */
  choosePeer(eligible: readonly ActorId[], preferred: readonly ActorId[]): ActorId | undefined {
    const stays = eligible.some((one) => one === this.#peer) && this.#failures < FAILURES_MAX;
    if (!stays) {
      this.#peer = this.#prng.pick(preferred);
      this.#failures = 0;
    }
    return this.#peer;
  }

  /** Plans the next visit. `progress` is null if this one has failed, or had no peer. */
  visited(progress: AuditProgress | null, nowMs: number): void {
    const pauseMs = Math.min(PAUSE_MS, this.#periodMs / 16);
    this.#failures = progress === null ? this.#failures + 1 : 0;
    if (progress === null)
      this.dueMs = nowMs + (this.#peer === undefined ? this.confirmMs : 5 * pauseMs);
    else if (progress.isScanning) this.dueMs = nowMs + pauseMs;
    else if (progress.hasFindings) this.dueMs = Math.min(this.#passMs, nowMs + this.confirmMs + 1);
    else {
      this.dueMs = this.#passMs;
      this.#peer = undefined;
    }
  }
}

/** Maximum number of requests in one visit. */
export const VISIT_REQUESTS = 16;
/** Time between the starts of two passes. With `CONFIRM_MS`, a difference is reported within ten minutes. */
const PERIOD_MS = 480_000;
const CONFIRM_MS = 30_000;
/** Pause between two visits. A pass over three million rows still fits into a period at an RTT of 150 ms. */
const PAUSE_MS = 1_000;
/** Number of consecutive failed visits after which another peer is chosen. */
const FAILURES_MAX = 3;
