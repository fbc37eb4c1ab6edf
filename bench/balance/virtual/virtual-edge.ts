/** Connects the production routing table and router, with their default settings, to a virtual run. */
import assert from "node:assert";
import { createLogger } from "#base/logger.ts";
import type { Prng } from "#base/prng.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { proxySection } from "#proxy/config/config.ts";
import { routerHealthOf } from "#proxy/data-plane/health-reports.ts";
import { PROXY_METRICS } from "#proxy/data-plane/metrics.ts";
import { evidenceOf } from "#proxy/exchange/attempts/attempt-evidence.ts";
import { TableRouter } from "#proxy/upstream/table-router.ts";
import { createAttemptFacts, setResponseKind } from "#routing/pick/attempt-facts.ts";
import { NO_STEERING } from "#routing/pick/steering.ts";
import { globalNodeOf, tableRowsOf } from "#routing/regions/global-rows.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { hostnameRow, machineRows, rowOf, rowsEvent } from "#routing/rows-fixture.ts";
import { endpointOf } from "#routing/table/cells/endpoint-cells.ts";
import { allocateSharedTable, attachReader, planOfReader } from "#routing/table/shared-table.ts";
import type { Arrival } from "../arrivals.ts";
import type { Clock } from "../machine-model.ts";
import type { MachineSpec } from "../scenario.ts";
import type { Attempt, Balancer, BalancerFactory, Platform } from "./virtual-run.ts";

interface EdgeOptions {
  /** The `[proxy]` section of the config. */
  readonly config?: object;
  readonly mayOverflow?: boolean;
}

export function patina(options: EdgeOptions = {}): BalancerFactory {
  return (platform, clock, random) => new VirtualEdge(platform, clock, random, options);
}

export class VirtualEdge implements Balancer {
  readonly #table: RoutingTable;
  /** One router for each of two threads. */
  readonly #routers: readonly TableRouter[];
  /** The remote region's edge, with a cluster per region. */
  readonly #gateway: VirtualEdge | null;
  readonly #clock: Clock;
  readonly #random: Prng;
  readonly #mayOverflow: boolean;

  constructor(platform: Platform, clock: Clock, random: Prng, options: EdgeOptions) {
    const size = { bytesMax: 2 ** 23, servicesMax: 4_096, hostsMax: 16, readers: 3 };
    const shared = allocateSharedTable({ ...size, salt: [random.below(2 ** 30), 1] });
    const config = options.config ? proxySection.parse(options.config) : DEFAULT_CONFIG;
    const health = routerHealthOf(config, OUTPUTS);
    this.#table = new RoutingTable({ standpoint: { region: "local" }, shared });
    this.#table.apply(rowsEvent([hostnameRow()]));
    this.#routers = [1, 2].map((thread) => {
      const table = attachReader(planOfReader(shared, thread));
      return new TableRouter({
        table,
        health,
        nowMs: () => clock.nowMs,
        onHostMoved: () => undefined,
      });
    });
    this.#gateway = platform.hasClusterPerRegion
      ? new VirtualEdge({ hasClusterPerRegion: false }, clock, random, options)
      : null;
    this.#clock = clock;
    this.#random = random;
    this.#mayOverflow = options.mayOverflow ?? true;
  }

  add(machine: MachineSpec): void {
    const { name, region, rttMs } = machine;
    if (this.#gateway !== null && region === "remote") {
      this.#gateway.add(machine);
      this.#table.apply(rowsEvent(GLOBAL_ROWS.flatMap((row) => tableRowsOf(row, "local"))), 1);
      this.#table.sampleRtt({ nodeId: globalNodeOf("gateway") }, rttMs);
      return;
    }
    const node = `host-${rttMs}`;
    this.#table.apply(rowsEvent(machineRows(name, { node, region })));
    this.#table.sampleRtt({ nodeId: node }, rttMs);
  }

  /** Returns whether `patina explain` would report a machine as slow, failing or ejected. */
  hasAvoidedMachine(): boolean {
    const { candidates } = this.#table.explain(HOST, this.#clock.nowMs);
    return candidates.some(({ avoidedFor }) => avoidedFor !== "");
  }

  send(arrival: Arrival | null): Attempt {
    const router = this.#random.pick(this.#routers)!;
    const { method, name } = arrival?.endpoint ?? { method: "GET", name: "socket" };
    const target = `/${name}`;
    const pick = router.pick({
      host: HOST,
      route: HOST,
      method,
      target,
      attempt: 0,
      excluded: [],
      isLocal: false,
      steering: NO_STEERING,
      isTunnel: arrival === null,
      mayOverflow: this.#mayOverflow && arrival !== null,
    });
    assert(pick.kind === "upstream" && router.started(pick.upstream), "no machine was picked");
    const { upstream } = pick;
    const forwarded = upstream.isGateway ? this.#gateway?.send(arrival) : undefined;
    const facts = createAttemptFacts();
    facts.host = HOST;
    facts.endpoint = endpointOf(Buffer.from(`${method} ${target} HTTP/1.1`), method.length);
    router.recordStart(upstream, facts);
    let sentMs = this.#clock.nowMs;
    let awaitsBody = false;
    return {
      machine: forwarded?.machine ?? upstream.machineId,
      sent: () => {
        forwarded?.sent?.();
        sentMs = this.#clock.nowMs;
      },
      open: (hasBodyBytes = true) => {
        forwarded?.open(hasBodyBytes);
        awaitsBody = !hasBodyBytes;
        facts.open = arrival === null ? "tunnel" : "stream";
        facts.evidence = "success";
        facts.latencyMs = arrival === null || awaitsBody ? -1 : this.#clock.nowMs - sentMs;
        router.recordOpen(upstream, facts);
      },
      body: () => {
        forwarded?.body?.();
        facts.latencyMs = awaitsBody ? this.#clock.nowMs - sentMs : -1;
        awaitsBody = false;
        router.recordBody(facts);
      },
      end: (status) => {
        forwarded?.end(status);
        if (typeof status === "number") setResponseKind(facts, status);
        if (typeof status === "number") facts.evidence = evidenceOf(status);
        else if (status === "grpc-unavailable") facts.evidence = "unavailable";
        else facts.evidence = facts.open === "" ? "abandoned" : "success";
        facts.latencyMs = this.#clock.nowMs - sentMs;
        router.recordEnd(upstream, facts);
        router.finished(upstream, "answered");
      },
    };
  }
}

const HOST = "a.test";
const DEFAULT_CONFIG = proxySection.parse({});
const OUTPUTS = {
  metrics: MetricSlots.allocate(PROXY_METRICS, 1).writer(0),
  log: createLogger({ level: "error", nowMs: () => 0, write: () => undefined }),
};
const GLOBAL_ROWS = [
  rowOf("patina_regions", ["remote"], { state: "in" }),
  rowOf("patina_gateways", ["gateway"], {
    region: "remote",
    address: "192.0.2.1:1",
    state: "ready",
  }),
  rowOf("patina_region_apps", ["a", "remote"], { room: 2 }),
];
