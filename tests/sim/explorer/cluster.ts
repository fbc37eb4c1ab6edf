/** Performs the explorer's steps on the disks of three hosts, and checks how the cluster then converges. */
import { crc32 } from "node:zlib";
import { findViolation, type Violation, type Write } from "./oracle.ts";
import { RunningHosts, type Environment } from "./running-hosts.ts";
import { formatSteps, HOSTS, isWrite, type HostName, type Step } from "./steps.ts";
import type { Files, Routes } from "./virtual-host.ts";

export interface Variant {
  /** Determines the actor IDs and the timing. */
  readonly seed: number;
  /** Whether a host writes as soon as it has started, instead of after it has synced. */
  readonly isEarly: boolean;
  /** Whether hosts write with SQL instead of the object API. */
  readonly isSql: boolean;
}

interface Disk {
  readonly files: Files;
  readonly routes: Routes;
  /** The writes that were made on this disk, or that have visibly arrived. */
  readonly writes: ReadonlySet<Write>;
  readonly hasBeenReady: boolean;
  /** Whether a peer has offered `KEPT` to this disk before it was first ready. */
  readonly awaitsData: boolean;
}

type Disks = Readonly<Record<HostName, Disk>>;

export interface ClusterState {
  /** The steps since the origin, and the disks before and after each. */
  readonly steps: readonly Step[];
  readonly history: readonly Disks[];
  readonly writes: readonly Write[];
  /** Number of all steps, including those that have produced the origin. */
  readonly age: number;
  /** The first violation during a step. */
  readonly violation: Violation | null;
}

const EMPTY: Disk = {
  files: new Map(),
  routes: {},
  writes: new Set(),
  hasBeenReady: false,
  awaitsData: false,
};
const NEW: ClusterState = {
  steps: [],
  history: [{ a: EMPTY, b: EMPTY, c: EMPTY }],
  writes: [],
  age: 0,
  violation: null,
};

export class Cluster {
  readonly #environment: Environment;
  readonly #variant: Variant;

  constructor(environment: Environment, variant: Variant) {
    this.#environment = environment;
    this.#variant = variant;
  }

  /** Returns three empty disks, or those of a cluster in which every host has moved its route twice. */
  async origin(isNew: boolean): Promise<ClusterState> {
    if (isNew) return NEW;
    const run = await this.#start(NEW, { kind: "sync", hosts: HOSTS });
    await run.hosts.runUntilQuiet(STEP_MS);
    await this.#write(run, "a", { hostname: KEPT, appId: "kept" });
    for (const appId of ["oldest", "older", "old"])
      for (const name of HOSTS)
        await this.#write(run, name, { hostname: `${name}.example`, appId });
    await run.hosts.runUntilQuiet(STEP_MS);
    return { ...NEW, history: [await stop(run)], writes: run.writes, age: 1 };
  }

  async perform(state: ClusterState, step: Step): Promise<ClusterState> {
    const [name] = step.hosts;
    const next = (disks: Disks, changes?: Partial<ClusterState>): ClusterState => {
      const steps = [...state.steps, step];
      const history = [...state.history, disks];
      return { ...state, steps, history, age: state.age + 1, ...changes };
    };
    if (step.kind === "wipe" || step.kind === "rollback") {
      const disk = step.copy === undefined ? EMPTY : state.history[step.copy]![name];
      return next({ ...state.history.at(-1)!, [name]: disk });
    }
    const run = await this.#start(state, step);
    const isAlone = step.hosts.length === 1;
    if (step.kind === "interrupt") await this.#interrupt(run, step);
    else if (isWrite(step)) await this.#change(run, step, state.age);
    if (!isAlone) await run.hosts.runUntilQuiet(STEP_MS);
    if (step.kind === "crash") await run.hosts.kill(name);
    const disks = await stop(run);
    return next(disks, { writes: run.writes, violation: state.violation ?? run.violation });
  }

  /** Starts all hosts, and returns the violation that remains after they have had time to converge. */
  async check(state: ClusterState): Promise<Violation | null> {
    if (state.violation !== null) return state.violation;
    const run = await this.#start(state, { kind: "sync", hosts: HOSTS });
    const surviving = new Set(Object.values(run.disks).flatMap(({ writes }) => [...writes]));
    // A host may wait for the operator if it has learned of a write that no disk has.
    const mayWait =
      state.writes.some((write) => !surviving.has(write)) ||
      state.steps.some(({ kind }) => kind === "interrupt");
    const find = (): Violation | null => {
      const routes = HOSTS.map((name) => run.hosts.host(name).routes);
      const unready = mayWait ? undefined : HOSTS.find((name) => !run.ready.has(name));
      const timeout = unready && ({ kind: "never ready", text: `host ${unready}` } as const);
      return run.violation ?? findViolation(routes, state.writes, surviving) ?? timeout ?? null;
    };
    await run.hosts.runUntilQuiet(CHECK_MS, () => find() === null);
    const waiting = mayWait && find() !== null ? HOSTS.filter((name) => !run.ready.has(name)) : [];
    for (const name of waiting)
      await this.#environment.time.settle(run.hosts.host(name).acceptLoss());
    if (waiting.length > 0) await run.hosts.runUntilQuiet(CHECK_MS, () => find() === null);
    const violation = find();
    await run.hosts.stop();
    return violation;
  }

