/**
 * Measures how far the replica of an edge (proxy host) lags behind the cluster, and decides whether
 * a stale edge withdraws from service. Worker hosts, which run machines, use the same state
 * machine, but only respond to freshness probes.
 *
 * An edge's lag is the longer of two durations: the time since a worker host last responded to a
 * probe (`alone`), and the time since the edge learned of a version that it is still missing
 * (`behind`).
 *
 * A fresh edge becomes stale when its lag reaches the configured budget, and becomes fresh again
 * when the lag falls below half the budget. While it is stale, `floor.ts` decides whether it stays
 * ready or withdraws.
 *
 * A fresh edge cannot become stale before its remaining budget has elapsed, so it grants that time
 * as a lease (a promise to stay ready) in each response.
 */
import type { StateMachine } from "#base/state-machine.ts";
import type { ActorId, Staleness } from "../../types.ts";
import type { ReplicaCore } from "../replica-core.ts";
import { countFloor, SILENT_PERIODS, type Peer } from "./floor.ts";
import { OfferedVersions } from "./offered-versions.ts";
import type { Heartbeat, HeartbeatAnswer } from "./heartbeat.ts";

export type FreshnessInput =
  /**
   * A probe message from a live member. A member marked down is sent no broadcasts, so its messages
   * must not count as contact.
   */
  | { readonly kind: "received"; readonly source: ActorId; readonly heartbeat: Heartbeat }
  /** Whether the edge is ready in every respect other than its lag. */
  | { readonly kind: "available"; readonly isAvailable: boolean }
  | { readonly kind: "leave" }
  /** A timer tick. For `swimSilentSinceMs`, see `Isolation.silentSinceMs`. */
  | { readonly kind: "tick"; readonly swimSilentSinceMs: number | null };

export type FreshnessOutput =
  | { readonly kind: "send"; readonly target: ActorId; readonly heartbeat: Heartbeat }
  /** A version is overdue, so sync should start without waiting for its backoff. */
  | { readonly kind: "sync" }
  /** The result of each period's evaluation. `staleness` is null if the edge is fresh. */
  | { readonly kind: "evaluated"; readonly lagMs: number; readonly staleness: Staleness | null };

export interface FreshnessConfig {
  readonly isEdge: boolean;
  readonly budgetMs: number;
  readonly minReadyPercent: number;
  /**
   * Maximum time that an edge stays withdrawn from service on the assumption that unreachable edges
   * are still ready. With 0, it never makes that assumption.
   */
  readonly aloneLimitMs: number;
}

export class Freshness implements StateMachine<FreshnessInput, FreshnessOutput> {
  readonly #config: FreshnessConfig;
  readonly #replica: ReplicaCore;
  readonly #periodMs: number;
  readonly #offered: OfferedVersions;
  readonly #outbox: FreshnessOutput[] = [];
  /**
   * Peers that have responded to a probe. The `nodes` table is not used for this, because its rows
   * outlive their hosts.
   */
  readonly #peers = new Map<ActorId, Peer>();
  /** Members that have been probed, least recently probed first. */
  readonly #probed = new Set<ActorId>();
  /** Members that have probed this replica. They are notified when it leaves. */
  readonly #probers = new Set<ActorId>();
  #isAvailable = false;
  #cause: Staleness["cause"] | null = null;
  #contactMs: number;
  /** Latest expiry time of any lease (promise to stay ready) that this edge has granted. */
  #leaseEndMs = 0;
  #tickMs: number;

  constructor(config: FreshnessConfig, replica: ReplicaCore, nowMs: number) {
    this.#config = config;
    this.#replica = replica;
    this.#periodMs = config.budgetMs / PERIODS_PER_BUDGET;
    this.#offered = new OfferedVersions(replica.bookkeeping);
    this.#contactMs = nowMs;
    this.#tickMs = nowMs;
  }

