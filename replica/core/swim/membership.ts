/**
 * Applies updates to the member list and handles the consequences of each change: it gossips the
 * change, sets the member's timers and emits events.
 *
 * All updates go through this module, whether they come from a packet, from local failure detection
 * or from the file of saved members. Updates about our own current identity are only detected here,
 * and `swim.ts` responds to them.
 */
import type { Prng } from "#base/prng.ts";
import type { TimerTable } from "#base/timer-table.ts";
import type { ActorId } from "../../types.ts";
import { isSameActor, NIL_ACTOR_ID } from "./actor.ts";
import type { Awareness } from "./awareness.ts";
import { maxTransmissions, suspectToDownMs, type SwimConfig } from "./config.ts";
import { DisseminationQueue } from "./dissemination.ts";
import type { IsReached } from "./credible.ts";
import type { SwimEvent } from "./events.ts";
import type { Identity } from "./identity.ts";
import { isActive, type Member, MemberList } from "./member-list.ts";
import type { MemberUpdate } from "./packet.ts";
import type { SwimStats } from "./stats.ts";
import { Suspicions } from "./suspicions.ts";

/** Names of the per-member timers. Each is keyed by the member's actor ID. */
export type MemberTimer = "suspicion" | "forgetDown";

/** Dependencies of `Membership`, which it shares with the SWIM state machine. */
interface MembershipOptions<Timer extends string> {
  readonly config: SwimConfig;
  readonly prng: Prng;
  /** Returns whether a connection to an address has ever succeeded. See `SwimOptions`. */
  readonly isReached?: IsReached;
  readonly awareness: Awareness;
  readonly identity: Identity;
  readonly timers: TimerTable<Timer | MemberTimer>;
  readonly stats: SwimStats;
  readonly notify: (event: SwimEvent) => void;
}

/** Current figures about the gossip of member updates. */
export interface GossipState {
  /** Number of updates in the dissemination queue. */
  readonly waiting: number;
  /** Number of times that an update is sent at the current cluster size. */
  readonly transmissionsMax: number;
  /** Number of members that are asked to probe indirectly. */
  readonly indirectProbes: number;
}

/** The member list, together with the gossip queue, timers and events that follow its changes. */
export class Membership<Timer extends string> {
  /** The member records. They change only through `apply`, except when down records expire. */
  readonly list: MemberList;
  /** Updates waiting to be gossiped. */
  readonly queue = new DisseminationQueue();
  readonly #suspicions = new Suspicions();
  readonly #options: MembershipOptions<Timer>;

  constructor(options: MembershipOptions<Timer>) {
    this.#options = options;
    const { config, prng, isReached = () => true } = options;
    this.list = new MemberList({ membersMax: config.membersMax, prng, isReached });
  }

  get gossip(): GossipState {
    const { config } = this.#options;
    const transmissionsMax = maxTransmissions(config, this.list.activeCount);
    const { indirectProbes } = config;
    return { waiting: this.queue.size, transmissionsMax, indirectProbes };
  }

  /**
   * Applies an update reported by `reporter`, which is our own ID for local failure detection.
   * Returns whether the identity is active afterwards. Returns `aboutSelf` for an update about our
   * own identity, which the caller must handle.
   */
  apply(
    update: MemberUpdate,
    reporter: ActorId,
    nowMs: number,
  ): "active" | "inactive" | "aboutSelf" {
    const { actor } = update;
    const self = this.#options.identity.actor;
    if (actor.id === NIL_ACTOR_ID) return "inactive";
    if (isSameActor(actor, self)) return "aboutSelf";
    if (actor.id === self.id) {
      this.noteOwnIdentity(update);
      return "inactive";
    }
    const outcome = this.list.apply(update, nowMs, { isFirstHand: reporter === actor.id });
    switch (outcome.kind) {
      case "unchanged":
        if (outcome.better !== null) this.#correctStale(outcome.better);
        else if (update.state === "suspect") this.#confirm(update, reporter, nowMs);
        return outcome.isActive ? "active" : "inactive";
      case "full":
        return "inactive";
      case "changed":
        if (outcome.displaced !== null) this.#forget(outcome.displaced);
        this.spread(outcome.after);
        this.#setTimers(outcome.after, reporter, nowMs);
        this.#report(outcome.before, outcome.after);
        return isActive(outcome.after) ? "active" : "inactive";
    }
  }

