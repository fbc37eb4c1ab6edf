/**
 * The demo's guided tour. Each step shows one feature while every edge receives steady traffic, and
 * verifies the result by counting responses.
 */
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import { cacheAndPurge } from "./cached-app.ts";
import { releaseCanary } from "./canary.ts";
import { POISON, STALL_PATH } from "./host-config.ts";
import { FIRST_HOSTS, MACHINES } from "./inventory.ts";
import { Traffic, type MachineResponse, type TrafficCounts } from "./load.ts";
import { overflowStep } from "./overflow.ts";
import { eventually, type Platform } from "./platform.ts";
import { rebuiltEdgeStep } from "./rebuilt-edge.ts";
import { restrictedHostStep } from "./restricted-host.ts";
import { wakeAndSleep } from "./sleeping-app.ts";
import { queryWithSqlite } from "./sqlite-query.ts";
import { blockLoop, waitForStallReport } from "./stall.ts";
import { survivingDownloadStep } from "./surviving-download.ts";
import { STORM_APP, WriteStorm } from "./write-storm.ts";
import { addCustomerDomain } from "./customer-domain.ts";

export interface Step {
  readonly title: string;
  /** Describes what the step does to the platform. */
  readonly happens: string;
  /** Describes the result that the user can expect to see. */
  readonly watch: string;
}

/** Receives the tour's progress. */
export interface TourListener {
  /** Reports an activity that takes place before the first step. */
  phase(text: string): void;
  /** Reports that one of the initial hosts is ready. */
  hostReady(name: string): void;
  begins(step: Step): void;
  ended(result: StepResult): void;
}

export interface StepResult {
  readonly title: string;
  /** Human-readable measurements. */
  readonly facts: readonly string[];
  /** Reasons why the step failed. Empty if it passed. */
  readonly faults: readonly string[];
}

/** Number of steps in the tour, not counting the final check in `account`. */
export const STEPS = 16;
/** Name of the edge that joins during the tour. */
const LATE_POP = "syd-pop";
/** Requests per second sent to each edge throughout the tour. */
export const RATE_PER_SECOND = 200;

const LATE_MACHINE = "hello-iad";
/** The edge whose event loop is blocked. Its region later suffers the write storm as well. */
const STALLED_POP = "nrt-pop";
const MELTING_WORKER = "nrt-worker";
/** The machines that each edge is expected to use before `LATE_MACHINE` is published. */
const FIRST_MACHINES: Readonly<Record<string, readonly string[]>> = {
  "ams-pop": ["hello-ams"],
  "iad-pop": ["hello-ams"],
  "nrt-pop": ["hello-nrt"],
};

/**
 * Starts the hosts and runs the tour's steps. The caller is responsible for stopping the platform.
 */
export class Tour {
  readonly trafficByPop = new Map<string, Traffic>();
  readonly results: StepResult[] = [];
  readonly #platform: Platform;
  readonly #listener: TourListener;
  /** Number of 500 responses from the machine that was made to fail, by edge. */
  readonly #expectedFailuresByPop = new Map<string, number>();
  #isStopped = false;

  constructor(platform: Platform, listener: TourListener) {
    this.#platform = platform;
    this.#listener = listener;
  }

