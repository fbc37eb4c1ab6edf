/**
 * The demo's tour: what Patina is for, step by step, each step checked by counting under steady
 * traffic on every PoP.
 */
import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import { PLACES } from "./geography.ts";
import { DATABASE, POISON, STALL_PATH, type HostSpec } from "./host-config.ts";
import { Traffic, type Answer, type TrafficCounts } from "./load.ts";
import { eventually, type Platform } from "./platform.ts";
import { SLEEPING_MACHINE, wakeAndSleep } from "./sleeping-app.ts";
import { blockLoop, stallEvidence } from "./stall.ts";
import { STORM_APP, WriteStorm } from "./write-storm.ts";

export interface Step {
  readonly title: string;
  /** What is done to the platform. */
  readonly happens: string;
  /** Where it shows. */
  readonly watch: string;
}

/** Who is told how the tour goes on. */
export interface TourListener {
  /** What is under way before the first step. */
  phase(text: string): void;
  /** A host answers; of those that are started together. */
  hostReady(name: string): void;
  begins(step: Step): void;
  ended(result: StepResult): void;
}

export interface StepResult {
  readonly title: string;
  /** What was measured, for people. */
  readonly facts: readonly string[];
  /** Why it failed; empty = it passed. */
  readonly faults: readonly string[];
}

/** Hosts of the demo: three regions, and a PoP that starts late in a fourth. */
export const HOSTS: readonly HostSpec[] = [
  { name: "ams-worker", kind: "worker", place: PLACES.ams },
  { name: "iad-worker", kind: "worker", place: PLACES.iad },
  { name: "nrt-worker", kind: "worker", place: PLACES.nrt },
  { name: "ams-pop", kind: "edge", place: PLACES.ams },
  { name: "iad-pop", kind: "edge", place: PLACES.iad },
  { name: "nrt-pop", kind: "edge", place: PLACES.nrt },
  { name: "syd-pop", kind: "edge", place: PLACES.syd },
];

/** Machines of the demo; the last two are published during the tour. */
export const MACHINES = [
  { id: "hello-ams", workerName: "ams-worker" },
  { id: "hello-nrt", workerName: "nrt-worker" },
  { id: "hello-iad", workerName: "iad-worker" },
  SLEEPING_MACHINE,
] as const;

/** Steps that change something; with `account` there is one more. */
export const STEPS = 9;
/** The PoP that joins late. */
export const LATE_POP = "syd-pop";
/** Requests per second and PoP, throughout. */
export const RATE_PER_SECOND = 200;

const LATE_MACHINE = "hello-iad";
/** Its region's cluster melts down later on. */
const STALLED_POP = "nrt-pop";
const MELTING_WORKER = "nrt-worker";
/** Machines that may answer each PoP before the late one is there. */
const FIRST_MACHINES: Readonly<Record<string, readonly string[]>> = {
  "ams-pop": ["hello-ams"],
  "iad-pop": ["hello-ams"],
  "nrt-pop": ["hello-nrt"],
};

/** Walks through the steps. Starts the hosts first; the caller stops the platform. */
export class Tour {
  readonly trafficByPop = new Map<string, Traffic>();
  readonly results: StepResult[] = [];
  readonly #platform: Platform;
  readonly #listener: TourListener;
  /** Answers of the machine that was made to fail. */
  readonly #expectedFailuresByPop = new Map<string, number>();

  constructor(platform: Platform, listener: TourListener) {
    this.#platform = platform;
    this.#listener = listener;
  }