  /**
   * Handles a report of another identity with our ID, by gossiping it as down the first time. If it
   * is newer than our current identity, our timestamp is behind, which the next renewal fixes.
   */
  noteOwnIdentity({ actor }: Pick<MemberUpdate, "actor">): void {
    const age = this.#options.identity.note(actor);
    if (age === "known") return;
    this.spread({ actor, incarnation: 0, state: "down" });
    if (age === "earlier") return;
    this.#options.notify({ kind: "identityConflict", other: actor });
  }

  /**
   * Delays every timer after a local stall, so that the stall does not count against any member.
   */
  postponeAll(byMs: number): void {
    this.#options.timers.postponeAll(byMs);
    this.#suspicions.postponeAll(byMs);
  }

  /**
   * Called when a suspicion expires. Extends it and returns true if the local health score has
   * risen since it began.
   */
  extendSuspicion(id: ActorId, nowMs: number): boolean {
    const { config, timers, awareness } = this.#options;
    const longestMs = awareness.stretch(suspectToDownMs(config, this.list.activeCount));
    const laterMs = this.#suspicions.extend(id, { nowMs, longestMs });
    if (laterMs !== null) timers.set("suspicion", laterMs, id);
    return laterMs !== null;
  }

  /** Queues an update for gossip, replacing any earlier update about the same replica. */
  spread({ actor, incarnation, state }: MemberUpdate): void {
    const transmissions = maxTransmissions(this.#options.config, this.list.activeCount);
    this.queue.add({ actor, incarnation, state }, transmissions);
  }

  /**
   * Queues our newer record after receiving a stale update. One transmission is enough, because it
   * will probably be piggybacked on our response to the same packet.
   */
  #correctStale({ actor, incarnation, state }: Member): void {
    if (!this.queue.has(actor.id)) this.queue.add({ actor, incarnation, state }, 1);
  }

  /**
   * Cleans up after an evicted member. The eviction is not gossiped, because the member may be
   * healthy.
   */
  #forget({ actor }: Member): void {
    this.#options.timers.clear("suspicion", actor.id);
    this.#suspicions.end(actor.id);
    this.#options.notify({ kind: "memberDown", actor });
  }

  #setTimers(after: Member, reporter: ActorId, nowMs: number): void {
    const { config, timers, awareness } = this.#options;
    const { id } = after.actor;
    timers.clear("suspicion", id);
    timers.clear("forgetDown", id);
    this.#suspicions.end(id);
    if (after.state === "suspect") {
      const members = this.list.activeCount;
      const leastMs = suspectToDownMs(config, members);
      const longestMs = awareness.stretch(leastMs);
      const start = { nowMs, leastMs, longestMs, reporter, others: members - 1 };
      timers.set("suspicion", this.#suspicions.begin(id, start), id);
    } else if (after.state === "down") {
      timers.set("forgetDown", nowMs + config.forgetDownAfterMs, id);
    }
  }

  /** Records that another member shares a suspicion, which shortens its timeout. */
  #confirm({ actor, incarnation }: MemberUpdate, reporter: ActorId, nowMs: number): void {
    const { config, timers, awareness } = this.#options;
    const known = this.list.get(actor.id);
    if (known?.state !== "suspect" || known.incarnation !== incarnation) return;
    if (!isSameActor(known.actor, actor)) return;
    const graceMs = awareness.stretch(config.probePeriodMs);
    const earlierMs = this.#suspicions.confirm(actor.id, { nowMs, reporter, graceMs });
    if (earlierMs !== null) timers.set("suspicion", earlierMs, actor.id);
  }

  #report(before: Member | null, after: Member): void {
    const { notify } = this.#options;
    const { actor, incarnation, state } = after;
    const wasActive = before !== null && isActive(before);
    const isRenamed = before !== null && !isSameActor(before.actor, actor);
    if (isRenamed) notify({ kind: "renamed", before: before.actor, after: actor });
    if (!wasActive && isActive(after)) notify({ kind: "memberUp", actor });
    if (wasActive && !isActive(after)) notify({ kind: "memberDown", actor });
    if (state === "suspect" && (isRenamed || before?.state !== "suspect")) {
      notify({ kind: "memberSuspect", actor, incarnation });
    }
    if (state === "alive" && before?.state === "suspect") {
      notify({ kind: "memberAlive", actor, incarnation });
    }
  }
}
