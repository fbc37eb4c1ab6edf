/**
 * Whether an edge still has what the cluster has, and whether it withdraws if not. Worker hosts run the
 * same machine, and only answer.
 *
 * An edge's lag is the longer of two times: since a worker host last answered a heartbeat (`alone`), and
 * since it heard of a version that it still lacks (`behind`).
 *
 * ```
 *  fresh ──lag reaches the budget──► stale and ready ◄──floor.ts──► stale and withdrawn
 *    ▲                                      │                               │
 *    └──────────────────────────────────────┴──lag below half the budget────┘
 * ```
 *
 * A fresh edge cannot be stale before the rest of its budget has passed. That time is the lease which it
 * gives with each answer.
 */
import type { Machine } from "#base/machine.ts";
import type { ActorId, Staleness } from "../../types.ts";
import type { ReplicaCore } from "../replica-core.ts";
import { countFloor, SILENT_PERIODS, type Peer } from "./floor.ts";
import { HeardVersions } from "./heard-versions.ts";
import type { Heartbeat, HeartbeatAnswer } from "./heartbeat.ts";

export type FreshnessInput =
  /** From a live member only: one that is down gets no broadcasts, so it is not in contact. */
  | { readonly kind: "received"; readonly source: ActorId; readonly heartbeat: Heartbeat }
  /** Whether the edge is ready as far as everything but its lag goes. */
  | { readonly kind: "available"; readonly isAvailable: boolean }
  | { readonly kind: "leave" }
  /** `swimSilentSinceMs`: see `Isolation.silentSinceMs`. */
  | { readonly kind: "tick"; readonly swimSilentSinceMs: number | null };

export type FreshnessOutput =
  | { readonly kind: "send"; readonly target: ActorId; readonly heartbeat: Heartbeat }
  /** A version is overdue: sync is not to wait for its back-off. */
  | { readonly kind: "sync" }
  /** Each period; null = fresh. */
  | { readonly kind: "judged"; readonly lagMs: number; readonly staleness: Staleness | null };

export interface FreshnessConfig {
  readonly isEdge: boolean;
  readonly budgetMs: number;
  readonly minReadyPercent: number;
  /** How long an edge stays withdrawn on the assumption that silent edges are ready. */
  readonly aloneLimitMs: number;
}

export class Freshness implements Machine<FreshnessInput, FreshnessOutput> {
  readonly #config: FreshnessConfig;
  readonly #replica: ReplicaCore;
  readonly #periodMs: number;
  readonly #heard: HeardVersions;
  readonly #outbox: FreshnessOutput[] = [];
  /** Who has answered. Rows of `nodes` are no use here: they outlive their hosts. */
  readonly #peers = new Map<ActorId, Peer>();
  /** Members that were asked, the longest ago first. */
  readonly #asked = new Set<ActorId>();
  /** Members that have asked: they are told when this replica leaves. */
  readonly #askers = new Set<ActorId>();
  #isAvailable = false;
  #cause: Staleness["cause"] | null = null;
  #contactMs: number;
  /** End of the longest lease given. */
  #leaseEndMs = 0;
  #tickMs: number;

  constructor(config: FreshnessConfig, replica: ReplicaCore, nowMs: number) {
    this.#config = config;
    this.#replica = replica;
    this.#periodMs = config.budgetMs / PERIODS_PER_BUDGET;
    this.#heard = new HeardVersions(replica.books);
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
        for (const target of this.#askers) this.#send(target, { kind: "leaving" });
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
        return this.#answer(source, heartbeat.sentMs, nowMs);
      case "answer":
        return this.#onAnswer(source, heartbeat, nowMs);
      case "leaving":
        return void this.#peers.delete(source);
    }
  }

