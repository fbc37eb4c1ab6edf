/**
 * Shares hard limits (maximum concurrent requests per service) with the other edges (proxy hosts)
 * in the cluster. It discovers which members are edges, keeps a `ServiceShare` for each limit slot
 * that the proxy threads have allocated, and batches reports once per tick.
 *
 * While no service with a hard limit receives traffic, it sends no messages and sets no timer.
 */
import { backoffMs } from "#base/backoff.ts";
import type { StateMachine } from "#base/state-machine.ts";
import type { ServiceCells } from "../table/cells/service-cells.ts";
import {
  decodeLimitMessage,
  encodeLimitMessage,
  REPORTS_MAX,
  type Report,
} from "./limit-message.ts";
import { RemoteUsage } from "./remote-usage.ts";
import { ServiceShare, type ReportSink } from "./service-share.ts";

export type LimitInput =
  | { readonly kind: "tick" }
  /** A proxy thread has allocated a slot for sharing a service's limit. See `SLOTS_TAKEN`. */
  | { readonly kind: "slotTaken" }
  | { readonly kind: "received"; readonly sender: string; readonly payload: Uint8Array }
  /**
   * The edge is shutting down. It releases its shares of hard limits so that other edges need not
   * wait for the leases to expire.
   */
  | { readonly kind: "leave" };

interface LimitOutput {
  readonly target: string;
  readonly payload: Uint8Array;
}

interface LimitSharingOptions {
  readonly self: string;
  readonly cells: ServiceCells;
  /** Returns the other live cluster members, including those that are not edges. */
  readonly members: () => readonly string[];
  /**
   * Initial sequence number. It must exceed any that this edge sent before a restart, or peers
   * ignore the edge for one lease.
   */
  readonly firstSequence: number;
}

export class LimitSharing implements StateMachine<LimitInput, LimitOutput> {
  readonly #options: LimitSharingOptions;
  /** Local shares, keyed by service ID like `#remote`. */
  readonly #shares = new Map<number, ServiceShare>();
  readonly #remote = new Map<number, RemoteUsage>();
  /** Members that are known to be edges, because they have sent a message. */
  readonly #edges = new Set<string>();
  /**
   * Time of the next greeting (a message that asks whether a member is an edge), and the current
   * backoff, for each member not known to be an edge.
   */
  readonly #greetings = new Map<string, { atMs: number; count: number }>();
  /**
   * Reports queued for the next flush, by edge. An empty list still sends a message, which
   * acknowledges a greeting.
   */
  readonly #reports = new Map<string, Report[]>();
  readonly #outbox: LimitOutput[] = [];
  /** Iterator over the shares that the last tick did not reach within its budget. */
  #round: MapIterator<ServiceShare> | null = null;
  #sequence: number;
  #hasNewSlots = true;
  #tickedAtMs = -Infinity;
  /** Time from the last tick until the next. */
  #pauseMs = TICK_MS.least;
  #sweepAtMs = 0;
  #dropped = 0;

  constructor(options: LimitSharingOptions) {
    this.#options = options;
    this.#sequence = options.firstSequence;
    options.cells.limits.clearRemoteDemand();
  }

