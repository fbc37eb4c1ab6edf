/**
 * Detects that a host has taken a machine out of service while some of its new machines still wait for the
 * store. One of them may be the replacement, without which the app has no machine.
 */
import type { ActorId, VersionRange } from "../types.ts";
import { ACTORS_DEFAULT } from "./bookkeeping/admission.ts";
import type { Bookkeeping } from "./bookkeeping/bookkeeping.ts";

export class LateMachines {
  readonly #bookkeeping: Pick<Bookkeeping, "contains">;
  /** For each actor, a range that covers the delayed versions which create machines. */
  readonly #delayed = new Map<ActorId, VersionRange>();
  /** The ranges that an urgent change has overtaken. */
  readonly #overtaken = new Map<ActorId, VersionRange>();
  #expiresMs = Number.NEGATIVE_INFINITY;

  constructor(bookkeeping: Pick<Bookkeeping, "contains">) {
    this.#bookkeeping = bookkeeping;
  }

  /** Whether a version that an urgent change has overtaken is still missing. */
  get isAnyOvertaken(): boolean {
    for (const [actorId, versions] of this.#overtaken) {
      if (!this.#bookkeeping.contains(actorId, versions)) return true;
      this.#overtaken.delete(actorId);
    }
    return false;
  }

  /** Records that a version which creates a machine was queued behind others, or left to sync. */
  recordDelayed(actorId: ActorId, version: number): void {
    this.#extend(this.#delayed, actorId, { start: version, end: version });
  }

  recordUrgent(actorId: ActorId, nowMs: number): void {
    const versions = this.#delayed.get(actorId);
    if (versions === undefined) return;
    this.#delayed.delete(actorId);
    this.#extend(this.#overtaken, actorId, versions);
    this.#expiresMs = nowMs + WAIT_MAX_MS;
  }

  /** Abandons versions that never arrive, such as quarantined ones. */
  expire(nowMs: number): void {
    if (nowMs >= this.#expiresMs) this.#overtaken.clear();
  }

  #extend(ranges: Map<ActorId, VersionRange>, actorId: ActorId, versions: VersionRange): void {
    const known = ranges.get(actorId);
    if (known === undefined && ranges.size >= ACTORS_DEFAULT) return;
    const { start, end } = known && !this.#bookkeeping.contains(actorId, known) ? known : versions;
    ranges.set(actorId, {
      start: Math.min(start, versions.start),
      end: Math.max(end, versions.end),
    });
  }
}

const WAIT_MAX_MS = 30_000;