  #answer(target: ActorId, sentMs: number, nowMs: number): void {
    const { swim, books, brakes } = this.#replica;
    this.#askers.add(target);
    const edgeRole = this.#isAvailable ? "edge" : "unavailableEdge";
    const role = this.#config.isEdge ? edgeRole : "worker";
    const leftMs = Math.max(0, Math.floor(this.#config.budgetMs - this.#lagMs(nowMs)));
    const leaseMs = role === "edge" && this.#cause === null ? leftMs : 0;
    this.#leaseEndMs = Math.max(this.#leaseEndMs, nowMs + leaseMs);
    const head = brakes.headForSync(books.head(swim.self.id), nowMs);
    this.#send(target, { kind: "answer", sentMs, head, role, leaseMs });
  }

  #onAnswer(id: ActorId, { sentMs, head, role, leaseMs }: HeartbeatAnswer, nowMs: number): void {
    const isOutdated = sentMs <= (this.#peers.get(id)?.answeredMs ?? -1);
    if (!this.#asked.has(id) || isOutdated || sentMs > nowMs) return;
    // Counted from the request, a lease ends here no later than where it was given.
    this.#peers.set(id, { id, role, answeredMs: sentMs, leaseEndMs: sentMs + leaseMs });
    this.#heard.addHead(id, head);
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
    this.#outbox.push({ kind: "judged", lagMs: this.#lagMs(nowMs), staleness });
    for (const target of this.#targets(members)) {
      this.#asked.delete(target);
      this.#asked.add(target);
      this.#send(target, { kind: "request", sentMs: Math.floor(nowMs) });
    }
  }

  #forgetAllBut(members: ReadonlySet<ActorId>): void {
    for (const ids of [this.#asked, this.#askers]) {
      for (const id of ids) if (!members.has(id)) ids.delete(id);
    }
    // SWIM on an edge that is cut off calls everybody down: those who were lost with the contact stay.
    const silenceMs = SILENT_PERIODS * this.#periodMs;
    for (const { id, answeredMs } of this.#peers.values()) {
      const wasLostWithContact = Math.abs(answeredMs - this.#contactMs) <= silenceMs;
      if (!members.has(id) && !wasLostWithContact) this.#peers.delete(id);
    }
  }

  #noteVersions(members: ReadonlySet<ActorId>, nowMs: number): void {
    const { syncClient, quarantine, swim } = this.#replica;
    const state = syncClient.takeStateAhead();
    if (state !== null) this.#heard.addState(state, swim.self.id);
    const versions = [...quarantine.versions, ...syncClient.refusedVersions.backingOff(nowMs)];
    // What is heard of after a time alone may be as old as that time.
    this.#heard.endPeriod(this.#cause === "alone" ? this.#contactMs : nowMs, { members, versions });
    const isOverdue = nowMs - this.#heard.missingSinceMs >= OVERDUE_PERIODS * this.#periodMs;
    if (isOverdue) this.#outbox.push({ kind: "sync" });
  }

  /**
   * Edges that are cut off together still answer each other, so only worker hosts count. Anybody counts
   * where there are none, or where a member that answers no heartbeats may be one. Null = nobody is expected.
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
    return nowMs - Math.min(this.#contactMs, this.#heard.missingSinceMs);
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
      isCutOff: cause === "alone" && nowMs - this.#contactMs < budgetMs + aloneLimitMs,
    };
    const { floor, othersReady } = countFloor(view, nowMs);
    const isWithdrawn = othersReady >= floor && nowMs >= this.#leaseEndMs;
    return { cause, isWithdrawn, floor, othersReady };
  }

  /** Every edge, a worker host that is known to answer, new members, and the others in turn. */
  #targets(members: ReadonlySet<ActorId>): Set<ActorId> {
    const isEdge = (id: ActorId): boolean => (this.#peers.get(id)?.role ?? "worker") !== "worker";
    const worker = this.#latestWorker()?.id;
    return new Set([
      ...[...members].filter((id) => isEdge(id) || id === worker),
      ...[...members].filter((id) => !this.#asked.has(id)).slice(0, NEW_PER_PERIOD),
      ...[...this.#asked].filter((id) => !isEdge(id)).slice(0, IN_TURN_PER_PERIOD),
    ]);
  }

  #send(target: ActorId, heartbeat: Heartbeat): void {
    this.#outbox.push({ kind: "send", target, heartbeat });
  }
}

/** Enough that lost datagrams alone never use up the budget. */
const PERIODS_PER_BUDGET = 10;
/** Broadcast has had its chance, and sync has most of the budget left. */
const OVERDUE_PERIODS = 2;
/** Each may cost a handshake; 300 members are known after two budgets. */
const NEW_PER_PERIOD = 16;
/** Few, for sync tells the heads of all owners at once. */
const IN_TURN_PER_PERIOD = 3;