  handle(input: LimitInput, nowMs: number): void {
    this.#options.cells.limits.markUpdated(nowMs);
    switch (input.kind) {
      case "tick":
        return this.#tick(nowMs);
      case "slotTaken":
        this.#hasNewSlots = true;
        return;
      case "received":
        return this.#receive(input.sender, input.payload, nowMs);
      case "leave":
        for (const share of this.#shares.values()) this.#release(share);
        return this.#flush();
    }
  }

  drain(): LimitOutput[] {
    return this.#outbox.splice(0);
  }

  deadlineMs(): number {
    const isSharing = this.#shares.size > 0 && this.#edges.size > 0;
    const hasWork = isSharing || this.#hasNewSlots || this.#reports.size > 0;
    if (hasWork) return this.#tickedAtMs + this.#pauseMs;
    return this.#remote.size > 0 ? this.#sweepAtMs : Infinity;
  }

  /**
   * Statistics for metrics. `dropped` counts malformed messages and reports beyond `SERVICES_MAX`.
   */
  get stats(): { services: number; remoteServices: number; edges: number; dropped: number } {
    const services = this.#shares.size;
    const remoteServices = this.#remote.size - services;
    return { services, remoteServices, edges: this.#edges.size, dropped: this.#dropped };
  }

  #receive(edge: string, payload: Uint8Array, nowMs: number): void {
    const decoded = decodeLimitMessage(payload);
    if (!decoded.ok) {
      this.#dropped += 1;
      return;
    }
    const { isGreeting, sequence, reports } = decoded.value;
    if ((isGreeting || !this.#edges.has(edge)) && !this.#reports.has(edge)) {
      this.#edges.add(edge);
      this.#greetings.delete(edge);
      this.#reports.set(edge, []);
      for (const share of this.#shares.values()) share.onReport(edge, true);
    }
    for (const report of reports) {
      if (this.#remote.size >= SERVICES_MAX && !this.#remote.has(report.service)) {
        this.#dropped += 1;
        continue;
      }
      this.#remoteOf(report.service).applyReport(report, { edge, sequence }, nowMs);
      const share = this.#shares.get(report.service);
      share?.onReport(edge, report.wantsAck);
      // The sender does not know that this edge stopped using the service or restarted.
      if (share === undefined && report.wantsAck) this.#queue(edge, leaving(report.service));
    }
  }

  #tick(nowMs: number): void {
    this.#tickedAtMs = nowMs;
    // Flush queued reports first, so that they do not share a sequence number with a newer report
    // on the same service.
    this.#flush();
    if (this.#hasNewSlots) this.#adoptSlots(nowMs);
    if (nowMs >= this.#sweepAtMs) this.#sweep(nowMs);
    const sink: ReportSink = {
      sequence: this.#sequence,
      edges: this.#edges,
      report: (edge, { service, usage, remote }, wantsAck) =>
        this.#queue(edge, { service, usage, ack: remote.edges.get(edge)?.sequence ?? 0, wantsAck }),
    };
    this.#tickShares(sink, nowMs);
    const pauseMs = this.#reports.size * PAUSE_PER_EDGE_MS;
    this.#pauseMs = Math.min(Math.max(pauseMs, TICK_MS.least), TICK_MS.most);
    this.#flush();
  }

  /**
   * Updates as many limit shares as `WORK_PER_MS` allows, continuing from where the last tick
   * stopped.
   */
  #tickShares(sink: ReportSink, nowMs: number): void {
    const { limits } = this.#options.cells;
    let budget = WORK_PER_MS * this.#pauseMs;
    while (budget > 0) {
      this.#round ??= this.#shares.values();
      const share = this.#round.next().value;
      if (share === undefined) {
        this.#round = null;
        return;
      }
      if (limits.idAt(share.slot) !== share.service) {
        this.#hasNewSlots = true;
        continue;
      }
      const outcome = share.tick(sink, nowMs);
      if (outcome === "idle") this.#release(share);
      if (outcome !== "unchanged") budget -= this.#edges.size + 1;
    }
  }

  #adoptSlots(nowMs: number): void {
    const { self, cells } = this.#options;
    const { limits } = cells;
    this.#hasNewSlots = false;
    if (this.#shares.size === 0) this.#sweepAtMs = nowMs;
    const adopted = new Set<number>();
    for (const share of this.#shares.values()) {
      if (limits.idAt(share.slot) === share.service) adopted.add(share.slot);
      else this.#withdraw(share);
    }
    for (const slot of limits.slotsInUse()) {
      if (adopted.has(slot)) continue;
      const service = limits.idAt(slot);
      // A service that was deleted and republished has a new slot, so release its old one.
      const previous = this.#shares.get(service);
      if (previous !== undefined) limits.release(previous.slot);
      const remote = this.#remoteOf(service);
      this.#shares.set(service, new ServiceShare({ self, slot, cells, remote }, nowMs));
    }
  }

  #sweep(nowMs: number): void {
    this.#sweepAtMs = nowMs + SWEEP_MS;
    for (const [service, remote] of this.#remote) {
      remote.expire(nowMs);
      if (remote.edges.size === 0 && !this.#shares.has(service)) this.#remote.delete(service);
    }
    const members = new Set(this.#options.members());
    for (const known of [this.#edges, this.#greetings]) {
      for (const member of known.keys()) if (!members.has(member)) known.delete(member);
    }
    if (this.#shares.size === 0) return;
    for (const member of members.difference(this.#edges)) this.#greet(member, nowMs);
  }

  #greet(target: string, nowMs: number): void {
    const { atMs, count } = this.#greetings.get(target) ?? { atMs: nowMs, count: 0 };
    if (nowMs < atMs) return;
    const pauseMs = backoffMs(count, { firstMs: SWEEP_MS, maxMs: GREETING_PAUSE_MAX_MS });
    this.#greetings.set(target, { atMs: nowMs + pauseMs, count: count + 1 });
    const payload = encodeLimitMessage({ isGreeting: true, sequence: this.#sequence, reports: [] });
    this.#outbox.push({ target, payload });
  }

  #release(share: ServiceShare): void {
    this.#options.cells.limits.release(share.slot);
    this.#withdraw(share);
  }

  #withdraw({ service }: ServiceShare): void {
    this.#shares.delete(service);
    for (const edge of this.#edges) this.#queue(edge, leaving(service));
  }

  #remoteOf(service: number): RemoteUsage {
    const remote =
      this.#remote.get(service) ?? new RemoteUsage(service, this.#options.cells.limits);
    this.#remote.set(service, remote);
    return remote;
  }

  #queue(edge: string, report: Report): void {
    const reports = this.#reports.get(edge);
    if (reports === undefined) this.#reports.set(edge, [report]);
    else reports.push(report);
  }

  #flush(): void {
    const sequence = this.#sequence++;
    for (const [target, queued] of this.#reports) {
      do {
        const reports = queued.splice(0, REPORTS_MAX);
        const payload = encodeLimitMessage({ isGreeting: false, sequence, reports });
        this.#outbox.push({ target, payload });
      } while (queued.length > 0);
    }
    this.#reports.clear();
  }
}

function leaving(service: number): Report {
  return { service, usage: null, ack: 0, wantsAck: false };
}

/**
 * Tick interval. Each step of moving a share of a limit between edges waits for one tick, and the
 * reports of a tick are batched into datagrams.
 */
const TICK_MS = { least: 20, most: 100 };
/**
 * Pause after a tick for each edge to which it sent reports. A change of one edge's demand makes all
 * edges that use the service report to each other, and such changes become more frequent with more
 * edges. The pause limits that to 1,000 recipients per second among up to 100 edges.
 */
const PAUSE_PER_EDGE_MS = 1;
/**
 * Maximum work of a tick per millisecond since the previous one, as updated services times edges. It
 * takes about a tenth of the time, which leaves the thread enough for replication.
 */
const WORK_PER_MS = 100;
const SWEEP_MS = 1_000;
/**
 * Maximum backoff between greetings, which ask a cluster member whether it is an edge. Worker hosts
 * never respond, and a member that becomes an edge sends its own greeting once it has traffic.
 */
const GREETING_PAUSE_MAX_MS = 60_000;
/**
 * Maximum number of tracked services. It is enough for eight edges that use all of their slots for
 * different services.
 */
const SERVICES_MAX = 32_768;