  handle(input: FreshnessInput, nowMs: number): void {
    switch (input.kind) {
      case "received":
        return this.#onHeartbeat(input.source, input.heartbeat, nowMs);
      case "available":
        this.#isAvailable = input.isAvailable;
        return;
      case "leave":
        for (const target of this.#probers) this.#send(target, { kind: "leaving" });
        return;
      case "tick":
        return this.#onTick(input.swimSilentSinceMs, nowMs);
    }
  }

  drain(): FreshnessOutput[] {
    return this.#outbox.splice(0);
  }

  deadlineMs(): number {
    return this.#tickMs;
  }

  #onHeartbeat(source: ActorId, heartbeat: Heartbeat, nowMs: number): void {
    switch (heartbeat.kind) {
      case "request":
        return this.#respond(source, heartbeat.sentMs, nowMs);
      case "answer":
        return this.#onResponse(source, heartbeat, nowMs);
      case "leaving":
        return void this.#peers.delete(source);
    }
  }

  #respond(target: ActorId, sentMs: number, nowMs: number): void {
    const { swim, bookkeeping, brakes } = this.#replica;
    this.#probers.add(target);
    const edgeRole = this.#isAvailable ? "edge" : "unavailableEdge";
    const role = this.#config.isEdge ? edgeRole : "worker";
    const leftMs = Math.max(0, Math.floor(this.#config.budgetMs - this.#lagMs(nowMs)));
    const leaseMs = role === "edge" && this.#cause === null ? leftMs : 0;
    this.#leaseEndMs = Math.max(this.#leaseEndMs, nowMs + leaseMs);
    const head = brakes.headForSync(bookkeeping.head(swim.self.id), nowMs);
    this.#send(target, { kind: "answer", sentMs, head, role, leaseMs });
  }

  #onResponse(id: ActorId, { sentMs, head, role, leaseMs }: HeartbeatAnswer, nowMs: number): void {
    const isOutdated = sentMs <= (this.#peers.get(id)?.answeredMs ?? -1);
    if (!this.#probed.has(id) || isOutdated || sentMs > nowMs) return;
    // Measure the lease from when the request was sent, so that it never expires later here than on
    // the peer.
    this.#peers.set(id, { id, role, answeredMs: sentMs, leaseEndMs: sentMs + leaseMs });
    this.#offered.addHead(id, head);
  }

  #onTick(swimSilentSinceMs: number | null, nowMs: number): void {
    if (nowMs < this.#tickMs) return;
    this.#tickMs = nowMs + this.#periodMs;
    const members = new Set(this.#replica.swim.peers.map(({ actor }) => actor.id));
    this.#forgetAllBut(members);
    if (!this.#config.isEdge) return;
    this.#noteVersions(members, nowMs);
    const contactMs = this.#lastContactMs(members, swimSilentSinceMs) ?? nowMs;
    this.#contactMs = Math.max(this.#contactMs, contactMs);
    this.#cause = this.#causeAt(nowMs);
    const staleness = this.#staleness(nowMs);
    const lagMs = this.#lagMs(nowMs);
    this.#replica.overload.isNearlyStale = lagMs >= this.#config.budgetMs / 2;
    this.#outbox.push({ kind: "evaluated", lagMs, staleness });
    for (const target of this.#targets(members)) {
      this.#probed.delete(target);
      this.#probed.add(target);
      this.#send(target, { kind: "request", sentMs: Math.floor(nowMs) });
    }
  }

  #forgetAllBut(members: ReadonlySet<ActorId>): void {
    for (const ids of [this.#probed, this.#probers]) {
      for (const id of ids) if (!members.has(id)) ids.delete(id);
    }
    // On a partitioned edge, SWIM marks every member as down. Keep the peers that became
    // unresponsive when contact was lost.
    const silenceMs = SILENT_PERIODS * this.#periodMs;
    for (const { id, answeredMs } of this.#peers.values()) {
      const wasLostWithContact = Math.abs(answeredMs - this.#contactMs) <= silenceMs;
      if (!members.has(id) && !wasLostWithContact) this.#peers.delete(id);
    }
  }

  #noteVersions(members: ReadonlySet<ActorId>, nowMs: number): void {
    const { syncClient, quarantine, swim } = this.#replica;
    const state = syncClient.takeStateAhead();
    if (state !== null) this.#offered.addState(state, swim.self.id);
    const versions = [...quarantine.versions, ...syncClient.refusedVersions.backingOff(nowMs)];
    // A version first seen after a partition may have been written at any time since contact was
    // lost.
    this.#offered.endPeriod(this.#cause === "alone" ? this.#contactMs : nowMs, {
      members,
      versions,
    });
    const isOverdue = nowMs - this.#offered.missingSinceMs >= OVERDUE_PERIODS * this.#periodMs;
    if (isOverdue) this.#outbox.push({ kind: "sync" });
  }

  /**
   * Returns the time of the last contact with the cluster, or null if no contact is expected. Only
   * worker hosts count, because edges that are partitioned together still respond to each other.
   * Any member counts if there are no worker hosts, or if a member that has not responded to probes
   * might be one.
   */
  #lastContactMs(members: ReadonlySet<ActorId>, swimSilentSinceMs: number | null): number | null {
    const worker = this.#latestWorker();
    if (worker !== undefined && [...members].every((id) => this.#peers.has(id))) {
      return worker.answeredMs;
    }
    const times = [...this.#peers.values()].map(({ answeredMs }) => answeredMs);
    if (swimSilentSinceMs !== null) times.push(swimSilentSinceMs);
    return times.length === 0 ? null : Math.max(...times);
  }

  #latestWorker(): Peer | undefined {
    let latest: Peer | undefined;
    for (const peer of this.#peers.values()) {
      if (peer.role === "worker" && peer.answeredMs > (latest?.answeredMs ?? -1)) latest = peer;
    }
    return latest;
  }

  #lagMs(nowMs: number): number {
    return nowMs - Math.min(this.#contactMs, this.#offered.missingSinceMs);
  }

  #causeAt(nowMs: number): Staleness["cause"] | null {
    const limitMs = this.#config.budgetMs / (this.#cause === null ? 1 : 2);
    if (nowMs - this.#contactMs >= limitMs) return "alone";
    return this.#lagMs(nowMs) >= limitMs ? "behind" : null;
  }

  #staleness(nowMs: number): Staleness | null {
    const cause = this.#cause;
    if (cause === null) return null;
    const { budgetMs, aloneLimitMs, minReadyPercent } = this.#config;
    const view = {
      self: this.#replica.swim.self.id,
      peers: [...this.#peers.values()],
      minReadyPercent,
      periodMs: this.#periodMs,
      contactMs: this.#contactMs,
      isPartitioned:
        aloneLimitMs > 0 && cause === "alone" && nowMs - this.#contactMs < budgetMs + aloneLimitMs,
    };
    const { floor, othersReady } = countFloor(view, nowMs);
    const isWithdrawn = othersReady >= floor && nowMs >= this.#leaseEndMs;
    return { cause, isWithdrawn, floor, othersReady };
  }

  /**
   * Returns the members to probe this period: every edge, the worker host that responded last, new
   * members, and a few others in rotation.
   */
  #targets(members: ReadonlySet<ActorId>): Set<ActorId> {
    const isEdge = (id: ActorId): boolean => (this.#peers.get(id)?.role ?? "worker") !== "worker";
    const worker = this.#latestWorker()?.id;
    return new Set([
      ...[...members].filter((id) => isEdge(id) || id === worker),
      ...[...members].filter((id) => !this.#probed.has(id)).slice(0, NEW_PER_PERIOD),
      ...[...this.#probed].filter((id) => !isEdge(id)).slice(0, IN_TURN_PER_PERIOD),
    ]);
  }

  #send(target: ActorId, heartbeat: Heartbeat): void {
    this.#outbox.push({ kind: "send", target, heartbeat });
  }
}

/**
 * Number of probe periods per lag budget (the maximum tolerated replication lag). It is high enough
 * that packet loss alone does not exhaust the budget.
 */
const PERIODS_PER_BUDGET = 10;
/**
 * Number of periods after which a missing version triggers a sync. Broadcast has had time to
 * deliver it, and most of the budget remains for sync.
 */
const OVERDUE_PERIODS = 2;
/**
 * Maximum number of new members probed per period, since each may need a handshake. This covers 300
 * members within twice the tolerated lag.
 */
const NEW_PER_PERIOD = 16;
/**
 * Number of other members probed in rotation per period. A few suffice, because sync reports the
 * latest version of every replica.
 */
const IN_TURN_PER_PERIOD = 3;
