/**
 * Simulates edges that run the production roster and order schedule in virtual time, with a model
 * of replication (last writer wins), of failure detection, of DNS and of the CAs.
 */
import { createPrng, type Prng } from "#base/prng.ts";
import { EventQueue } from "#replica/sim/event-queue.ts";
import { EdgeRoster } from "./core/edge-roster.ts";
import { OrderSchedule } from "./core/order-schedule.ts";
import type {
  DnsFinding,
  DnsRecords,
  DnsTask,
  HostnameFacts,
  OrderFailure,
  OrderResult,
  OrderTask,
  RenewalInfo,
  Task,
} from "./core/types.ts";

/** Milliseconds in a minute, an hour and a day. */
export const MINUTE = 60_000;
export const HOUR = 3_600_000;
export const DAY = 86_400_000;

type Field = Exclude<keyof HostnameFacts, "hostname" | "app">;
type SimOrder = OrderTask & { readonly edge: string; readonly atMs: number };

interface Write {
  readonly hostname: string;
  readonly field: Field;
  readonly value: unknown;
  /** Position in the order of all writes. The highest one wins. */
  readonly sequence: number;
}

interface SimEdge {
  readonly id: string;
  readonly rows: Map<string, Write>;
  /** Null while the edge is down, or if it does not run ACME. */
  process: { schedule: OrderSchedule; roster: EdgeRoster; present: string; fromMs: number } | null;
  /** Edges can reach each other if their sides are equal. */
  side: number;
  isUp: boolean;
  members: string[];
}

export class Fleet {
  readonly edges: SimEdge[];
  readonly prng: Prng;
  readonly orders: SimOrder[] = [];
  /** The replicated writes that edges have made. */
  readonly writes: Write[] = [];
  respond: (order: SimOrder) => OrderResult = () => ({ kind: "issued" });
  durationMs: (order: SimOrder) => number = () => 5_000;
  pointsHere: (hostname: string) => boolean = () => true;
  findingsOf: (hostname: string) => DnsFinding[] | null = () => null;
  recordsOf: (task: DnsTask) => DnsRecords | null = () => null;
  dnsMs: (hostname: string) => number = () => 50;
  renewalInfo: () => RenewalInfo | null = () => null;
  appOf: (hostname: string) => string = (hostname) => hostname;
  /** False simulates keepers of a version that does not respond to budget requests. */
  grantsOrders = true;
  lifetimeMs = 90 * DAY;
  /** The error of the edges' wall clocks. The CA's clock is right. */
  clockErrorMs = 0;
  /** Time between polls. Long simulations raise it. */
  tickMs = 1_000;
  readonly #queue = new EventQueue();
  readonly #hostnames = new Set<string>();
  readonly #caCount: number;
  #sequence = 0;

  constructor({ seed = 1, edges = 5, caCount = 1 } = {}) {
    this.prng = createPrng(seed);
    this.#caCount = caCount;
    this.edges = Array.from({ length: edges }, (_, at) => {
      return {
        id: `edge-${seed}-${at}`,
        rows: new Map(),
        process: null,
        side: 0,
        isUp: true,
        members: [],
      };
    });
    for (const edge of this.edges) this.start(edge);
    this.#tick();
    this.run(10_000);
  }

  get nowMs(): number {
    return this.#queue.nowMs;
  }

  get wallMs(): number {
    return this.nowMs + this.clockErrorMs;
  }

  run(forMs: number): void {
    this.#queue.runUntil(this.nowMs + forMs);
  }

  edge(id: string | undefined): SimEdge {
    const edge = this.edges.find((one) => one.id === id);
    if (edge === undefined) throw new Error(`there is no edge ${id}`);
    return edge;
  }

  /** Starts or restarts an edge, which keeps its database and loses its memory. */
  start(edge: SimEdge): void {
    const options = {
      caCount: this.#caCount,
      retryMs: MINUTE,
      takeoverMs: 20_000,
      ordersMax: 16,
      appOrdersMax: 100,
      prng: this.prng,
    };
    const schedule = new OrderSchedule({ self: edge.id, ...options });
    edge.process = { schedule, roster: new EdgeRoster(), present: "?", fromMs: this.nowMs + 2_000 };
    edge.isUp = true;
    this.#topologyChanged();
    this.#detectMembers(edge);
    this.#sync();
  }

  kill(edge: SimEdge): void {
    edge.process = null;
    edge.isUp = false;
    this.#topologyChanged();
  }

  /** Separates these edges from the others. An empty list heals the partition. */
  partition(edges: readonly SimEdge[]): void {
    for (const edge of this.edges) edge.side = edges.includes(edge) ? 1 : 0;
    this.#topologyChanged();
  }

