/**
 * Cluster membership and failure detection, using SWIM with suspicion (Das et al. 2002). The
 * messages and rules are those of foca 0.19 as Corrosion uses it (see
 * docs/internals/wire-protocol.md).
 *
 * Each period, one member is pinged, in shuffled rounds. If its ack times out, other members are
 * asked to ping it. If there is still no ack at the end of the period, the member becomes suspect
 * and the suspicion is gossiped. The suspect must refute it with a higher incarnation, or it is
 * declared down. Updates are piggybacked on packets. A replica that learns that it is marked down
 * rejoins automatically under a new identity.
 *
 * The state machine is `connected` while it has an active member, and `alone` otherwise. After
 * `leave`, it sends nothing more.
 *
 * It differs from foca in these ways, none of which changes the wire format:
 * - As in the paper, every replica that receives a suspicion starts a timer, so the suspicion
 *   survives the failure of its prober.
 * - Packets to a suspect start with the suspicion, so that it can refute immediately.
 * - A failed probe is followed by an announcement to the address. A restarted peer drops packets
 *   for its previous identity, but responds to that.
 * - After a local stall, all deadlines are postponed, because acks could not have been read.
 * - A stale update causes our newer record to be sent once.
 * - Losing the last member restarts the bootstrap schedule.
 * - While this replica is running late, probe and suspicion timeouts are extended (see
 *   `awareness.ts`).
 * - Two neighbours are monitored continuously, and declared down without a suspicion (see
 *   `heartbeat.ts`).
 * - Suspect and recently down members are contacted every few seconds (see `reconnect.ts`).
 *
 * The driver is responsible for sockets, resolving bootstrap hostnames and persistence.
 */
import { assert } from "#base/errors.ts";
import type { StateMachine } from "#base/state-machine.ts";
import type { Prng } from "#base/prng.ts";
import { type DueTimer, TimerTable } from "#base/timer-table.ts";
import type { ActorId, Address } from "../../types.ts";
import { type Actor, isPeerOf, isSameActor, isSameReplica, NIL_ACTOR_ID } from "./actor.ts";
import { canonicalAddress } from "./address.ts";
import { Announcer } from "./announcer.ts";
import { Awareness } from "./awareness.ts";
import type { SwimConfig } from "./config.ts";
import type { IsReached } from "./credible.ts";
import type { RenewalReason } from "./events.ts";
import { Heartbeat, HEARTBEAT_SIDES, type HeartbeatSide } from "./heartbeat.ts";
import { Identity } from "./identity.ts";
import type { Member } from "./member-list.ts";
import { Membership, type GossipState, type MemberTimer } from "./membership.ts";
import { Outbox, type SwimOutput } from "./outbox.ts";
import type { MemberUpdate, SwimMessage, SwimPacket } from "./packet.ts";
import { nextLeg, Prober, type RelayedMessage } from "./probe.ts";
import { chooseReconnectTargets } from "./reconnect.ts";
import { createSwimStats, type PacketRefusal, type SwimStats } from "./stats.ts";

export type SwimInput =
  /** Starts announcing. `bootstrap` lists resolved addresses, as their replicas advertise them. */
  | { readonly kind: "start"; readonly bootstrap: readonly Address[] }
  /** A decoded packet and its size on the wire. */
  | { readonly kind: "received"; readonly packet: SwimPacket; readonly packetBytes: number }
  | { readonly kind: "tick" }
  /** Replaces the bootstrap addresses. New ones are announced to immediately. */
  | { readonly kind: "bootstrap"; readonly addresses: readonly Address[] }
  /** Restores the members saved before a restart, except suspects. Send this before `start`. */
  | { readonly kind: "restore"; readonly members: readonly MemberUpdate[] }
  /** Takes a new identity immediately. */
  | { readonly kind: "rejoin" }
  /** Switches to another cluster ID, using a new identity. */
  | { readonly kind: "changeCluster"; readonly clusterId: number }
  /** Notifies a few members that this replica is leaving, and then stops permanently. */
  | { readonly kind: "leave" };

