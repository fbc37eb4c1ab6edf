/**
 * Scenarios in which the path that serves an app silently drops packets while another path stays
 * healthy. The tests assert the outcomes, and `npm run bench -- network` reports the timings.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../support/request-fixture.ts";
import type { Host, HostName } from "./lab/host.ts";
import { type Deployment, Lab, type LabOptions } from "./lab/lab.ts";
import { type RequestOptions, type RequestResult, sendRequest } from "./lab/traffic.ts";

/** A platform in which `ams-edge1` has two paths to the app. */
interface Topology {
  readonly name: string;
  /**
   * Hosts that become unreachable. They are on the nearer path, so the edge uses them until the
   * fault.
   */
  readonly victims: readonly HostName[];
  /** Hosts of the farther path. */
  readonly survivors: readonly HostName[];
  /** Hosts that both paths share, apart from `ams-edge1`. */
  readonly shared?: readonly HostName[];
  readonly protocol?: Deployment["protocol"];
}

interface Fault {
  readonly name: string;
  readonly begin: (lab: Lab, victims: readonly Host[]) => Promise<void>;
}

export interface FailoverScenario {
  readonly name: string;
  readonly topology: Topology;
  readonly fault: Fault;
}

export interface FailoverOutcome {
  /** When the fault began, on the clock of `performance.now()`. */
  readonly faultMs: number;
  /**
   * Results of the requests that were in flight when the fault began, and of all later requests.
   */
  readonly results: readonly RequestResult[];
}

const TOPOLOGIES: readonly Topology[] = [
  { name: "HTTP/1.1 host", victims: ["ams-worker1"], survivors: ["ams-worker2"] },
  { name: "HTTP/2 host", victims: ["ams-worker1"], survivors: ["ams-worker2"], protocol: "h2c" },
  { name: "gateway", victims: ["syd-edge1"], survivors: ["syd-edge2"], shared: ["syd-worker1"] },
  {
    name: "region",
    victims: ["syd-edge1", "syd-worker1"],
    survivors: ["nrt-edge1", "nrt-worker1"],
  },
];

const SILENT: Fault = {
  name: "drops all packets",
  begin: (lab, victims) => lab.network.isolate(victims),
};
const TCP_ONLY: Fault = {
  name: "drops TCP but not gossip",
  begin: (lab, victims) => lab.network.isolate(victims, { protocol: "tcp" }),
};
const ONE_WAY: Fault = {
  name: "receives but cannot send",
  begin: (lab, victims) => lab.network.drop(victims, lab.hosts),
};

/** Scenarios for `runWithSteadyClients`. */
export const STEADY_SCENARIOS = combine([SILENT, TCP_ONLY, ONE_WAY]);
/** Scenarios for `runWithImpatientClients`. Gossip stays up, so only the requests reveal the fault. */
export const IMPATIENT_SCENARIOS = combine([TCP_ONLY]);
/** Scenarios for `runWithRequestsInFlight`. */
export const IN_FLIGHT_SCENARIOS = combine([SILENT, TCP_ONLY]);

/** Time that the machines take per request under steady traffic, so that some are always in flight. */
export const MACHINE_TIME_MS = 200;

/**
 * A running test network (lab) in which the edge has open connections to the hosts that will become
 * unreachable.
 */
export class FailoverLab implements AsyncDisposable {
  readonly lab: Lab;
  readonly edge: Host;
  readonly victims: readonly Host[];
  readonly #fault: Fault;

  private constructor(lab: Lab, { topology, fault }: FailoverScenario) {
    this.lab = lab;
    this.edge = lab.host("ams-edge1");
    this.victims = topology.victims.map((name) => lab.host(name));
    this.#fault = fault;
  }

  static async start(
    scenario: FailoverScenario,
    options: Pick<LabOptions, "hasDefaultWatchdog"> = {},
  ): Promise<FailoverLab> {
    const { victims, survivors, shared = [], protocol = "http" } = scenario.topology;
    const prepare = (lab: Lab): Promise<void> => {
      const far = survivors.map((name) => lab.host(name));
      return lab.network.delay([lab.host("ams-edge1")], far, SURVIVOR_ROUND_TRIP_MS);
    };
    const hosts = ["ams-edge1", ...shared, ...victims, ...survivors] as const;
    await using cleanup = new AsyncDisposableStack();
    const lab = cleanup.use(await Lab.start({ ...options, hosts, prepare }));
    await lab.deploy({ on: lab.workers, protocol });
    const started = new FailoverLab(lab, scenario);
    await started.#openConnections();
    cleanup.move();
    return started;
  }