  /** Writes a value as the platform's control plane does. */
  set<Name extends Field>(hostname: string, field: Name, value: HostnameFacts[Name]): void {
    this.#hostnames.add(hostname);
    const write = { hostname, field, value, sequence: (this.#sequence += 1) };
    for (const edge of this.edges)
      this.#queue.after(this.prng.below(300), () => this.#merge(edge, write));
  }

  factsOf(hostname: string, edge = this.edges.find(({ isUp }) => isUp) as SimEdge): HostnameFacts {
    const read = (field: Field) => edge.rows.get(`${field} ${hostname}`)?.value ?? null;
    return {
      hostname,
      app: this.appOf(hostname),
      isManaged: read("isManaged") === true,
      certificate: read("certificate"),
      status: read("status"),
      renewalRequestedAtMs: read("renewalRequestedAtMs"),
    } as HostnameFacts;
  }

  #tick(): void {
    for (const edge of this.edges) {
      const { process } = edge;
      if (process === null) continue;
      for (const other of process.roster
        .poll(edge.members, this.nowMs)
        .map((id) => this.edge(id))) {
        if (!reaches(edge, other) || other.process === null) continue;
        other.process.roster.received(edge.id, this.nowMs);
        process.roster.received(other.id, this.nowMs);
      }
      if (this.nowMs < process.fromMs) continue;
      const present = process.roster.present().toSorted();
      if (present.join() !== process.present) {
        process.present = present.join();
        process.schedule.setEdges(present);
        for (const hostname of this.#hostnames)
          process.schedule.update(this.factsOf(hostname, edge), this.nowMs, this.wallMs);
      }
      for (const task of process.schedule.poll(this.nowMs, this.wallMs))
        this.#run(edge, process.schedule, task);
    }
    this.#queue.after(this.tickMs, () => this.#tick());
  }

  #run(edge: SimEdge, schedule: OrderSchedule, task: Task): void {
    const { hostname } = task;
    const after = (delayMs: number, finish: () => void): void =>
      this.#queue.after(delayMs, () => edge.process?.schedule === schedule && finish());
    switch (task.kind) {
      case "ask-edges": {
        const others = task.edges
          .map((id) => this.edge(id))
          .filter((other) => reaches(edge, other));
        const isHandled = others.some(({ process }) =>
          process?.schedule.isHandling(hostname, this.nowMs),
        );
        return after(100, () => schedule.edgesAnswered(hostname, isHandled, this.nowMs));
      }
      case "request-budget": {
        const keeper = this.edge(task.keeper);
        const process = this.grantsOrders && reaches(edge, keeper) ? keeper.process : null;
        // Datagrams are resent, so the keeper can receive a request twice.
        const id = String((this.#sequence += 1));
        const [, waitMs = null] = [1, 2].map(() =>
          process?.schedule.grantOrder(task.app, id, this.nowMs),
        );
        return after(waitMs === null ? 2_000 : 100, () =>
          schedule.budgetAnswered(task.app, waitMs, this.nowMs),
        );
      }
      case "check-dns": {
        const findings = this.findingsOf(hostname);
        const problem =
          this.pointsHere(hostname) && findings === null
            ? null
            : {
                cause: "elsewhere",
                reason: `seen at ${this.nowMs}`,
                ...(findings && { findings }),
              };
        const records = task.purpose === "check" ? null : this.recordsOf(task);
        return after(this.dnsMs(hostname), () =>
          schedule.dnsChecked(hostname, problem, this.nowMs, records),
        );
      }
      case "order": {
        const order = { ...task, edge: edge.id, atMs: this.nowMs };
        this.orders.push(order);
        return after(this.durationMs(order), () => {
          const result = this.respond(order);
          const certificate = {
            at: this.wallMs,
            notBeforeMs: this.nowMs,
            notAfterMs: this.nowMs + this.lifetimeMs,
          };
          if (result.kind === "issued") this.#write(edge, hostname, "certificate", certificate);
          schedule.orderFinished(hostname, task.ca, result, this.nowMs);
        });
      }
      case "fetch-renewal-info":
        return after(100, () =>
          schedule.renewalInfoFetched(hostname, this.renewalInfo(), this.nowMs),
        );
      case "set-status":
        return this.#write(
          edge,
          hostname,
          "status",
          task.status && { ...task.status, at: this.wallMs },
        );
      case "remove-certificate":
        return this.#write(edge, hostname, "certificate", null);
    }
  }

  #write(writer: SimEdge, hostname: string, field: Field, value: unknown): void {
    const write = { hostname, field, value, sequence: (this.#sequence += 1) };
    this.writes.push(write);
    for (const edge of this.edges) {
      if (edge === writer) this.#queue.after(0, () => this.#merge(edge, write));
      else if (reaches(writer, edge))
        this.#queue.after(this.prng.below(300), () => this.#merge(edge, write));
    }
  }

  #merge(edge: SimEdge, write: Write): void {
    const key = `${write.field} ${write.hostname}`;
    if (write.sequence <= (edge.rows.get(key)?.sequence ?? 0)) return;
    edge.rows.set(key, write);
    const { process } = edge;
    if (process !== null && process.present !== "?")
      process.schedule.update(this.factsOf(write.hostname, edge), this.nowMs, this.wallMs);
  }

  /** Each edge notices a change of the members at a different time. */
  #topologyChanged(): void {
    for (const edge of this.edges)
      this.#queue.after(1_000 + this.prng.below(5_000), () => this.#detectMembers(edge));
    this.#queue.after(2_000, () => this.#sync());
  }

  #detectMembers(edge: SimEdge): void {
    edge.members = this.edges
      .filter((other) => other !== edge && reaches(edge, other))
      .map(({ id }) => id);
  }

  #sync(): void {
    for (const edge of this.edges) {
      for (const other of this.edges.filter((one) => reaches(edge, one))) {
        for (const write of other.rows.values()) this.#merge(edge, write);
      }
    }
  }
}

/** Returns a failure whose reason differs for each order, as a real CA's often does. */
export function failure(order: SimOrder, fields: Partial<OrderFailure> = {}): OrderFailure {
  const reason = `failed at ${order.atMs}`;
  return {
    kind: "failed",
    scope: "hostname",
    cause: "unauthorized",
    reason,
    isRateLimit: false,
    isOutage: false,
    order: "spent",
    retryAfterMs: 0,
    ...fields,
  };
}

function reaches(one: SimEdge, other: SimEdge): boolean {
  return one.isUp && other.isUp && one.side === other.side;
}