export interface SwimOptions {
  /**
   * The initial identity. Its timestamp comes from the clock, and must be newer than that of the
   * previous run.
   */
  readonly self: Actor;
  readonly config: SwimConfig;
  readonly prng: Prng;
  /**
   * Returns whether a connection to an address has ever succeeded. By default, every address counts
   * as reached.
   */
  readonly isReached?: IsReached;
  /**
   * Issues an NTP64 timestamp for a new identity. `nowMs` is the state machine's monotonic time.
   */
  readonly stampTs: (nowMs: number) => bigint;
}

type TimerName =
  | "bootstrap"
  | "probe"
  | "indirectProbe"
  | "gossip"
  | "announceToActive"
  | "announceToDown"
  | "reconnect"
  | HeartbeatSide
  | MemberTimer
  | "rejoin"
  | "renew";

export class Swim implements StateMachine<SwimInput, SwimOutput> {
  readonly #config: SwimConfig;
  readonly #prng: Prng;
  readonly #stampTs: (nowMs: number) => bigint;
  readonly #membership: Membership<TimerName>;
  readonly #awareness: Awareness;
  readonly #announcer: Announcer;
  readonly #timers = new TimerTable<TimerName>();
  readonly #stats = createSwimStats();
  readonly #outbox: Outbox;
  readonly #identity: Identity;
  #phase: "alone" | "connected" | "left" = "alone";
  readonly #prober = new Prober();
  readonly #heartbeatBySide = new Map<HeartbeatSide, Heartbeat>();
  /** True if a member went down while the current input was being handled. */
  #hasUrgentUpdate = false;
  /**
   * Earliest time of the next urgent gossip. This limits the packet rate when many members go down
   * together.
   */
  #urgentAllowedMs = Number.NEGATIVE_INFINITY;
  /**
   * Earliest time of the next automatic renewal. This stops two replicas with the same ID from
   * renewing in a tight loop.
   */
  #renewalAllowedMs = Number.NEGATIVE_INFINITY;

