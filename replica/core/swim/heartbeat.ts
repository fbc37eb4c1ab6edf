/**
 * Finds a dead member within a bounded time, which random probes cannot: with one in 5 s, every seventh
 * dead host has not even been pinged after 10 s.
 *
 * In the order of actor ids, each replica monitors its successor and its predecessor, and pings one that
 * has not pinged it. Ping and ack serve both ends, so this costs one exchange per replica and interval.
 *
 * ```
 *         no ping for an interval           no answer              no answer in any attempt
 *  idle --------------------------> direct -----------> indirect --------------------------> dead
 *    ^------- any packet of it --------'-------------------'  (or: too few helpers answer us)
 * ```
 *
 * Only first-hand evidence counts: the wire names no accuser, so suspicions that others repeat may all
 * be one replica's. Nor has it Lifeguard's nack; instead each helper is pinged beside its ping-req. While
 * a majority of them answers in time, the silence is the member's. Otherwise we are overloaded, cut off
 * or on the smaller side of a partition, and leave the verdict to the suspicion timeout. Attempts are
 * counted, not time, so a pause of our own counts against nobody.
 */
import type { TimerTable } from "#base/timer-table.ts";
import type { ActorId } from "../../types.ts";
import { type Actor, isSameActor } from "./actor.ts";
import type { HeartbeatConfig } from "./config.ts";
import type { Member, MemberList } from "./member-list.ts";
import type { Outbox } from "./outbox.ts";
import type { SwimMessage } from "./packet.ts";
import type { Prober } from "./probe.ts";

/** Whom a heartbeat monitors; also the name of its timer. */
export type HeartbeatSide = (typeof HEARTBEAT_SIDES)[number];
export const HEARTBEAT_SIDES = ["successor", "predecessor"] as const;

/** What a heartbeat works on; shared with the machine. */
export interface HeartbeatOptions {
  readonly side: HeartbeatSide;
  readonly selfId: ActorId;
  readonly config: HeartbeatConfig;
  readonly list: MemberList;
  readonly outbox: Outbox;
  readonly prober: Prober;
  readonly timers: Pick<TimerTable<HeartbeatSide>, "set">;
}

interface Witness {
  readonly actor: Actor;
  /** The latest attempt whose ping it has answered; -1 = none. */
  ackedAttempt: number;
}

/** Monitors the member on one side of us. */
export class Heartbeat {
  readonly #options: HeartbeatOptions;
  #target: Actor | null = null;
  /** Probe numbers of the attempts since the target was last heard. */
  #attempts: number[] = [];
  /** The same for all attempts: each new one would cost two handshakes. */
  #helpers: Witness[] = [];

  constructor(options: HeartbeatOptions) {
    this.#options = options;
  }

  /** Forgets the attempts so far, and waits for an interval. */
  restart(nowMs: number): void {
    this.#attempts = [];
    this.#helpers = [];
    this.#options.timers.set(this.#options.side, nowMs + this.#intervalMs);
  }

  /** Takes any message of an active member. */
  receive(source: Actor, message: SwimMessage, nowMs: number): void {
    // The target monitors us too: our ping may wait only if it gets an ack instead.
    if (this.#attempts.length === 0 && message.kind !== "ping") return;
    const isForwarded = message.kind === "forwardedAck" && this.#isTarget(message.subject);
    if (isForwarded || this.#isTarget(source)) return this.restart(nowMs);
    if (message.kind !== "ack") return;
    const helper = this.#helpers.find(({ actor }) => isSameActor(actor, source));
    if (helper === undefined) return;
    helper.ackedAttempt = Math.max(helper.ackedAttempt, this.#attempts.indexOf(message.probe));
  }

  /** Its timer is due. Returns the member that is found dead, if any. O(members). */
  tick(nowMs: number): Member | null {
    const { side, selfId, config, list, timers } = this.#options;
    // With one other member there is nobody to help.
    const member = list.active.length < 2 ? null : adjacentMember(list.active, selfId, side);
    if (member === null || !this.#isTarget(member.actor)) this.restart(nowMs);
    this.#target = member?.actor ?? null;
    if (member === null) return null;
    if (this.#lacksMajority()) {
      // Without back-off: while we read late, our pings are all that tells the member that we live.
      this.restart(nowMs);
      return null;
    }
    timers.set(side, nowMs + config.retryMs);
    if (this.#attempts.length >= config.attempts) return member;
    this.#attempt(member.actor);
    return null;
  }

  /** The predecessor pings us first, unless it is dead or has no heartbeat. */
  get #intervalMs(): number {
    const { side, config } = this.#options;
    return config.intervalMs + (side === "predecessor" ? config.retryMs : 0);
  }

  #isTarget(actor: Actor): boolean {
    return this.#target !== null && isSameActor(actor, this.#target);
  }

  #attempt(target: Actor): void {
    const { config, list, outbox, prober } = this.#options;
    if (this.#attempts.length === DIRECT_ATTEMPTS) {
      const helpers = list.sampleActive(config.helpers, target.id);
      this.#helpers = helpers.map(({ actor }) => ({ actor, ackedAttempt: -1 }));
    }
    const probe = prober.nextNumber();
    this.#attempts.push(probe);
    outbox.send(target, { kind: "ping", probe });
    // A restarted replica drops what is meant for its earlier identity, and answers this.
    if (this.#helpers.length > 0) outbox.announceToAddress(target.addr);
    for (const { actor } of this.#helpers) {
      outbox.send(actor, { kind: "pingReq", subject: target, probe });
      outbox.send(actor, { kind: "ping", probe });
    }
  }

  #lacksMajority(): boolean {
    const oldest = this.#attempts.length - RECENT_ATTEMPTS;
    if (oldest < DIRECT_ATTEMPTS) return false;
    const answering = this.#helpers.filter(({ ackedAttempt }) => ackedAttempt >= oldest);
    return answering.length * 2 <= this.#helpers.length;
  }
}

/** The next member after `selfId` in one direction; after the last comes the first. */
function adjacentMember(members: readonly Member[], selfId: ActorId, side: HeartbeatSide): Member {
  const isBefore = (one: ActorId, other: ActorId): boolean =>
    side === "successor" ? one < other : one > other;
  const beyond = members.filter(({ actor }) => isBefore(selfId, actor.id));
  return (beyond.length > 0 ? beyond : members).reduce((nearest, member) =>
    isBefore(member.actor.id, nearest.actor.id) ? member : nearest,
  );
}

/** One lost packet is not worth the helpers' handshakes. */
const DIRECT_ATTEMPTS = 2;
/** A helper must have answered one of the last so many: time for a handshake, or for two lost packets. */
const RECENT_ATTEMPTS = 3;
