import * as fc from "fast-check";
import { expect, test } from "vitest";
import { DelayQueue } from "#base/delay-queue.ts";
import { createPrng, type Prng } from "#base/prng.ts";
import { CheckSchedule, type Probe, type CheckOutput, type KnownCheck } from "./check-schedule.ts";
import type { SlotLimits } from "./check-slots.ts";

test("the status changes after the configured number of consecutive results, and is written once", () => {
  const checks = new Bench([known("a", { successes: 2, failures: 3 })]);
  expect(checks.answer("a", [true])).toEqual([]);
  expect(checks.answer("a", [false, true])).toEqual([]);
  expect(checks.answer("a", [true, true, true])).toEqual(["a passing"]);
  expect(checks.answer("a", [false, false, true, false, false])).toEqual([]);
  expect(checks.answer("a", [false, false, false])).toEqual(["a critical", "a failing"]);
});

test("during the grace period, failures are ignored but successes count", () => {
  const checks = new Bench([known("a", { graceMs: 30_000, failures: 1 })]);
  expect(checks.answer("a", [false, true, false, false])).toEqual(["a passing"]);
  expect(checks.nowMs).toBeLessThan(30_000);
  checks.passTo(30_000);
  expect(checks.answer("a", [false])).toEqual(["a critical", "a failing"]);
});

test("a starting machine is probed immediately and every second until it passes, then once per interval", () => {
  const checks = new Bench([known("a", {})]);
  checks.answer("a", [false, false, true, true, true]);
  const [first, second, third, fourth, fifth] = checks.requestedMs;
  expect([first, second, third]).toEqual([0, 1_000, 2_000]);
  expect(fourth).toBeGreaterThan(7_000);
  expect(fourth).toBeLessThanOrEqual(17_000);
  expect(fifth).toBeCloseTo(fourth! + 10_000);
});

test("a check that is critical at a new address is probed like that of a starting machine", () => {
  const checks = new Bench([known("a", {})]);
  checks.answer("a", Array<boolean>(10).fill(true));
  const movedMs = checks.nowMs;
  checks.take([{ ...known("a", {}), address: "192.0.2.2:80", status: "critical" }]);
  expect(checks.answer("a", [false, false, true])).toEqual(["a passing"]);
  expect(checks.requestedMs.slice(-3)).toEqual([movedMs, movedMs + 1_000, movedMs + 2_000]);
});

test("a stopped machine becomes critical, is not probed, and must pass again after it starts", () => {
  const checks = new Bench([known("a", { graceMs: 20_000, failures: 1 })]);
  checks.answer("a", [true]);
  const late = checks.nextProbe();
  const stopped = { ...known("a", {}), status: "passing", isStarted: false };
  expect(checks.take([stopped])).toEqual(["a critical"]);
  checks.give(late, false);
  checks.passTo(checks.nowMs + 100_000);
  expect(checks.schedule.deadlineMs()).toBe(Number.POSITIVE_INFINITY);
  checks.take([{ ...known("a", { graceMs: 20_000, failures: 1 }), status: "critical" }]);
  expect(checks.answer("a", [true, false])).toEqual(["a passing"]);
});

test("the status in the database wins, except while a newer status is being written", () => {
  const checks = new Bench([known("a", {})]);
  expect(checks.answer("a", [true])).toEqual(["a passing"]);
  checks.take([known("a", {})]);
  expect(checks.answer("a", [true])).toEqual([]);
  checks.schedule.handle({ kind: "written", id: "a", status: "passing" }, checks.nowMs);
  // The platform has since set the status back to critical.
  checks.take([known("a", {})]);
  expect(checks.answer("a", [true])).toEqual(["a passing"]);
});

test("a redefined critical check is probed immediately, and results for the old definition are ignored", () => {
  const checks = new Bench([known("a", { failures: 1 })]);
  const before = checks.nextProbe();
  checks.take([{ ...known("a", {}), revision: "other" }]);
  expect(checks.give(before, true)).toEqual([]);
  expect(checks.answer("a", [true])).toEqual(["a passing"]);
});