  async #start(state: ClusterState, step: Step): Promise<Run> {
    const { time, print } = this.#environment;
    const seed = [this.#variant.seed, crc32(formatSteps([...state.steps, step]))];
    await time.reset(seed, state.age * AGE_MS);
    print?.(formatSteps([step]));
    const hosts = new RunningHosts(this.#environment, {
      source: step.kind === "interrupt" ? step.hosts[0] : undefined,
      founder: state.age === 0 ? step.hosts[0] : undefined,
      onReady: (name) => {
        run.ready.add(name);
        if (run.disks[name].awaitsData && !(KEPT in hosts.host(name).routes))
          run.violation ??= { kind: "ready without routes", text: `host ${name}` };
      },
    });
    const disks = { ...state.history.at(-1)! };
    const run: Run = { hosts, disks, writes: [...state.writes], ready: new Set(), violation: null };
    for (const name of time.prng.shuffle([...step.hosts]))
      await hosts.start(name, disks[name].files);
    return run;
  }

  async #change(run: Run, { kind, hosts }: Step, age: number): Promise<void> {
    const [name] = hosts;
    const isEarly = this.#variant.isEarly && run.hosts.host(name).isWritable;
    const mustWait = hosts.length > 1 ? !isEarly : !run.hosts.host(name).isWritable;
    if (mustWait) await run.hosts.runUntilQuiet(STEP_MS);
    const before = { ...run.disks[name], files: run.hosts.copyFiles(name) };
    const appId = kind === "delete" ? null : `app${age}`;
    await this.#write(run, name, { hostname: `${name}.example`, appId });
    if (appId !== null) await this.#write(run, name, { hostname: `${name}${age}.example`, appId });
    if (kind === "crash") run.disks[name] = before;
  }

  async #write(run: Run, name: HostName, write: Write): Promise<void> {
    const { time, print } = this.#environment;
    const writing = run.hosts.host(name).write(write.hostname, write.appId, this.#variant.isSql);
    const isAcknowledged = await time.settle(writing);
    print?.(
      `${name} has ${isAcknowledged ? "acknowledged" : "rejected"} ${write.hostname}=${write.appId}`,
    );
    if (!isAcknowledged) return;
    run.writes.push(write);
    run.disks[name] = { ...run.disks[name], writes: new Set([...run.disks[name].writes, write]) };
  }

  async #interrupt(run: Run, { hosts: [source, ...others] }: Step): Promise<void> {
    const { time } = this.#environment;
    const { disks, hosts } = run;
    await time.runUntil(() => false, OFFER_MS);
    for (const name of others) {
      const isJoining = !disks[name].hasBeenReady && !run.ready.has(name);
      if (isJoining && KEPT in disks[source].routes)
        disks[name] = { ...disks[name], awaitsData: true };
    }
    const { routes } = hosts.host(source);
    disks[source] = { ...disks[source], routes, files: await hosts.kill(source) };
    if (others.some((name) => disks[name].awaitsData)) await time.runUntil(() => false, ABANDON_MS);
  }
}

/** The mutable state of one step. */
interface Run {
  readonly hosts: RunningHosts;
  readonly disks: Record<HostName, Disk>;
  readonly writes: Write[];
  readonly ready: Set<HostName>;
  violation: Violation | null;
}

/** Stops the hosts, and returns all disks. */
async function stop({ hosts, disks, writes, ready }: Run): Promise<Disks> {
  for (const { name, routes, files } of await hosts.stop()) {
    const before = disks[name];
    // A delete has no value, so it is recognized by the disappearance of the value that it has replaced.
    const arrived = writes.filter(({ hostname, appId }, at) => {
      if (appId !== null) return routes[hostname] === appId;
      const hadReplaced =
        writes.findLast((one, other) => other < at && one.hostname === hostname)?.appId ===
        before.routes[hostname];
      return hadReplaced && hostname in before.routes && !(hostname in routes);
    });
    const hasBeenReady = before.hasBeenReady || ready.has(name);
    disks[name] = {
      ...before,
      files,
      routes,
      hasBeenReady,
      writes: new Set([...before.writes, ...arrived]),
    };
  }
  return disks;
}

/** A hostname that no step changes. */
const KEPT = "kept.example";
/** Wall-clock time between the starts of two steps, which is longer than any step. */
const AGE_MS = 600_000;
/** Time limits of a step and of the final check. Recovery without a responding peer takes a minute. */
const STEP_MS = 75_000;
const CHECK_MS = 120_000;
/** Time after which the source of an interrupted transfer dies, and in which its clients abandon it. */
const OFFER_MS = 1_500;
const ABANDON_MS = 35_000;
