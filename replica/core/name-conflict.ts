/**
 * Detects another live host that uses the same name as this one, and therefore overwrites the rows
 * that this host publishes.
 *
 * Each host rewrites its row in `nodes` whenever it finds another actor's (replica's) values there.
 * A previous replica of the same host, from before a restore or an identity renewal, no longer
 * writes, so it is seen only briefly and is soon marked down. A live actor that is seen in the row
 * again at least 30 seconds later must be a different host. So must one that sends this name in a
 * direct message.
 *
 * A confirmed conflict is reported at growing intervals. It ends when no other host has been seen
 * in the row for 3 minutes.
 */
import type { ActorId, Address } from "../types.ts";
import type { Actor } from "./swim/actor.ts";
import type { MemberUpdate } from "./swim/packet.ts";

/** Another host that uses this host's name. */
export interface Namesake {
  readonly actorId: ActorId;
  readonly address: Address;
}

/** An event to log when a name conflict is detected or ends. */
export type NameEvent =
  | { readonly kind: "conflict"; readonly other: Namesake }
  | { readonly kind: "over"; readonly other: Namesake };

/**
 * Given the member that our `nodes` row names, returns it if it is a live replica at another
 * address. Otherwise returns null.
 */
export function namesakeOf(self: Actor, member: MemberUpdate | undefined): Namesake | null {
  if (member?.state !== "alive") return null;
  const { id: actorId, addr: address } = member.actor;
  // Only one replica can use an address, so another actor at our address is a previous replica of
  // this host.
  return actorId === self.id || address === self.addr ? null : { actorId, address };
}

/** Tracks conflicts over one host name. Times are on a monotonic clock. */
export class NameConflict {
  #other: Namesake | null = null;
  #firstMs = 0;
  #lastMs = 0;
  #isConfirmed = false;
  /**
   * Time at which the conflict is next reported. `#quietMs` is the current interval between
   * reports.
   */
  #reportAtMs = 0;
  #quietMs = 0;

  /** The conflicting host, or null if no conflict is confirmed. */
  get other(): Namesake | null {
    return this.#isReported ? this.#other : null;
  }

  /**
   * Records which other host, if any, our row named just before it is rewritten. Returns the event
   * to log, or null.
   */
  observe(found: Namesake | null, nowMs: number): NameEvent | null {
    const other = this.#other;
    if (found === null) {
      if (other === null || nowMs - this.#lastMs < OVER_AFTER_MS) return null;
      const event = this.#isReported ? ({ kind: "over", other } as const) : null;
      this.#other = null;
      this.#quietMs = 0;
      this.#isConfirmed = false;
      return event;
    }
    if (other === null) this.#firstMs = nowMs;
    this.#other = found;
    this.#lastMs = nowMs;
    const isProven = this.#isConfirmed || nowMs - this.#firstMs >= PROOF_MS;
    if (!isProven || (this.#isReported && nowMs < this.#reportAtMs)) return null;
    this.#quietMs = this.#isReported ? this.#quietMs * REPEAT_FACTOR : REPEAT_FIRST_MS;
    this.#reportAtMs = nowMs + this.#quietMs;
    return { kind: "conflict", other: found };
  }

  /** Like `observe`, for a host that has just sent a message and therefore needs no second sighting. */
  confirm(found: Namesake, nowMs: number): NameEvent | null {
    this.#isConfirmed = true;
    return this.observe(found, nowMs);
  }

  get #isReported(): boolean {
    return this.#quietMs > 0;
  }
}

/** Time after which a conflict is confirmed. A replica that has stopped is marked down by then. */
const PROOF_MS = 30_000;
/**
 * Time after which a conflict ends. Hosts check once a minute, so this is three checks without a
 * foreign write.
 */
const OVER_AFTER_MS = 180_000;
const REPEAT_FIRST_MS = 600_000;
const REPEAT_FACTOR = 10;