test("1,000 checks of running machines are spread evenly over their interval", () => {
  const all = Array.from({ length: 1_000 }, (_, at) => ({
    ...known(String(at), {}),
    status: "passing",
  }));
  const checks = new Bench(all);
  const counts = Array.from({ length: 100 }, () => 0);
  for (const _check of all) {
    checks.give(checks.nextProbe(), true);
    counts[Math.min(99, Math.floor(checks.nowMs / 100))]! += 1;
  }
  expect(checks.nowMs).toBeLessThanOrEqual(10_000);
  // An even spread has 10 checks in each hundredth of the interval.
  expect(Math.max(...counts)).toBeLessThanOrEqual(12);
  expect(Math.min(...counts)).toBeGreaterThanOrEqual(8);
});

test("100 checks of running machines run in ten batches, at least half a second apart", () => {
  const all = Array.from({ length: 100 }, (_, at) => ({
    ...known(String(at), {}),
    status: "passing",
  }));
  const checks = new Bench(all);
  const times = all.map(() => {
    checks.give(checks.nextProbe(), true);
    return checks.nowMs;
  });
  const batches = [...new Set(times)];
  expect(batches).toHaveLength(10);
  for (const [at, timeMs] of batches.slice(1).entries())
    expect(timeMs - batches[at]!).toBeGreaterThanOrEqual(499);
});

test("health checks that exceed the app's own and the shared concurrency slots are queued in due order", () => {
  const all = ["a", "b", "c", "d"].map((id) => known(id, {}));
  const checks = new Bench(all, { perApp: 1, shared: 1 });
  expect(checks.waiting.map(({ id }) => id)).toEqual(["a", "b"]);
  expect(checks.schedule.deadlineMs()).toBe(Number.POSITIVE_INFINITY);
  checks.give(checks.waiting[1]!, true);
  expect(checks.waiting.map(({ id }) => id)).toEqual(["a", "c"]);
});

test("an app's checks run at the same times whether or not those of 300 other apps hang", () => {
  const quiet = Array.from({ length: 16 }, (_, at) => known(`quiet-${at}`, {}, "quiet"));
  const hanging = Array.from({ length: 6_000 }, (_, at) => known(`h${at}`, {}, `app-${at % 300}`));
  const timesBeside = (others: readonly KnownCheck[]): number[] => {
    const checks = new Bench([...quiet, ...others]);
    const times: number[] = [];
    for (; checks.nowMs < 60_000; checks.passTo(checks.schedule.deadlineMs())) {
      for (const probe of checks.waiting.filter(({ appId }) => appId === "quiet")) {
        times.push(checks.nowMs);
        checks.give(probe, true);
      }
    }
    expect(checks.waiting.length).toBeLessThanOrEqual(301 * 16 + 256);
    return times;
  };
  const alone = timesBeside([]);
  expect(alone.length).toBeGreaterThan(16 * 5);
  expect(timesBeside(hanging)).toEqual(alone);
});

test("apps with waiting health checks receive the shared concurrency slots in round-robin order", () => {
  const all = ["a1", "a2", "a3", "a4", "b1", "b2", "b3"].map((id) => known(id, {}, id[0]));
  const checks = new Bench(all, { perApp: 1, shared: 1 });
  for (const id of ["a2", "a3", "b2", "a4"]) {
    checks.give(
      checks.waiting.find((probe) => probe.id === id)!,
      true,
    );
  }
  expect(checks.waiting.map(({ id }) => id)).toEqual(["a1", "b1", "b3"]);
});

test.each([
  ["is deleted", []],
  ["stops", [{ ...known("a", {}), isStarted: false }]],
  ["is redefined", [{ ...known("a", {}), revision: "other" }]],
  ["moves to another app", [known("a", {}, "other")]],
])("a running check is cancelled when its machine %s", (_, after) => {
  const checks = new Bench([known("a", {}), known("queued", {})], { perApp: 1, shared: 0 });
  const probe = checks.nextProbe();
  checks.take(after);
  expect(checks.cancelled).toEqual([probe.number]);
  checks.give(probe, false);
  expect(checks.waiting.map(({ id }) => id)).not.toContain("queued");
});