  /** Sends 20 requests a second from before the fault until `OBSERVATION_MS` after it. */
  async runWithSteadyClients(): Promise<FailoverOutcome> {
    return await this.#runTraffic({}, () => sleep(OBSERVATION_MS));
  }

  /**
   * Like `runWithSteadyClients`, but clients give up before any of the edge's timeouts expires. Continues
   * until 40 requests in a row have succeeded, which `hasRecovered` reports, or for `RECOVERY_LIMIT_MS`.
   */
  async runWithImpatientClients(): Promise<FailoverOutcome & { readonly hasRecovered: boolean }> {
    let hasRecovered = false;
    const outcome = await this.#runTraffic({ timeoutMs: IMPATIENT_TIMEOUT_MS }, async (results) => {
      const limitMs = performance.now() + RECOVERY_LIMIT_MS;
      await sleep(OBSERVATION_MS);
      while (!hasRecovered && performance.now() < limitMs) {
        await sleep(100);
        hasRecovered = results.slice(-40).every(({ failure }) => failure === null);
      }
    });
    return { ...outcome, hasRecovered };
  }

  /**
   * Starts the fault while 40 requests wait for their response and no other request is sent. The edge has
   * no unacknowledged bytes then, and more requests to retry than its retry budget allows.
   */
  async runWithRequestsInFlight(method = "GET"): Promise<FailoverOutcome> {
    const worker = this.victims.find(({ isEdge }) => !isEdge) ?? this.lab.workers[0]!;
    const machine = { hangOn: worker.name };
    const received = (): number => this.lab.workers.flatMap((host) => host.receivedRequests).length;
    const expected = received() + 40;
    const requests = Array.from({ length: 40 }, () => sendRequest(this.edge, { method, machine }));
    await until("the machines have received all requests", () => received() >= expected);
    await sleep(DELAYED_ACK_MS);
    const faultMs = await this.#beginFault();
    return { faultMs, results: await Promise.all(requests) };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.lab[Symbol.asyncDispose]();
  }

  /**
   * Sends bursts until a whole burst has passed through the hosts that will become unreachable,
   * which fills the edge's connection pool.
   */
  async #openConnections(): Promise<void> {
    const victim = this.victims[0]!;
    const served = async (): Promise<number> =>
      victim.isEdge ? victim.metric("patina_http_requests_total") : victim.receivedRequests.length;
    const options = { machine: { respondAfterMs: MACHINE_TIME_MS } };
    await until(`${this.edge.name} prefers ${victim.name}`, async () => {
      const before = await served();
      await Promise.all(Array.from({ length: 20 }, () => sendRequest(this.edge, options)));
      return (await served()) - before >= 20;
    });
  }

  async #runTraffic(
    options: RequestOptions,
    observe: (results: readonly RequestResult[]) => Promise<void>,
  ): Promise<FailoverOutcome> {
    const machine = { respondAfterMs: MACHINE_TIME_MS };
    const results: RequestResult[] = [];
    const record = (result: RequestResult): void => void results.push(result);
    const traffic = this.lab.startTraffic(this.edge, { ...options, machine }, record);
    await traffic.waitForResults(20);
    const faultMs = await this.#beginFault();
    await observe(results);
    await traffic.stop();
    return { faultMs, results: results.filter(({ finishedMs }) => finishedMs >= faultMs) };
  }

  async #beginFault(): Promise<number> {
    // Read the clock before installing the packet drop rule, so that the reported times are never
    // too short.
    const faultMs = performance.now();
    await this.#fault.begin(this.lab, this.victims);
    return faultMs;
  }
}

function combine(faults: readonly Fault[]): FailoverScenario[] {
  return TOPOLOGIES.flatMap((topology) =>
    faults.map((fault) => ({ name: `${topology.name} ${fault.name}`, topology, fault })),
  );
}

const SURVIVOR_ROUND_TRIP_MS = 60;
/** Longer than gossip takes to declare a host down, so that its effect on requests is observed too. */
const OBSERVATION_MS = 12_000;
const RECOVERY_LIMIT_MS = 45_000;
/** Below the default of `proxy.connect_timeout_ms`. */
const IMPATIENT_TIMEOUT_MS = 800;
/** Longest time for which Linux delays a TCP acknowledgement. */
const DELAYED_ACK_MS = 200;