  /** Starts three regions, the app in two of them, and traffic on each PoP. */
  async start(): Promise<void> {
    const first = HOSTS.filter((host) => host.name !== LATE_POP);
    await Promise.all(
      first.map(async ({ name }) => {
        await this.#platform.startHost(name);
        this.#listener.hostReady(name);
      }),
    );
    this.#listener.phase("Publishing an app in Amsterdam and Tokyo, which each PoP hears of");
    for (const { id, workerName } of MACHINES) {
      await this.#platform.publishApp(workerName);
      if (id === LATE_MACHINE || id === SLEEPING_MACHINE.id) continue;
      await this.#platform.startMachine(id);
      await this.#platform.publishMachine(id, "started");
    }
    const pops = Object.keys(FIRST_MACHINES);
    // The first machines are news to the PoPs too; from here on no request may fail.
    await Promise.all(pops.map((pop) => this.#platform.waitRouted(pop)));
    for (const pop of pops) this.#startTraffic(pop);
  }

  /** Runs every step in order; a failed one does not stop the tour. */
  async run(): Promise<void> {
    const steps: readonly (Step & { readonly run: () => Promise<Omit<StepResult, "title">> })[] = [
      {
        title: "each PoP answers from its region, or else from another that has the app",
        happens:
          "hello runs in Amsterdam and Tokyo. iad-pop in Ashburn knows no machine of it, only which" +
          " regions have one, and sends requests to the PoP there.",
        watch: "ams-pop and nrt-pop use their own machines, iad-pop one of another region.",
        run: () => this.#firstAnswers(),
      },
      {
        title: "a machine is published in a PoP's own region: traffic moves",
        happens: "hello-iad starts in Ashburn, from where iad-pop had to go to Amsterdam.",
        watch: "iad-pop moves there, and its median falls.",
        run: () => this.#published(),
      },
      {
        title: "a region's only machine is killed: another region answers until it is back",
        happens: "hello-ams in Amsterdam, which serves ams-pop, ends by kill -9 under traffic.",
        watch: "ams-pop goes on with the machine of the next region, and no request fails.",
        run: () => this.#machineKilled(),
      },
      {
        title: "a machine begins to answer 500: it loses its traffic",
        happens: "hello-iad in Ashburn runs on and takes connections, but fails every request.",
        watch:
          "a few requests of iad-pop fail; then it ejects the machine, and another region answers.",
        run: () => this.#machineFails(),
      },
      {
        title: "a request wakes a stopped machine in another region, which stops again when idle",
        happens:
          "The app nap has one machine, in Amsterdam, and no process. iad-pop gets a request.",
        watch: "the request waits while ams-worker starts the machine; two idle seconds end it.",
        run: () => wakeAndSleep(this.#platform, "iad-pop"),
      },
      {
        title: "a PoP's event loop is blocked for ever: it is bounced",
        happens:
          "A request makes nrt-pop's main thread loop for ever. A process that stands by answers," +
          " the watchdog proves the stall and kills the stuck one.",
        watch: "requests that the stuck process had are lost, new connections are not refused.",
        run: () => this.#stalled(),
      },
      {
        title: "a fourth region starts empty",
        happens:
          "syd-pop starts in Sydney, with no machine and an empty database, and asks the other PoPs" +
          " which regions have what.",
        watch: "syd-pop answers, from the nearest region that has the app.",
        run: () => this.#latePop(),
      },
      {
        title: "a region's cluster melts down: the others hear nothing of it",
        happens:
          "In Tokyo a program writes rows in a loop; then comes a change at which whoever builds a" +
          " routing table of it loops for ever.",
        watch: "no request fails in the other regions, though the app runs in Tokyo, too.",
        run: () => this.#meltdown(),
      },
      {
        title: "sqlite3 reads a replica's file while it runs",
        happens: "Each host has the whole state of its region in an ordinary SQLite file.",
        watch: "the machines, as any SQLite tool lists them.",
        run: async () => this.#sqlite(),
      },
    ];
    for (const { run, ...step } of steps) {
      this.#listener.begins(step);
      this.#conclude(step.title, await runStep(run));
    }
  }

  /** Stops the traffic, waiting for what is in flight. */
  async stop(): Promise<void> {
    await Promise.all([...this.trafficByPop.values()].map((traffic) => traffic.stop()));
  }

  /**
   * The last step, after `stop`: every request is accounted for, also one that failed after its
   * step had been judged.
   */
  account(): void {
    const title = "every request of the tour is accounted for";
    const happens = "The traffic has ended, and each request with it.";
    this.#listener.begins({ title, happens, watch: "the sums of all steps." });
    const facts: string[] = [];
    const faults: string[] = [];
    for (const [pop, { total }] of this.#pops()) {
      const failures = total.failed + total.refused;
      facts.push(`${pop}: ${total.sent} sent, ${total.answered} answered, ${failures} failed`);
      // Connections broke with the process that was killed; nothing was to be answered wrongly.
      const isExcused = pop === STALLED_POP && total.refused + wrongAnswers(total).length === 0;
      const isExpected = failures === this.#expectedFailuresByPop.get(pop);
      if (!isExcused && !isExpected) faults.push(...failuresOf(pop, total));
      if (total.sent !== total.answered + failures) faults.push(`${pop}: requests without an end`);
    }
    this.#conclude(title, { facts, faults });
  }

  #conclude(title: string, outcome: Omit<StepResult, "title">): void {
    const result = { title, ...outcome };
    this.results.push(result);
    this.#listener.ended(result);
  }

  /** Waits for a second's answers on each PoP, and for the end of each request before them. */
  async #allAnswer(): Promise<string[]> {
    const all = this.#pops().map(([, traffic]) => answers(traffic, RATE_PER_SECOND));
    const silent = (await Promise.all(all)).flat();
    await this.#settle();
    return silent;
  }

  /** Figures of a window are whole then. */
  async #settle(): Promise<void> {
    await Promise.all(this.#pops().map(([, traffic]) => traffic.settle()));
  }

  /**
   * Distances are guessed until they are measured, and on a host that is still busy with six starts
   * measured too long; requests then go elsewhere for as long as that lasts.
   */
  async #firstAnswers(): Promise<Omit<StepResult, "title">> {
    const untilMs = performance.now() + STEP_LIMIT_MS;
    const failures: string[] = [];
    for (;;) {
      await Promise.all(
        this.#pops().map(([pop, traffic]) => this.#settlesOn(traffic, FIRST_MACHINES[pop] ?? [])),
      );
      this.#startWindows();
      failures.push(...(await this.#allAnswer()));
      const facts: string[] = [];
      const astray: string[] = [];
      for (const [pop, traffic] of this.#pops()) {
        const counts = traffic.window;
        const machines = machinesOf(counts);
        facts.push(`${pop} -> ${machines}, median ${traffic.medianMs().toFixed(0)} ms`);
        const others = [...counts.answersByMachine.keys()].filter(
          (id) => FIRST_MACHINES[pop]?.includes(id) !== true,
        );
        if (others.length > 0) astray.push(`${pop} answered from ${others.join(", ")}`);
        failures.push(...failuresOf(pop, counts));
      }
      const isOver = astray.length === 0 || performance.now() > untilMs;
      if (isOver) return { facts, faults: [...astray, ...failures] };
    }
  }

  async #published(): Promise<Omit<StepResult, "title">> {
    this.#startWindows();
    await this.#platform.startMachine(LATE_MACHINE);
    const traffic = this.#traffic("iad-pop");
    const publishedMs = performance.now();
    const moved = traffic.nextAnswer((answer) => answer.machineId === LATE_MACHINE, STEP_LIMIT_MS);
    await this.#platform.publishMachine(LATE_MACHINE, "started");
    const first = await moved;
    if (first === null) return failed(`iad-pop never answered from ${LATE_MACHINE}`);
    const settled = await this.#settlesOn(traffic, [LATE_MACHINE]);
    await this.#settle();
    const faults = this.#failures();
    if (!settled) faults.push(`iad-pop did not settle on ${LATE_MACHINE}`);
    return {
      facts: [
        `iad-pop -> ${LATE_MACHINE}, first answer ` +
          `${(first.sentMs + first.latencyMs - publishedMs).toFixed(0)} ms after the publish`,
      ],
      faults,
    };
  }

  async #machineKilled(): Promise<Omit<StepResult, "title">> {
    this.#startWindows();
    const traffic = this.#traffic("ams-pop");
    const killedMs = performance.now();
    const elsewhere = traffic.nextAnswer(
      (answer) => answer.machineId !== "hello-ams",
      STEP_LIMIT_MS,
    );
    await this.#platform.killMachine("hello-ams");
    const first = await elsewhere;
    if (first === null) return failed("ams-pop never answered from another machine");
    // No PoP is to use the machine again, and none is to lose a request over it.
    const faults = await this.#allAnswer();
    const movedMs = first.sentMs + first.latencyMs - killedMs;
    await this.#platform.startMachine("hello-ams");
    await this.#platform.publishMachine("hello-ams", "started");
    const isBack = await this.#settlesOn(traffic, ["hello-ams"]);
    await this.#settle();
    if (!isBack) faults.push("ams-pop did not go back to hello-ams");
    faults.push(...this.#failures());
    return {
      facts: [
        `ams-pop -> ${first.machineId}, first answer ${movedMs.toFixed(0)} ms after the kill`,
        "hello-ams is started again: ams-pop goes back to it",
        `failed requests: ${sum(this.#pops(), (counts) => counts.failed + counts.refused)}`,
      ],
      faults,
    };
  }

  async #machineFails(): Promise<Omit<StepResult, "title">> {
    this.#startWindows();
    const traffic = this.#traffic("iad-pop");
    await this.#platform.setMachineStatus(LATE_MACHINE, 500);
    const hasMoved = await this.#settlesOn(traffic, ["hello-ams", "hello-nrt"]);
    await this.#platform.setMachineStatus(LATE_MACHINE, 200);
    const counts = await traffic.endWindow();
    const ofMachine = [...counts.failures].find(([kind]) => kind.startsWith("500"))?.[1] ?? 0;
    this.#expectedFailuresByPop.set(traffic.pop, ofMachine);
    const faults = this.#failures();
    if (!hasMoved) faults.push(`iad-pop stayed with ${LATE_MACHINE}`);
    if (counts.failed > ofMachine) faults.push(...failuresOf(traffic.pop, counts));
    return {
      facts: [`iad-pop -> ${traffic.lastMachineId} after ${ofMachine} answers of 500`],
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
    // Answers to requests that left before the block may still be under way: only one that is sent
    // later counts, and it can be answered by the next process alone.
    const first = await traffic.nextAnswer(
      (answer) => answer.sentMs > stalledMs + BLOCK_REACHED_MS,
      STEP_LIMIT_MS,
    );
    if (first === null) return failed("nrt-pop never answered again");
    const faults = await this.#allAnswer();
    const evidence = await stallEvidence(join(folder, "state", "stalls"));
    // The stuck process is killed after that, and what it had accepted ends with it.
    await this.#settle();
    if (!evidence?.includes(": loop main in ")) faults.push(`evidence of the stall: ${evidence}`);
    const wrong = wrongAnswers(traffic.window);
    if (wrong.length > 0) faults.push(`${STALLED_POP} answered ${wrong.join(", ")}`);
    for (const [pop, one] of this.#pops()) {
      if (one.window.refused > 0) faults.push(`${pop} refused ${one.window.refused} connections`);
      if (pop !== STALLED_POP) faults.push(...failuresOf(pop, one.window));
    }
    return {
      facts: [
        `first routed answer ${(first.sentMs + first.latencyMs - stalledMs).toFixed(0)} ms after the stall`,
        `refused connections: ${sum(this.#pops(), (counts) => counts.refused)}; ` +
          `requests lost with the killed process: ${traffic.total.failed - failedBefore}`,
        `evidence: ${evidence ?? "none"}`,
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
    const faults = await this.#allAnswer();
    faults.push(...this.#failures());
    return {
      facts: [
        `${LATE_POP}: first routed answer ${routedMs.toFixed(0)} ms after its process was started`,
        `then -> ${machinesOf(traffic.window)}`,
      ],
      faults,
    };
  }

  /** The storm lasts until the change is held, and each PoP has answered some more requests. */
  async #meltdown(): Promise<Omit<StepResult, "title">> {
    this.#startWindows();
    const storm = new WriteStorm(this.#platform, MELTING_WORKER);
    const faults: string[] = [];
    const wait = async (name: string, event: string): Promise<void> => {
      const isSaid = async (): Promise<boolean> => this.#platform.hasLogged(name, event);
      if (await eventually(isSaid, () => storm.error === null)) return;
      faults.push(`${name} never said ${event}`);
    };
    try {
      await wait(MELTING_WORKER, "brake-on");
      await this.#platform.write(MELTING_WORKER, [[STALL_TABLES, [POISON]]]);
      await wait(STALLED_POP, "change-held");
      faults.push(...(await this.#allAnswer()));
    } finally {
      await storm.stop();
    }
    if (storm.error !== null) faults.push(`the storm ended: ${storm.error}`);
    const facts = [`${storm.rows} rows were written in Tokyo; nrt-pop holds back what stalls it`];
    const all = this.#pops().map(
      async ([pop, traffic]) => [pop, await traffic.endWindow()] as const,
    );
    for (const [pop, counts] of await Promise.all(all)) {
      const broken = counts.failed + counts.refused;
      facts.push(`${pop}: ${counts.sent} sent, ${counts.answered} answered, ${broken} failed`);
      faults.push(...failuresOf(pop, counts));
      if (pop === STALLED_POP) continue;
      const heard = await this.#platform.read(pop, HEARD_OF_MELTDOWN);
      if (heard !== 0) faults.push(`${pop} has ${String(heard)} rows of it`);
    }
    return { facts, faults };
  }

  #sqlite(): Omit<StepResult, "title"> {
    const file = join(this.#platform.host("ams-pop").folder, DATABASE);
    const sql = "SELECT group_concat(id || ' ' || state, ', ') FROM machines ORDER BY id";
    const run = spawnSync("sqlite3", ["-readonly", file, sql], { encoding: "utf8" });
    if ((run.error as NodeJS.ErrnoException | undefined)?.code === "ENOENT") {
      return { facts: ["sqlite3 is not installed here: step left out"], faults: [] };
    }
    if (run.error) return failed(errorText(run.error));
    const rows = run.stdout.trim();
    const isRight = run.status === 0 && rows.includes("hello-ams started");
    return { facts: [rows], faults: isRight ? [] : [`sqlite3: ${run.stderr.trim() || rows}`] };
  }

  /** Whether a run of answers all come from these machines within the limit. */
  async #settlesOn(traffic: Traffic, machineIds: readonly string[]): Promise<boolean> {
    let run = 0;
    const last = await traffic.nextAnswer((answer: Answer) => {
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

  /** Requests that failed in this window, in words. */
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

/** Waits for `count` further answers; what is said when they do not come. */
async function answers(traffic: Traffic, count: number): Promise<string[]> {
  let seen = 0;
  const last = await traffic.nextAnswer(() => ++seen >= count, STEP_LIMIT_MS);
  return last === null
    ? [`${traffic.pop} answered ${seen} of ${count} requests, then fell silent`]
    : [];
}

function failuresOf(pop: string, counts: TrafficCounts): string[] {
  if (counts.failed + counts.refused === 0) return [];
  const kinds = [...counts.failures].map(([kind, count]) => `${count} x ${kind}`).join(", ");
  return [`${pop} failed ${counts.failed + counts.refused} of ${counts.sent} requests: ${kinds}`];
}

/** Kinds of failures that are answers: a status other than 200. */
function wrongAnswers(counts: TrafficCounts): string[] {
  return [...counts.failures.keys()].filter((kind) => /^\d{3}\b/.test(kind));
}

function machinesOf(counts: TrafficCounts): string {
  return [...counts.answersByMachine].map(([id, count]) => `${id} (${count})`).join(", ");
}

function sum(pops: readonly [string, Traffic][], pick: (counts: TrafficCounts) => number): number {
  return pops.reduce((total, [, traffic]) => total + pick(traffic.window), 0);
}

/** Far more than any step takes, also on a machine that has other work. */
const STEP_LIMIT_MS = 60_000;
const STALL_TABLES = "UPDATE machines SET region = ? WHERE id = 'hello-nrt'";
const HEARD_OF_MELTDOWN = `SELECT count(*) FROM machines
  WHERE app_id = '${STORM_APP}' OR region = '${POISON}'`;
/** Half a second of answers. */
const SETTLED_RUN = 100;
/** A request on loopback reaches the loop it blocks well within this. */
const BLOCK_REACHED_MS = 100;