  /** Starts three regions, publishes the app in two of them, and starts traffic to each edge. */
  async start(): Promise<void> {
    await Promise.all(
      FIRST_HOSTS.map(async ({ name }) => {
        await this.#platform.startHost(name);
        this.#listener.hostReady(name);
      }),
    );
    this.#listener.phase("Publishing the app hello in Amsterdam and Tokyo");
    for (const { id, workerName } of MACHINES.filter((one) => one.id.startsWith("hello-"))) {
      await this.#platform.publishApp(workerName);
      if (id === LATE_MACHINE) continue;
      await this.#platform.startMachine(id);
      await this.#platform.publishMachine(id, "started");
    }
    const pops = Object.keys(FIRST_MACHINES);
    // Wait for the machines to replicate to the edges. After that, no request may fail.
    await Promise.all(pops.map((pop) => this.#platform.waitRouted(pop)));
    for (const pop of pops) this.#startTraffic(pop);
  }

  /** Runs all steps in order, continuing after a failed step. */
  async run(): Promise<void> {
    const steps: readonly (Step & { readonly run: () => Promise<Omit<StepResult, "title">> })[] = [
      {
        title: "each edge uses a local machine, or forwards to a region that has one",
        happens:
          "The app hello runs in Amsterdam and Tokyo. The edge in Ashburn, iad-pop, has no" +
          " local machine. It knows which regions run the app, and forwards requests to an" +
          " edge there.",
        watch: "ams-pop and nrt-pop use local machines, and iad-pop uses one in Amsterdam.",
        run: () => this.#initialRouting(),
      },
      {
        title: "traffic moves to a new machine in the edge's own region",
        happens:
          "The machine hello-iad starts in Ashburn, so iad-pop does not need to forward to" +
          " Amsterdam.",
        watch: "iad-pop switches to hello-iad, and its latency drops.",
        run: () => this.#published(),
      },
      {
        title: "when a region's only machine dies, traffic fails over to another region",
        happens:
          "hello-ams, which serves ams-pop, is killed with SIGKILL under load and then restarted.",
        watch: "ams-pop fails over to the nearest other region and back, and no request fails.",
        run: () => this.#machineKilled(),
      },
      {
        title: "a machine that returns errors is ejected",
        happens: "hello-iad keeps accepting connections, but responds to every request with 500.",
        watch:
          "a few requests to iad-pop fail, then it ejects the machine and uses another region.",
        run: () => this.#machineFails(),
      },
      overflowStep(this.#platform),
      {
        title: "a request starts a stopped machine, which stops again when idle",
        happens:
          "The app nap has one machine, in Amsterdam, and it is stopped. iad-pop in Ashburn" +
          " receives a request for it.",
        watch:
          "the request waits while ams-worker starts the machine, which stops after 2 idle seconds.",
        run: () => wakeAndSleep(this.#platform, "iad-pop"),
      },
      {
        title: "a canary receives a tenth of the requests, and is then promoted",
        happens:
          "The app shop runs version v1 and version v2 in Amsterdam. A split gives v2 10% of the" +
          " requests, and then 100%.",
        watch: "about 50 of 500 requests to ams-pop reach shop-v2, and then all of them.",
        run: () => releaseCanary(this.#platform, "ams-pop"),
      },
      {
        title: "a stalled edge is replaced automatically",
        happens:
          "A request sends nrt-pop's main thread into an infinite loop. A standby process" +
          " takes over the traffic while the watchdog confirms the stall and kills the" +
          " stuck process.",
        watch:
          "requests that the stuck process had accepted are lost, but no connection is refused.",
        run: () => this.#stalled(),
      },
      {
        title: "a new region joins with an empty database",
        happens:
          "syd-pop starts in Sydney with no machines and no data. It learns from the other" +
          " edges which regions run each app.",
        watch: "syd-pop forwards requests to the nearest region that runs the app.",
        run: () => this.#latePop(),
      },
      {
        title: "a customer's domain gets a certificate on every edge",
        happens:
          'ams-worker publishes shop.customer.demo with tls "auto". One edge orders a certificate' +
          " from a small ACME CA in the demo, which sends its challenge to iad-pop.",
        watch: "the edges in all four regions serve the domain over HTTPS.",
        run: () => addCustomerDomain(this.#platform, "ams-worker", "iad-pop"),
      },
      {
        title: "edges cache a page from another region, and a purge reaches all of them",
        happens:
          "The app news runs only in Amsterdam, and has the cache turned on. Tokyo and Sydney" +
          " request its front page, and then ams-worker purges it.",
        watch: "a hit needs no round trip to Amsterdam, and every edge confirms the purge.",
        run: () => cacheAndPurge(this.#platform, ["nrt-pop", LATE_POP]),
      },
      restrictedHostStep(this.#platform),
      survivingDownloadStep(this.#platform),
      rebuiltEdgeStep(this.#platform),
      {
        title: "a failure in one region's cluster does not spread to the others",
        happens:
          "In Tokyo, a program floods the cluster with writes. Then it writes a row that" +
          " sends the routing table builder into an infinite loop.",
        watch: "no request fails, and none of these rows reaches another region.",
        run: () => this.#meltdown(),
      },
      {
        title: "sqlite3 can read a running replica's database",
        happens: "Every host stores its region's complete state in an ordinary SQLite file.",
        watch: "sqlite3 lists the machines in Amsterdam.",
        run: async () => queryWithSqlite(this.#platform),
      },
    ];
    for (const { run, ...step } of steps) {
      if (this.#isStopped) return;
      this.#listener.begins(step);
      const result = await runStep(run);
      // An interrupted step fails only because the hosts are stopping.
      if (!this.#isStopped) this.#conclude(step.title, result);
    }
  }

  /** Ends the tour, stops the traffic and waits for in-flight requests. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await Promise.all([...this.trafficByPop.values()].map((traffic) => traffic.stop()));
  }

  /**
   * Runs the final check, after `stop`. It accounts for every request, including any that failed
   * after its step was evaluated.
   */
  account(): void {
    const title = "every request sent during the tour is accounted for";
    const happens = "The traffic has stopped and all requests have finished.";
    this.#listener.begins({
      title,
      happens,
      watch: "the only failures are those caused on purpose in steps 4 and 8.",
    });
    const facts: string[] = [];
    const faults: string[] = [];
    for (const [pop, { total }] of this.#pops()) {
      const failures = total.failed + total.refused;
      facts.push(`${pop}: ${total.sent} sent, ${total.answered} succeeded, ${failures} failed`);
      // Killing the stalled process may reset connections, but must not cause refusals or error
      // responses.
      const isExcused = pop === STALLED_POP && total.refused + errorResponses(total).length === 0;
      const isExpected = failures === this.#expectedFailuresByPop.get(pop);
      if (!isExcused && !isExpected) faults.push(...failuresOf(pop, total));
      if (total.sent !== total.answered + failures)
        faults.push(`${pop}: some requests never finished`);
    }
    this.#conclude(title, { facts, faults });
  }

  #conclude(title: string, outcome: Omit<StepResult, "title">): void {
    const result = { title, ...outcome };
    this.results.push(result);
    this.#listener.ended(result);
  }

  /**
   * Waits until each edge has returned one second's worth of responses and all earlier requests
   * have finished. Returns a fault for each edge that stopped responding.
   */
  async #waitForAllEdges(): Promise<string[]> {
    const all = this.#pops().map(([, traffic]) => waitForResponses(traffic, RATE_PER_SECOND));
    const silent = (await Promise.all(all)).flat();
    await this.#settle();
    return silent;
  }

  /** Waits for all in-flight requests, so that the window's counts are complete. */
  async #settle(): Promise<void> {
    await Promise.all(this.#pops().map(([, traffic]) => traffic.settle()));
  }

  /**
   * Runs the first step, retrying until each edge uses the expected machine. Round-trip times start
   * as estimates, and the first measurements can be too high while six hosts are starting, so early
   * requests may go to another region.
   */
  async #initialRouting(): Promise<Omit<StepResult, "title">> {
    const untilMs = performance.now() + STEP_LIMIT_MS;
    const failures: string[] = [];
    for (;;) {
      await Promise.all(
        this.#pops().map(([pop, traffic]) => this.#settlesOn(traffic, FIRST_MACHINES[pop] ?? [])),
      );
      this.#startWindows();
      failures.push(...(await this.#waitForAllEdges()));
      const facts: string[] = [];
      const astray: string[] = [];
      for (const [pop, traffic] of this.#pops()) {
        const counts = traffic.window;
        const machines = machinesOf(counts);
        facts.push(`${pop} -> ${machines}, median ${traffic.medianMs().toFixed(0)} ms`);
        const others = [...counts.responsesByMachine.keys()].filter(
          (id) => FIRST_MACHINES[pop]?.includes(id) !== true,
        );
        if (others.length > 0) astray.push(`${pop} unexpectedly used ${others.join(", ")}`);
        failures.push(...failuresOf(pop, counts));
      }
      const isFinished = astray.length === 0 || performance.now() > untilMs;
      if (isFinished) return { facts, faults: [...astray, ...failures] };
    }
  }

  async #published(): Promise<Omit<StepResult, "title">> {
    this.#startWindows();
    await this.#platform.startMachine(LATE_MACHINE);
    const traffic = this.#traffic("iad-pop");
    const publishedMs = performance.now();
    const moved = traffic.nextResponse(
      (answer) => answer.machineId === LATE_MACHINE,
      STEP_LIMIT_MS,
    );
    await this.#platform.publishMachine(LATE_MACHINE, "started");
    const first = await moved;
    if (first === null) return failed(`iad-pop never routed a request to ${LATE_MACHINE}`);
    const settled = await this.#settlesOn(traffic, [LATE_MACHINE]);
    await this.#settle();
    const faults = this.#failures();
    if (!settled) faults.push(`iad-pop did not settle on ${LATE_MACHINE}`);
    return {
      facts: [
        `iad-pop -> ${LATE_MACHINE}, first response` +
          ` ${(first.sentMs + first.latencyMs - publishedMs).toFixed(0)} ms after it was` +
          " published",
      ],
      faults,
    };
  }

  async #machineKilled(): Promise<Omit<StepResult, "title">> {
    this.#startWindows();
    const traffic = this.#traffic("ams-pop");
    const killedMs = performance.now();
    const elsewhere = traffic.nextResponse(
      (answer) => answer.machineId !== "hello-ams",
      STEP_LIMIT_MS,
    );
    await this.#platform.killMachine("hello-ams");
    const first = await elsewhere;
    if (first === null) return failed("ams-pop never failed over to another machine");
    // Keep the traffic running for a second, to check that the dead machine causes no failures on
    // any edge.
    const faults = await this.#waitForAllEdges();
    const movedMs = first.sentMs + first.latencyMs - killedMs;
    await this.#platform.startMachine("hello-ams");
    await this.#platform.publishMachine("hello-ams", "started");
    const isBack = await this.#settlesOn(traffic, ["hello-ams"]);
    await this.#settle();
    if (!isBack) faults.push("ams-pop did not go back to hello-ams");
    faults.push(...this.#failures());
    return {
      facts: [
        `ams-pop -> ${first.machineId}, first response ${movedMs.toFixed(0)} ms after the kill`,
        "hello-ams was restarted, and ams-pop switched back to it",
        `failed requests: ${sum(this.#pops(), (counts) => counts.failed + counts.refused)}`,
      ],
      faults,
    };
  }

  async #machineFails(): Promise<Omit<StepResult, "title">> {
    this.#startWindows();
    const traffic = this.#traffic("iad-pop");
    // A request from before this window could still reach the machine, and would not count as expected.
    await traffic.settle();
    await this.#platform.setMachineStatus(LATE_MACHINE, 500);
    const hasMoved = await this.#settlesOn(traffic, ["hello-ams", "hello-nrt"]);
    await this.#platform.setMachineStatus(LATE_MACHINE, 200);
    const counts = await traffic.endWindow();
    const ofMachine = [...counts.failures].find(([kind]) => kind.startsWith("500"))?.[1] ?? 0;
    this.#expectedFailuresByPop.set(traffic.pop, ofMachine);
    const faults = this.#failures();
    if (!hasMoved) faults.push(`iad-pop kept using ${LATE_MACHINE}`);
    if (counts.failed > ofMachine) faults.push(...failuresOf(traffic.pop, counts));
    return {
      facts: [`iad-pop -> ${traffic.lastMachineId} after ${ofMachine} responses with status 500`],
      faults,
    };
  }

  async #stalled(): Promise<Omit<StepResult, "title">> {
    this.#startWindows();
    const traffic = this.#traffic(STALLED_POP);
    const failedBefore = traffic.total.failed;
    const { httpPort, folder } = this.#platform.host(STALLED_POP);
    const stalledMs = performance.now();
    void blockLoop(`http://127.0.0.1:${httpPort}${STALL_PATH}`, this.#platform.hostname);
    // Responses to earlier requests may still be in flight. Count only a request sent after the
    // loop was blocked, which only the new process can serve.
    const first = await traffic.nextResponse(
      (answer) => answer.sentMs > stalledMs + BLOCK_REACHED_MS,
      STEP_LIMIT_MS,
    );
    if (first === null) return failed("nrt-pop did not recover from the stall");
    const faults = await this.#waitForAllEdges();
    const evidence = await waitForStallReport(join(folder, "state", "stalls"));
    // The stuck process is killed after the report is written, which resets the connections it had
    // accepted.
    await this.#settle();
    if (!evidence?.includes(": main thread stuck in "))
      faults.push(`unexpected stall report: ${evidence}`);
    const wrong = errorResponses(traffic.window);
    if (wrong.length > 0) faults.push(`${STALLED_POP} responded with ${wrong.join(", ")}`);
    for (const [pop, one] of this.#pops()) {
      if (one.window.refused > 0) faults.push(`${pop} refused ${one.window.refused} connections`);
      if (pop !== STALLED_POP) faults.push(...failuresOf(pop, one.window));
    }
    return {
      facts: [
        `first response ${(first.sentMs + first.latencyMs - stalledMs).toFixed(0)} ms after` +
          " the stall began",
        `refused connections: ${sum(this.#pops(), (counts) => counts.refused)}; ` +
          `requests lost with the killed process: ${traffic.total.failed - failedBefore}`,
        `stall report: ${evidence ?? "none"}`,
      ],
      faults,
    };
  }

  async #latePop(): Promise<Omit<StepResult, "title">> {
    this.#startWindows();
    const startedMs = performance.now();
    await this.#platform.startHost(LATE_POP);
    await this.#platform.waitRouted(LATE_POP);
    const routedMs = performance.now() - startedMs;
    const traffic = this.#startTraffic(LATE_POP);
    const faults = await this.#waitForAllEdges();
    faults.push(...this.#failures());
    return {
      facts: [
        `${LATE_POP}: first response ${routedMs.toFixed(0)} ms after its process started`,
        `${LATE_POP} -> ${machinesOf(traffic.window)}`,
      ],
      faults,
    };
  }

  /**
   * Runs the write storm until the stalling change is quarantined and each edge has served further
   * requests.
   */
  async #meltdown(): Promise<Omit<StepResult, "title">> {
    this.#startWindows();
    const storm = new WriteStorm(this.#platform, MELTING_WORKER);
    const faults: string[] = [];
    const wait = async (name: string, event: string): Promise<void> => {
      const isLogged = async (): Promise<boolean> => this.#platform.hasLogged(name, event);
      if (await eventually(isLogged, () => storm.error === null)) return;
      faults.push(`${name} never logged ${event}`);
    };
    try {
      await wait(MELTING_WORKER, "brake-on");
      await this.#platform.write(MELTING_WORKER, [[STALL_TABLES, [POISON]]]);
      await wait(STALLED_POP, "change-held");
      faults.push(...(await this.#waitForAllEdges()));
    } finally {
      await storm.stop();
    }
    if (storm.error !== null) faults.push(`the write storm failed: ${storm.error}`);
    const facts = [
      `${storm.rows} rows were written in Tokyo; nrt-pop quarantined the row that stalled it`,
    ];
    const all = this.#pops().map(
      async ([pop, traffic]) => [pop, await traffic.endWindow()] as const,
    );
    for (const [pop, counts] of await Promise.all(all)) {
      const broken = counts.failed + counts.refused;
      facts.push(`${pop}: ${counts.sent} sent, ${counts.answered} succeeded, ${broken} failed`);
      faults.push(...failuresOf(pop, counts));
      if (pop === STALLED_POP) continue;
      const received = await this.#platform.read(pop, COUNT_LEAKED_ROWS);
      if (received !== 0) faults.push(`${pop} received ${String(received)} rows from Tokyo`);
    }
    return { facts, faults };
  }

  /**
   * Returns true once `SETTLED_RUN` consecutive responses have come from these machines, or false
   * on timeout.
   */
  async #settlesOn(traffic: Traffic, machineIds: readonly string[]): Promise<boolean> {
    let run = 0;
    const last = await traffic.nextResponse((answer: MachineResponse) => {
      run = machineIds.includes(answer.machineId) ? run + 1 : 0;
      return run >= SETTLED_RUN;
    }, STEP_LIMIT_MS);
    return last !== null;
  }

  #startTraffic(pop: string): Traffic {
    const { httpPort } = this.#platform.host(pop);
    const traffic = new Traffic({
      pop,
      origin: `http://127.0.0.1:${httpPort}`,
      host: this.#platform.hostname,
      ratePerSecond: RATE_PER_SECOND,
    });
    this.trafficByPop.set(pop, traffic);
    traffic.start();
    return traffic;
  }

  #traffic(pop: string): Traffic {
    const traffic = this.trafficByPop.get(pop);
    if (!traffic) throw new Error(`no traffic runs on ${pop}`);
    return traffic;
  }

  #pops(): [string, Traffic][] {
    return [...this.trafficByPop];
  }

  /** Describes the requests that failed in the current window. */
  #failures(): string[] {
    return this.#pops().flatMap(([pop, traffic]) => failuresOf(pop, traffic.window));
  }

  #startWindows(): void {
    for (const traffic of this.trafficByPop.values()) traffic.startWindow();
  }
}

async function runStep(
  step: () => Promise<Omit<StepResult, "title">>,
): Promise<Omit<StepResult, "title">> {
  try {
    return await step();
  } catch (error) {
    return failed(errorText(error));
  }
}

function failed(fault: string): Omit<StepResult, "title"> {
  return { facts: [], faults: [fault] };
}

/** Waits for `count` more responses. Returns a fault if they do not arrive in time. */
async function waitForResponses(traffic: Traffic, count: number): Promise<string[]> {
  let seen = 0;
  const last = await traffic.nextResponse(() => ++seen >= count, STEP_LIMIT_MS);
  return last === null
    ? [`${traffic.pop} stopped responding after ${seen} of ${count} requests`]
    : [];
}

function failuresOf(pop: string, counts: TrafficCounts): string[] {
  if (counts.failed + counts.refused === 0) return [];
  const kinds = [...counts.failures].map(([kind, count]) => `${count} x ${kind}`).join(", ");
  return [`${pop} failed ${counts.failed + counts.refused} of ${counts.sent} requests: ${kinds}`];
}

/** Returns the kinds of failure that are HTTP error responses instead of connection errors. */
function errorResponses(counts: TrafficCounts): string[] {
  return [...counts.failures.keys()].filter((kind) => /^\d{3}\b/.test(kind));
}

function machinesOf(counts: TrafficCounts): string {
  return [...counts.responsesByMachine].map(([id, count]) => `${id} (${count})`).join(", ");
}

function sum(pops: readonly [string, Traffic][], pick: (counts: TrafficCounts) => number): number {
  return pops.reduce((total, [, traffic]) => total + pick(traffic.window), 0);
}

/** Timeout of a step, far longer than any step needs even on a busy computer. */
const STEP_LIMIT_MS = 60_000;
const STALL_TABLES = "UPDATE machines SET region = ? WHERE id = 'hello-nrt'";
const COUNT_LEAKED_ROWS = `SELECT count(*) FROM machines
  WHERE app_id = '${STORM_APP}' OR region = '${POISON}'`;
/** Number of consecutive responses, half a second's worth, after which routing counts as stable. */
const SETTLED_RUN = 100;
/** Upper bound on the time that the blocking request needs to reach the event loop. */
const BLOCK_REACHED_MS = 100;