  constructor(options: SwimOptions) {
    const address = canonicalAddress(options.self.addr);
    assert(address.ok && address.value === options.self.addr, "our address is canonical");
    assert(options.self.id !== NIL_ACTOR_ID, "our actor id is not nil");
    this.#config = options.config;
    this.#prng = options.prng;
    this.#stampTs = options.stampTs;
    const identity = new Identity(options.self);
    this.#identity = identity;
    this.#awareness = new Awareness(options.config.awarenessMax);
    this.#membership = new Membership<TimerName>({
      ...options,
      awareness: this.#awareness,
      identity,
      timers: this.#timers,
      stats: this.#stats,
      notify: (event) => {
        this.#hasUrgentUpdate ||= event.kind === "memberDown";
        this.#outbox.notify(event);
      },
    });
    this.#outbox = new Outbox({
      identity,
      list: this.#membership.list,
      queue: this.#membership.queue,
      stats: this.#stats,
      sendBytesMax: options.config.sendBytesMax,
    });
    this.#announcer = new Announcer(this.#config.announcer, this.#prng);
    if (options.config.heartbeat === null) return;
    for (const side of HEARTBEAT_SIDES) {
      const heartbeat = new Heartbeat({
        side,
        selfId: options.self.id,
        config: options.config.heartbeat,
        list: this.#membership.list,
        outbox: this.#outbox,
        prober: this.#prober,
        timers: this.#timers,
      });
      this.#heartbeatBySide.set(side, heartbeat);
    }
  }

  handle(input: SwimInput, nowMs: number): void {
    if (this.#phase === "left") {
      if (input.kind === "received") this.#refuse("afterLeaving");
      return;
    }
    this.#compensateForStall(nowMs);
    this.#dispatch(input, nowMs);
    if (this.#hasUrgentUpdate) this.#gossipUrgently(nowMs);
    this.#armGossip(nowMs);
  }

  drain(): SwimOutput[] {
    return this.#outbox.drain();
  }

  deadlineMs(): number {
    return this.#timers.deadlineMs();
  }

  get self(): Actor {
    return this.#identity.actor;
  }

  /** This replica's current incarnation. It resets to 0 when the identity is renewed. */
  get incarnation(): number {
    return this.#identity.incarnation;
  }

  /** A snapshot of the alive and suspect members, with any cluster ID. */
  get members(): readonly Member[] {
    return this.#membership.list.active;
  }

  /**
   * The members to exchange state with, which are the active ones with our cluster ID and member
   * ID. O(members).
   */
  get peers(): readonly Member[] {
    return this.members.filter((member) => isPeerOf(this.self, member.actor));
  }

  /** All member records, including down members. Save these for `restore`. O(members). */
  get records(): readonly Member[] {
    return this.#membership.list.all;
  }

  /** Returns a replica's record, even if it is down. */
  memberById(id: ActorId): Member | undefined {
    return this.#membership.list.get(id);
  }

  /** Number of active members, plus this replica. */
  get clusterSize(): number {
    return this.#membership.list.activeCount + 1;
  }

  /** Whether at least one other replica is active. */
  get isConnected(): boolean {
    return this.#phase === "connected";
  }

  /**
   * The local health score, from 0 (healthy) to `awarenessMax`. Probe and suspicion timeouts are
   * multiplied by this value plus 1.
   */
  get awareness(): number {
    return this.#awareness.score;
  }

  /** Current figures about the gossip of member updates. */
  get gossip(): GossipState {
    return this.#membership.gossip;
  }

  /** A live view of the counters. */
  get stats(): Readonly<SwimStats> {
    return this.#stats;
  }

  #dispatch(input: SwimInput, nowMs: number): void {
    switch (input.kind) {
      case "start":
        this.#setBootstrap(input.bootstrap);
        return this.#announceToBootstrap(nowMs);
      case "received":
        return this.#onPacket(input.packet, input.packetBytes, nowMs);
      case "tick":
        for (const timer of this.#timers.due(nowMs)) this.#onTimer(timer, nowMs);
        return;
      case "bootstrap":
        for (const address of this.#setBootstrap(input.addresses))
          this.#outbox.announceToAddress(address);
        return;
      case "restore":
        return this.#restore(input.members, nowMs);
      case "rejoin":
        return this.#renew("requested", nowMs);
      case "changeCluster":
        return this.#renew("clusterChanged", nowMs, input.clusterId);
      case "leave":
        return this.#leave();
    }
  }

  // ------------------------------------------------------------------ receiving

  #onPacket(packet: SwimPacket, bytes: number, nowMs: number): void {
    const { source, sourceIncarnation, message } = packet;
    this.#stats.packetsReceived += 1;
    if (bytes > this.#config.receiveBytesMax) return this.#refuse("tooLarge");
    if (source.id === this.self.id || source.id === NIL_ACTOR_ID) return this.#refuse("badSource");
    if (!this.#isForUs(packet)) return this.#refuse("notForUs");
    const isWelcome = this.#apply(
      { actor: source, incarnation: sourceIncarnation, state: "alive" },
      source.id,
      nowMs,
    );
    if (!isWelcome) return this.#onPacketFromDown(packet, nowMs);
    for (const member of packet.members ?? []) this.#apply(member, source.id, nowMs);
    this.#adjustPhase(nowMs);
    if (this.#phase !== "connected") return;
    for (const one of this.#heartbeatBySide.values()) one.receive(source, message, nowMs);
    this.#respond(source, message, nowMs);
  }

  #isForUs(packet: SwimPacket): boolean {
    const { target, message } = packet;
    if (isSameActor(target, this.self)) return true;
    if (target.id === this.self.id) this.#membership.noteOwnIdentity({ actor: target });
    return message.kind === "announce" && isSameReplica(target, this.self);
  }

  /**
   * Notifies a sender that its identity is marked down. If its packet declares us down too, renews
   * our identity first.
   */
  #onPacketFromDown(packet: SwimPacket, nowMs: number): void {
    this.#refuse("fromDown");
    const before = this.self;
    if (packet.message.kind === "turnUndead") {
      this.#onDeclaredDown(nowMs);
      // Do not respond while our renewal is rate-limited, or two such replicas would exchange
      // turnUndead forever.
      if (this.self === before) return;
    }
    this.#outbox.send(packet.source, { kind: "turnUndead" });
  }

  #respond(source: Actor, message: SwimMessage, nowMs: number): void {
    switch (message.kind) {
      case "ping":
        return this.#outbox.send(source, { kind: "ack", probe: message.probe });
      case "ack":
        if (!this.#prober.receiveAck(source, message.probe)) return;
        this.#stats.probesAcked += 1;
        return this.#awareness.improve();
      case "pingReq":
      case "indirectPing":
      case "indirectAck":
        return this.#relay(source, message);
      case "forwardedAck":
        return this.#onForwardedAck(source, { subject: message.subject, number: message.probe });
      case "announce":
        return this.#outbox.send(source, { kind: "feed" });
      case "turnUndead":
        return this.#onDeclaredDown(nowMs);
      case "feed":
      case "gossip":
      case "broadcast":
        return;
    }
  }

  /** Forwards a step of an indirect probe, unless its subject is this replica or the nil ID. */
  #relay(source: Actor, message: RelayedMessage): void {
    const { id } = message.subject;
    if (id === this.self.id || id === NIL_ACTOR_ID) return;
    const leg = nextLeg(source, message);
    this.#outbox.send(leg.target, leg.message);
  }

  #onForwardedAck(helper: Actor, ack: { subject: Actor; number: number }): void {
    if (!this.#prober.receiveForwardedAck(helper, ack)) return;
    this.#stats.probesAckedIndirectly += 1;
    this.#awareness.improve();
  }

  #refuse(reason: PacketRefusal): void {
    this.#stats.packetsRefused[reason] += 1;
  }

  // ------------------------------------------------------------------ updates

  /**
   * Applies an update about any replica. Returns whether the identity in the update is active
   * afterwards.
   */
  #apply(update: MemberUpdate, reporter: ActorId, nowMs: number): boolean {
    const verdict = this.#membership.apply(update, reporter, nowMs);
    if (verdict === "aboutSelf") this.#onUpdateAboutSelf(update, nowMs);
    else if (update.state !== "alive") this.#armReconnect(nowMs);
    return verdict !== "inactive";
  }

  #onUpdateAboutSelf(update: MemberUpdate, nowMs: number): void {
    if (update.state === "down") return this.#onDeclaredDown(nowMs);
    if (update.state === "alive") return;
    switch (this.#identity.refute(update.incarnation)) {
      case "stale":
        return;
      case "exhausted":
        return this.#renew("incarnationsExhausted", nowMs);
      case "refuted":
        this.#stats.refutations += 1;
        this.#awareness.worsen();
        this.#outbox.notify({ kind: "refuted", incarnation: this.incarnation });
        return this.#outbox.gossip(this.#config.indirectProbes);
    }
  }

  // ------------------------------------------------------------------ identity and phase

  #onDeclaredDown(nowMs: number): void {
    if (nowMs >= this.#renewalAllowedMs) {
      this.#awareness.worsen();
      return this.#renew("declaredDown", nowMs);
    }
    if (!this.#timers.has("renew")) this.#timers.set("renew", this.#renewalAllowedMs);
  }

  /** Takes an identity that is newer than all our known ones, and gossips it to a few members. */
  #renew(reason: RenewalReason, nowMs: number, clusterId = this.self.clusterId): void {
    const before = this.#identity.renew(this.#stampTs(nowMs), clusterId);
    this.#prober.end();
    this.#timers.clear("renew");
    this.#timers.clear("indirectProbe");
    this.#renewalAllowedMs = nowMs + this.#config.probePeriodMs;
    this.#stats.renewals += 1;
    this.#membership.spread({ actor: before, incarnation: 0, state: "down" });
    this.#outbox.notify({ kind: "identityRenewed", before, after: this.self, reason });
    this.#outbox.gossip(this.#config.indirectProbes);
  }

  #restore(members: readonly MemberUpdate[], nowMs: number): void {
    const { rejoinAfterRestoreMs } = this.#config;
    for (const member of members) {
      if (member.state !== "suspect") this.#apply(member, this.self.id, nowMs);
    }
    // Peers have the same records or newer ones. Gossiping them would cost about one full packet per
    // member after every restart.
    this.#membership.queue.clear();
    this.#adjustPhase(nowMs);
    if (rejoinAfterRestoreMs === null || this.#phase !== "connected") return;
    const { min, max } = rejoinAfterRestoreMs;
    this.#timers.set("rejoin", nowMs + min + this.#prng.next() * (max - min));
  }

  #leave(): void {
    const gone: MemberUpdate = {
      actor: this.self,
      incarnation: this.incarnation,
      state: "down",
    };
    this.#outbox.gossip(this.#config.indirectProbes, gone);
    this.#phase = "left";
    this.#timers.clearAll();
    this.#outbox.notify({ kind: "left" });
  }

  #adjustPhase(nowMs: number): void {
    const { probePeriodMs, announceToActive, announceToDown } = this.#config;
    const hasActive = this.#membership.list.activeCount > 0;
    if (this.#phase === "alone" && hasActive) {
      this.#phase = "connected";
      // Delay the first probe randomly, so that replicas that start together do not probe in
      // lockstep.
      this.#timers.set("probe", nowMs + this.#prng.next() * probePeriodMs);
      this.#timers.set("announceToActive", nowMs + announceToActive.periodMs);
      this.#timers.set("announceToDown", nowMs + announceToDown.periodMs);
      for (const heartbeat of this.#heartbeatBySide.values()) heartbeat.restart(nowMs);
      this.#outbox.notify({ kind: "connected" });
    } else if (this.#phase === "connected" && !hasActive) {
      this.#phase = "alone";
      this.#prober.end();
      for (const name of CONNECTED_TIMERS) this.#timers.clear(name);
      this.#announcer.restart();
      this.#timers.set("bootstrap", nowMs + this.#announcer.nextDelayMs());
      this.#outbox.notify({ kind: "disconnected" });
    }
  }

  // ------------------------------------------------------------------ timers

  /** Postpones all timers after a local stall, because acks may be waiting unread. */
  #compensateForStall(nowMs: number): void {
    const lateMs = nowMs - this.#timers.deadlineMs();
    if (lateMs <= this.#config.probePeriodMs / 2) return;
    this.#stats.oversleeps += 1;
    this.#awareness.worsen();
    this.#membership.postponeAll(lateMs);
  }

  #onTimer(timer: DueTimer<TimerName>, nowMs: number): void {
    // An earlier timer in the same tick may have removed the last active member.
    if (this.#phase !== "connected" && CONNECTED_TIMERS.includes(timer.name)) return;
    const { announceToActive, announceToDown } = this.#config;
    switch (timer.name) {
      case "bootstrap":
        return this.#announceToBootstrap(nowMs);
      case "probe":
        return this.#onProbePeriod(nowMs);
      case "indirectProbe":
        return this.#probeIndirectly();
      case "gossip":
        return this.#outbox.gossip(this.#config.gossip.members);
      case "announceToActive":
        this.#outbox.announceTo(this.#membership.list.sampleActive(announceToActive.members));
        return this.#timers.set("announceToActive", nowMs + announceToActive.periodMs);
      case "announceToDown":
        this.#outbox.announceTo(this.#membership.list.sampleDown(announceToDown.members));
        return this.#timers.set("announceToDown", nowMs + announceToDown.periodMs);
      case "reconnect":
        return this.#reconnect(nowMs);
      case "successor":
      case "predecessor":
        return this.#onHeartbeat(timer.name, nowMs);
      case "suspicion":
        return this.#onSuspicionExpired(timer.key, nowMs);
      case "forgetDown":
        return this.#membership.list.forgetDown(timer.key);
      case "rejoin":
        return this.#renew("restored", nowMs);
      case "renew":
        return this.#renew("declaredDown", nowMs);
    }
  }

  /** Evaluates the previous probe and starts the next one. */
  #onProbePeriod(nowMs: number): void {
    const silent = this.#prober.end();
    if (silent !== null) this.#onProbeFailed(silent, nowMs);
    const { probePeriodMs, probeRttMs } = this.#config;
    this.#timers.set("probe", nowMs + this.#awareness.stretch(probePeriodMs));
    const target = this.#membership.list.nextToProbe();
    if (target === null) return;
    this.#timers.set("indirectProbe", nowMs + this.#awareness.stretch(probeRttMs));
    this.#outbox.send(target.actor, { kind: "ping", probe: this.#prober.begin(target) });
  }

  #onProbeFailed(target: Member, nowMs: number): void {
    const { actor, incarnation } = target;
    this.#stats.probesFailed += 1;
    // Ignore the failure if the member was renamed or removed during the probe.
    if (!this.#membership.list.has(actor)) return;
    // A failed probe reflects on our own health only if the member was not already suspect.
    const known = this.#membership.list.get(actor.id);
    if (known?.state === "alive") this.#awareness.worsen();
    this.#apply({ actor, incarnation, state: "suspect" }, this.self.id, nowMs);
    this.#outbox.announceToAddress(actor.addr);
  }

  #probeIndirectly(): void {
    const silent = this.#prober.unanswered;
    if (silent === null) return;
    const { actor, number } = silent;
    const count = this.#config.indirectProbes;
    for (const helper of this.#membership.list.sampleActive(count, actor.id)) {
      this.#prober.noteHelper(helper.actor);
      this.#outbox.send(helper.actor, { kind: "pingReq", subject: actor, probe: number });
    }
  }

  /**
   * Declares a suspect down, unless its timeout is extended. A refutation would have cleared the
   * timer.
   */
  #onSuspicionExpired(id: ActorId, nowMs: number): void {
    const member = this.#membership.list.get(id);
    if (member?.state !== "suspect") return;
    if (this.#membership.extendSuspicion(id, nowMs)) return;
    this.#declareDown(member, nowMs);
  }

  #onHeartbeat(side: HeartbeatSide, nowMs: number): void {
    const dead = this.#heartbeatBySide.get(side)?.tick(nowMs);
    if (dead) this.#declareDown(dead, nowMs);
  }

  #declareDown({ actor, incarnation }: Member, nowMs: number): void {
    this.#apply({ actor, incarnation, state: "down" }, this.self.id, nowMs);
    this.#outbox.send(actor, { kind: "turnUndead" });
    this.#adjustPhase(nowMs);
  }

  // ------------------------------------------------------------------ sending

  #setBootstrap(addresses: readonly Address[]): Address[] {
    const { added, refused } = this.#announcer.setBootstrap(addresses, this.self.addr);
    this.#stats.badAddresses += refused;
    return added;
  }

  #announceToBootstrap(nowMs: number): void {
    const known = () =>
      this.#prng.sample(this.records, FALLBACK_MEMBERS).map((member) => member.actor.addr);
    for (const address of this.#announcer.targets(known)) this.#outbox.announceToAddress(address);
    this.#timers.set("bootstrap", nowMs + this.#announcer.nextDelayMs());
  }

  #reconnect(nowMs: number): void {
    const view = { records: this.records, ownAddress: this.self.addr, nowMs };
    const targets = chooseReconnectTargets(view, this.#config.reconnect, this.#prng);
    if (targets === null) return;
    for (const { actor, state } of targets) {
      // A ping carries the suspicion, and the ack carries the refutation.
      if (state === "suspect")
        this.#outbox.send(actor, { kind: "ping", probe: this.#prober.nextNumber() });
      else this.#outbox.send(actor, { kind: "announce" });
    }
    this.#armReconnect(nowMs);
  }

  #armReconnect(nowMs: number): void {
    if (this.#timers.has("reconnect")) return;
    this.#timers.set("reconnect", nowMs + this.#config.reconnect.periodMs);
  }

  /**
   * Gossips a down update immediately. Half of its transmissions reach nearly every replica, and
   * the rest follow with periodic gossip.
   */
  #gossipUrgently(nowMs: number): void {
    this.#hasUrgentUpdate = false;
    if (this.#config.heartbeat === null || nowMs < this.#urgentAllowedMs) return;
    this.#urgentAllowedMs = nowMs + this.#config.gossip.periodMs;
    this.#outbox.gossip(Math.ceil(this.gossip.transmissionsMax / 2));
  }

  #armGossip(nowMs: number): void {
    if (
      this.#phase !== "connected" ||
      this.#membership.queue.size === 0 ||
      this.#timers.has("gossip")
    )
      return;
    this.#timers.set("gossip", nowMs + this.#config.gossip.periodMs);
  }
}

/**
 * Number of members to announce to when there are no bootstrap addresses. The value is Corrosion's.
 */
const FALLBACK_MEMBERS = 5;
/** Timers that run only while there is an active member. */
const CONNECTED_TIMERS: readonly TimerName[] = [
  "probe",
  "indirectProbe",
  "gossip",
  "announceToActive",
  "announceToDown",
  ...HEARTBEAT_SIDES,
];
