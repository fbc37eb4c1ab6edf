/**
 * Chooses sync servers while this replica recovers its own lost commits (versions). Every member is
 * queried once before any is queried again, in a single round if time allows, because our last
 * commit may have reached only one member.
 */
import type { ActorId } from "../../types.ts";
import type { SyncPeer } from "./peer-choice.ts";

export class RecoveryPeers {
  #isOn = false;
  readonly #compared = new Set<ActorId>();

  get isOn(): boolean {
    return this.#isOn;
  }

  /** Turns recovery mode on or off, and clears the set of members that have responded. */
  setOn(isOn: boolean): void {
    this.#isOn = isOn;
    this.#compared.clear();
  }

  /** Records that a server has reported which of our versions it knows. */
  compared(peer: ActorId): void {
    this.#compared.add(peer);
  }

  /**
   * Returns the peers that have not responded yet, or all peers if every one has or recovery mode
   * is off.
   */
  prefer(peers: readonly SyncPeer[]): readonly SyncPeer[] {
    if (!this.#isOn) return peers;
    const silent = peers.filter(({ actorId }) => !this.#compared.has(actorId));
    return silent.length > 0 ? silent : peers;
  }

  /**
   * Whether the round should continue with members that have not responded or been tried yet.
   * O(members).
   */
  wantsMore(
    peers: readonly SyncPeer[],
    round: { readonly startedMs: number; readonly asked: ReadonlySet<ActorId> },
    nowMs: number,
  ): boolean {
    if (!this.#isOn || nowMs >= round.startedMs + ROUND_MS) return false;
    return peers.some(({ actorId }) => !this.#compared.has(actorId) && !round.asked.has(actorId));
  }
}

/**
 * Time limit for extending a round. It equals the time for which recovery waits for all members, so
 * one round does not prolong recovery.
 */
const ROUND_MS = 10_000;