test("property: only started machines are probed, no write is redundant, and every status converges", async () => {
  const seen = { writes: 0, restarts: 0, full: 0 };
  await fc.assert(
    fc.property(fc.integer({ min: 1, max: 2 ** 31 }), (seed) => {
      new World(createPrng(seed), seen).run();
    }),
    { numRuns: 200 },
  );
  for (const count of Object.values(seen)) expect(count).toBeGreaterThan(20);
});

/** Drives a `CheckSchedule` in virtual time, completing one probe at a time. */
class Bench {
  readonly schedule: CheckSchedule;
  readonly waiting: Probe[] = [];
  readonly requestedMs: number[] = [];
  readonly cancelled: number[] = [];
  nowMs = 0;

  constructor(checks: readonly KnownCheck[], limits?: SlotLimits) {
    this.schedule = new CheckSchedule(limits);
    this.take(checks);
  }

  take(checks: readonly KnownCheck[]): string[] {
    this.schedule.handle({ kind: "known", checks }, this.nowMs);
    return this.#drainEvents();
  }

  /**
   * Completes the check's next probes with the given results, and returns the resulting status
   * events.
   */
  answer(id: string, answers: readonly boolean[]): string[] {
    return answers.flatMap((isPassing) => {
      const probe = this.nextProbe();
      expect(probe.id).toBe(id);
      return this.give(probe, isPassing);
    });
  }

  give(probe: Probe, isPassing: boolean): string[] {
    const at = this.waiting.indexOf(probe);
    if (at >= 0) this.waiting.splice(at, 1);
    this.schedule.handle({ kind: "probed", probe, isPassing }, this.nowMs);
    return this.#drainEvents();
  }

  /** Returns the oldest pending probe, advancing time until there is one. */
  nextProbe(): Probe {
    if (this.waiting.length === 0) this.passTo(this.schedule.deadlineMs());
    const [probe] = this.waiting;
    expect(probe).toBeDefined();
    return probe!;
  }

  passTo(nowMs: number): void {
    this.nowMs = nowMs;
    this.schedule.handle({ kind: "tick" }, nowMs);
    expect(this.#drainEvents()).toEqual([]);
  }

  #drainEvents(): string[] {
    return this.schedule.drain().flatMap((output) => {
      if (output.kind === "write") return [`${output.id} ${output.status}`];
      if (output.kind === "failing") return [`${output.id} failing`];
      if (output.kind === "cancel") this.cancelled.push(output.number);
      else {
        this.waiting.push(output);
        this.requestedMs.push(this.nowMs);
      }
      return [];
    });
  }
}

interface Machine {
  readonly id: string;
  definition: KnownCheck["definition"];
  revision: number;
  isHealthy: boolean;
  isStarted: boolean;
  startedMs: number;
  /** The status stored in the database. */
  status: string;
}

interface Seen {
  writes: number;
  restarts: number;
  full: number;
}

/**
 * Simulates a host whose machines start, stop, fail and get deleted, with a slow store and agent,
 * and a platform that also writes statuses. The run ends with a quiet period.
 */
class World {
  readonly #prng: Prng;
  readonly #seen: Seen;
  readonly #machines = new Map<string, Machine>();
  /** Scheduled events, ordered by time. */
  #events = new DelayQueue<() => void>();
  #schedule = new CheckSchedule(LIMITS);
  /** Number of probes from the current schedule that have not completed. */
  #underWay = 0;
  #nowMs = 0;

  constructor(prng: Prng, seen: Seen) {
    this.#prng = prng;
    this.#seen = seen;
  }

  run(): void {
    for (let count = 0; count < 60; count += 1) {
      this.#disturb();
      this.#passTo(this.#nowMs + this.#prng.below(4_000));
    }
    this.#read();
    // Wait long enough for every status to settle, including consecutive probes and time spent
    // queued for a slot.
    this.#passTo(this.#nowMs + 60_000);
    for (const { isHealthy, isStarted, status } of this.#machines.values()) {
      expect(status).toBe(isHealthy && isStarted ? "passing" : "critical");
    }
  }

  #disturb(): void {
    const machine = [...this.#machines.values()].at(this.#prng.below(8));
    const kind = this.#prng.below(9);
    if (machine === undefined || kind === 0) this.#add();
    else if (kind === 1) this.#machines.delete(machine.id);
    else if (kind <= 3) machine.isHealthy = !machine.isHealthy;
    else if (kind === 4)
      Object.assign(machine, { isStarted: !machine.isStarted, startedMs: this.#nowMs });
    else if (kind === 5)
      Object.assign(machine, { definition: this.#define(), revision: machine.revision + 1 });
    else if (kind === 6) machine.status = this.#prng.below(2) === 0 ? "critical" : "warning";
    else if (kind === 7) this.#restart();
    this.#read();
  }

  #add(): void {
    const id = String(this.#prng.below(1_000));
    const isHealthy = this.#prng.below(2) === 0;
    const times = { isStarted: true, startedMs: this.#nowMs, status: "critical" };
    this.#machines.set(id, { id, definition: this.#define(), revision: 0, isHealthy, ...times });
  }

  #define(): KnownCheck["definition"] {
    return {
      intervalMs: 500 + this.#prng.below(4_000),
      graceMs: this.#prng.below(3) * 2_000,
      successes: 1 + this.#prng.below(3),
      failures: 1 + this.#prng.below(3),
    };
  }

  /** Simulates an agent restart, which loses all pending probes and writes. */
  #restart(): void {
    this.#seen.restarts += 1;
    this.#schedule = new CheckSchedule(LIMITS);
    this.#underWay = 0;
    this.#events = new DelayQueue();
  }

  #read(): void {
    const checks = [...this.#machines.values()].map((machine) => ({
      ...machine,
      appId: String((Number(machine.id) + machine.revision) % 2),
      revision: String(machine.revision),
    }));
    this.#handle({ kind: "known", checks });
  }

  #passTo(endMs: number): void {
    for (;;) {
      const atMs = Math.min(this.#events.dueMs, this.#schedule.deadlineMs());
      if (atMs > endMs) break;
      this.#nowMs = Math.max(this.#nowMs, atMs);
      const happen = this.#events.take(atMs);
      if (happen === undefined) this.#handle({ kind: "tick" });
      else happen();
    }
    this.#nowMs = endMs;
  }

  #handle(input: Parameters<CheckSchedule["handle"]>[0]): void {
    this.#schedule.handle(input, this.#nowMs);
    for (const output of this.#schedule.drain()) this.#perform(output);
    // Calling `expect` for every input would dominate the run time.
    if (this.#underWay > ASKED_MAX) expect(this.#underWay).toBeLessThanOrEqual(ASKED_MAX);
    if (this.#underWay === ASKED_MAX) this.#seen.full += 1;
  }

  #perform(output: CheckOutput): void {
    const machine = this.#machines.get(output.id);
    if (output.kind === "probe") {
      if (machine?.isStarted !== true) expect(machine).toMatchObject({ isStarted: true });
      this.#underWay += 1;
      const isHealthy = machine?.isHealthy ?? false;
      this.#later(this.#prng.below(300), () => {
        this.#underWay -= 1;
        this.#handle({ kind: "probed", probe: output, isPassing: isHealthy });
      });
    }
    if (output.kind !== "write") return;
    const { id, status } = output;
    expect(status).not.toBe(machine!.status);
    this.#seen.writes += 1;
    // Update the database immediately, because the driver never reads during a write. Only the
    // confirmation is delayed.
    machine!.status = status;
    this.#later(this.#prng.below(20), () => this.#handle({ kind: "written", id, status }));
  }

  #later(delayMs: number, run: () => void): void {
    this.#events.push(this.#nowMs + delayMs, run);
  }
}

const LIMITS: SlotLimits = { perApp: 1, shared: 1 };
/** Maximum number of concurrent probes: one for each of the two apps, plus the shared slot. */
const ASKED_MAX = 3;

/** Returns a critical check for a machine that started at time 0. */
function known(
  id: string,
  definition: Partial<KnownCheck["definition"]>,
  appId = "app",
): KnownCheck {
  const usual = { intervalMs: 10_000, graceMs: 0, successes: 1, failures: 3 };
  return {
    id,
    appId,
    definition: { ...usual, ...definition },
    revision: "",
    isStarted: true,
    startedMs: 0,
    status: "critical",
  };
}
