import * as fc from "fast-check";
import { assert, expect, test } from "vitest";
import type { LoopPhase } from "../types.ts";
import type { ThreadTimes } from "./silence-clock.ts";
import { STALL_BUDGETS, StallDetector, type StallOutput } from "./stall-detector.ts";

test("an event loop that keeps sending heartbeats is never reported as stalled", () => {
  const world = new World();
  for (let poll = 0; poll < 200; poll++) {
    world.beat();
    world.poll(50);
  }
  expect(world.outputs).toEqual([]);
});

test.each<[LoopPhase, number]>([
  ["boot", STALL_BUDGETS.boot],
  ["load", STALL_BUDGETS.load],
  ["apply", STALL_BUDGETS.apply],
  ["steady", STALL_BUDGETS.steady],
  ["drain", STALL_BUDGETS.drain],
])("in phase %s, a stall is declared after %d ms without a heartbeat", (phase, budgetMs) => {
  const world = new World({ phase });
  world.pollFor(budgetMs - 50);
  expect(world.kinds()).toEqual([]);
  world.poll(50);
  expect(world.kinds()).toEqual(["suspect", "accuse"]);
  expect(world.outputs[1]).toMatchObject({ stall: { loop: 0, phase, budgetMs } });
});

test("a phase change counts as a heartbeat and starts the new phase's stall timeout", () => {
  const world = new World({ phase: "steady" });
  world.pollFor(950);
  world.phase = "apply";
  world.pollFor(2000);
  expect(world.kinds()).toEqual([]);
  world.poll(50);
  expect(world.kinds()).toEqual(["suspect", "accuse"]);
});

test("a stall is declared only after a random delay, which is drawn once per suspected stall", () => {
  const world = new World({ jittersMs: [120, 10] });
  world.pollFor(1100);
  expect(world.kinds()).toEqual(["suspect"]);
  world.poll(50);
  expect(world.kinds()).toEqual(["suspect", "accuse"]);
});

test("a heartbeat during the random delay before a stall is declared cancels the suspected stall", () => {
  const world = new World({ jittersMs: [200, 200] });
  world.pollFor(1100);
  world.beat();
  world.poll(50);
  expect(world.outputs.at(-1)).toEqual({ kind: "recovered", loop: 0, from: "suspected" });
  world.pollFor(1000);
  expect(world.kinds()).toEqual(["suspect", "recovered", "suspect"]);
});

test("the restart is requested only after the stall report is captured", () => {
  const world = new World();
  world.pollFor(1000);
  expect(world.kinds()).toEqual(["suspect", "accuse"]);
  world.captured();
  expect(world.kinds()).toEqual(["suspect", "accuse", "bounce"]);
});

test("a heartbeat while the stall report is being captured cancels the restart, even if no poll has seen it", () => {
  const seen = new World();
  seen.pollFor(1000);
  seen.beat();
  seen.poll(50);
  seen.captured();
  expect(seen.kinds()).toEqual(["suspect", "accuse", "recovered"]);
  const unseen = new World();
  unseen.pollFor(1000);
  unseen.beat();
  unseen.captured();
  unseen.poll(50);
  expect(unseen.kinds()).toEqual(["suspect", "accuse", "recovered"]);
});

test("the restart is requested when capturing the stall report times out", () => {
  const world = new World();
  world.pollFor(1000);
  world.pollFor(350);
  expect(world.kinds()).toEqual(["suspect", "accuse"]);
  world.poll(50);
  expect(world.kinds()).toEqual(["suspect", "accuse", "bounce"]);
});

test("an event loop whose stall action is report is reported once per stall", () => {
  const world = new World({ action: "report" });
  world.pollFor(1000);
  world.captured();
  world.pollFor(5000);
  expect(world.kinds()).toEqual(["suspect", "accuse", "report"]);
  world.beat();
  world.poll(50);
  expect(world.outputs.at(-1)).toEqual({ kind: "recovered", loop: 0, from: "acted" });
  world.pollFor(1000);
  world.captured();
  expect(world.kinds().slice(4)).toEqual(["suspect", "accuse", "report"]);
});

test("a change of the configured stall action applies to the stall in progress", () => {
  const world = new World({ action: "report" });
  world.pollFor(1000);
  world.detector.handle({ kind: "action", loop: 0, action: "bounce" }, world.nowMs);
  world.captured();
  expect(world.kinds()).toEqual(["suspect", "accuse", "bounce"]);
});

test.each([
  ["process stopped or starved: both clocks advanced", { monotonicMs: 3000, wallMs: 3000 }],
  ["host suspended: only the wall clock advanced", { monotonicMs: 50, wallMs: 3_600_000 }],
  ["only the monotonic clock jumped", { monotonicMs: 3000, wallMs: 50 }],
  ["the wall clock was set back", { monotonicMs: 50, wallMs: -3_600_000 }],
])("a watchdog poll that runs late does not declare a stall (%s)", (_why, jump) => {
  const world = new World();
  world.pollFor(950);
  world.poll(jump.monotonicMs, jump.wallMs);
  expect(world.outputs).toEqual([{ kind: "overslept", ...jump }]);
  world.pollFor(950);
  expect(world.kinds()).toEqual(["overslept"]);
  world.poll(50);
  expect(world.kinds()).toEqual(["overslept", "suspect", "accuse"]);
});

test("a late watchdog poll during the random delay before a stall is declared cancels the suspected stall", () => {
  const world = new World({ jittersMs: [200, 200] });
  world.pollFor(1100);
  world.poll(900);
  world.pollFor(950);
  expect(world.kinds()).toEqual(["suspect", "overslept"]);
});

test("a stall is detected even if polls are repeatedly late", () => {
  const world = new World();
  let rounds = 0;
  while (!world.kinds().includes("accuse") && rounds < 20) {
    world.pollFor(500);
    world.poll(400);
    rounds++;
  }
  expect(rounds).toBe(6);
});

test("a slightly late watchdog poll that sees no heartbeat still counts towards a stall", () => {
  const world = new World();
  for (let poll = 0; poll < 4; poll++) world.poll(290);
  expect(world.kinds()).toEqual(["suspect", "accuse"]);
});

test("a stall requires three consecutive polls without a heartbeat, however short the stall timeout", () => {
  const world = new World({ steadyMs: 10 });
  world.pollFor(100);
  expect(world.kinds()).toEqual([]);
  world.poll(50);
  expect(world.kinds()).toEqual(["suspect", "accuse"]);
});

test.each([0.5, 0.1, 1 / 65, 0.001])(
  "a busy event loop with a CPU share of %d is declared stalled once its CPU time reaches the stall timeout",
  (share) => {
    const world = new World({ state: "runnable" });
    world.pollUntilStalled(() => (world.ranMs += 50 * share));
    expect(world.ranMs).toBeGreaterThanOrEqual(999);
    expect(world.ranMs).toBeLessThanOrEqual(1_050);
  },
);

test("a loop that waits for a CPU is reported as unresponsive but never as stalled", () => {
  const world = new World({ state: "runnable" });
  world.pollFor(600_000);
  expect(world.kinds()).toEqual([]);
  expect(world.detector.unresponsiveMs(0)).toBe(600_000);
});

test("time spent waiting for a CPU does not count towards a stall, even if the thread is asleep when polled", () => {
  const world = new World();
  for (let poll = 0; poll < 40; poll++) {
    world.starvedMs += 40;
    world.poll(50);
  }
  expect(world.detector.silentMs(0)).toBe(400);
});

test("a thread's sleep does not count towards a stall while another thread was waiting for a CPU", () => {
  const world = new World();
  world.pollFor(900);
  world.longestWaitMs = 900;
  world.poll(50);
  world.longestWaitMs = 0;
  expect(world.detector.silentMs(0)).toBe(50);
  world.pollFor(900);
  expect(world.kinds()).toEqual([]);
  world.poll(50);
  expect(world.kinds()).toEqual(["suspect", "accuse"]);
});

test("a deadlock is detected after eight times the stall timeout even if other threads always wait for a CPU", () => {
  const world = new World();
  world.longestWaitMs = 50;
  expect(world.pollUntilStalled()).toBe(8_000);
});

test.each([
  { state: "runnable", ranMs: 100, polls: 10 },
  { state: "asleep", ranMs: 0, polls: 60 },
] as const)(
  "a stalled thread that is $state is detected even if every poll is late",
  ({ state, ranMs, polls }) => {
    const world = new World({ state });
    expect(world.pollUntilStalled(() => (world.ranMs += ranMs), 1_000)).toBe(polls * 1_000);
  },
);

test("a virtual machine pause that is charged as CPU time is not treated as a stall", () => {
  const world = new World({ state: "runnable" });
  world.pollFor(100);
  world.ranMs += 60_000;
  world.poll(60_000);
  world.pollFor(500);
  expect(world.kinds()).toEqual(["overslept"]);
});

test.each([
  { phase: "boot", state: "runnable", ranShare: 1, foundMs: 15_000 },
  { phase: "boot", state: "asleep", ranShare: 0, foundMs: 15_000 },
  { phase: "boot", state: "runnable", ranShare: 0.2, foundMs: 75_000 },
  { phase: "boot", state: "disk", ranShare: 0, foundMs: Infinity },
  { phase: "steady", state: "disk", ranShare: 0, foundMs: Infinity },
  { phase: "steady", state: "disk", ranShare: 1, foundMs: 1_000 },
] as const)(
  "in phase $phase, a thread in state $state with a CPU share of $ranShare is declared stalled after $foundMs ms",
  ({ phase, state, ranShare, foundMs }) => {
    const world = new World({ phase, state });
    expect(world.pollUntilStalled(() => (world.ranMs += 50 * ranShare))).toBe(foundMs);
  },
);

test("isStillStalled returns false once the stalled event loop sends a heartbeat", () => {
  const world = new World({ action: "report" });
  world.pollUntilStalled();
  const [stall] = world.outputs.flatMap((output) => (output.kind === "accuse" ? output.stall : []));
  assert(stall !== undefined);
  expect(world.detector.isStillStalled(stall, world.beats)).toBe(true);
  world.beat();
  expect(world.detector.isStillStalled(stall, world.beats)).toBe(false);
  world.poll(50);
  expect(world.detector.isStillStalled(stall, world.beats)).toBe(false);
});

test("an event loop is not watched before it attaches or after it detaches", () => {
  const world = new World();
  world.isWatched = false;
  world.pollFor(60_000);
  expect(world.kinds()).toEqual([]);
  world.isWatched = true;
  world.poll(50);
  world.pollFor(950);
  world.isWatched = false;
  world.pollFor(5_000);
  expect(world.kinds()).toEqual([]);
});

test("replacing a stalled event loop's thread clears the stall and restarts the stall timeout", () => {
  const world = new World({ action: "report" });
  world.pollFor(1000);
  world.captured();
  world.isWatched = false;
  world.pollFor(5_000);
  expect(world.kinds()).toEqual(["suspect", "accuse", "report", "left"]);
  world.detector.handle({ kind: "action", loop: 0, action: "bounce" }, world.nowMs);
  world.isWatched = true;
  world.beat();
  world.poll(50);
  world.pollFor(950);
  expect(world.kinds()).toHaveLength(4);
  world.poll(50);
  world.captured();
  expect(world.kinds().slice(4)).toEqual(["suspect", "accuse", "bounce"]);
});

test.each([
  ["boot", false, 4],
  ["load", false, 4],
  ["steady", true, 4],
  ["steady", false, 1],
] as const)(
  "with a startup scale of 4, the budget of phase %s (starting: %s) is multiplied by %d",
  (phase, isStarting, factor) => {
    const world = new World({ phase });
    world.startup = { startupScale: 4, isStarting };
    expect(world.pollUntilStalled()).toBe(STALL_BUDGETS[phase] * factor);
  },
);

test("each replacement of a thread that stalls while loading gets twice the time, up to a bound", () => {
  const world = new World({ phase: "boot", action: "report" });
  const factors = Array.from({ length: 6 }, () => {
    const elapsedMs = world.pollUntilStalled();
    world.captured();
    world.beat();
    world.poll(50);
    return elapsedMs / STALL_BUDGETS.boot;
  });
  expect(factors).toEqual([1, 2, 4, 8, 16, 16]);
  expect(world.detector.budgetMs(0, "steady")).toBe(STALL_BUDGETS.steady);
});

test("each event loop is tracked independently", () => {
  const detector = new StallDetector({
    loops: [
      { action: "bounce", budgets: STALL_BUDGETS },
      { action: "report", budgets: { ...STALL_BUDGETS, steady: 300 } },
    ],
    nextJitterMs: () => 0,
  });
  const base = { isWatched: true, phase: "steady", signs: null, thread: null } as const;
  for (let at = 0; at <= 400; at += 50) {
    const loops = [
      { ...base, beats: at },
      { ...base, beats: 1 },
    ];
    detector.handle({ kind: "poll", wallMs: at, loops }, at);
  }
  expect(
    detector.drain().map((output) => [output.kind, "stall" in output && output.stall.loop]),
  ).toEqual([
    ["suspect", 1],
    ["accuse", 1],
  ]);
  expect(detector.silentMs(0)).toBe(0);
});

test("overdueMs allows for the normal interval between an idle event loop's liveness signals, but not for missed heartbeats", () => {
  const world = new World({ signs: 1, steadyMs: 60_000 });
  world.turnFor(600);
  expect(world.detector.overdueMs(0)).toBe(0);
  world.turnFor(200);
  expect(world.detector.overdueMs(0)).toBe(200);
  const silent = new World({ signs: 1, steadyMs: 60_000 });
  silent.pollFor(200);
  expect(silent.detector.overdueMs(0)).toBe(200);
});

test("an event loop that sends heartbeats but neither progresses nor idles for the whole stall timeout is treated as stalled", () => {
  const world = new World({ signs: 1 });
  world.turnFor(950);
  expect(world.kinds()).toEqual([]);
  world.turnFor(50);
  expect(world.kinds()).toEqual(["suspect", "accuse"]);
  expect(world.outputs[1]).toMatchObject({
    stall: { loop: 0, isLivelock: true, phase: "steady", budgetMs: 1000, silentMs: 1000 },
  });
  expect(world.detector.silentMs(0)).toBe(0);
  expect(world.detector.noProgressMs(0)).toBe(1000);
  world.captured();
  expect(world.kinds()).toEqual(["suspect", "accuse", "bounce"]);
});

test("progress or idle time once per stall timeout prevents a livelock report, and cancels one that is being captured", () => {
  const world = new World({ signs: 1 });
  for (let round = 0; round < 10; round++) {
    world.turnFor(950);
    world.signs = (world.signs ?? 0) + 1;
  }
  world.turnFor(50);
  expect(world.kinds()).toEqual([]);
  world.turnFor(1000);
  expect(world.kinds()).toEqual(["suspect", "accuse"]);
  world.signs = (world.signs ?? 0) + 1;
  world.captured();
  world.turnFor(50);
  expect(world.kinds()).toEqual(["suspect", "accuse", "recovered"]);
});

test("an event loop without a progress counter is checked only for heartbeats", () => {
  const world = new World({ signs: null });
  world.turnFor(60_000);
  expect(world.kinds()).toEqual([]);
});

test("a blocked loop is reported once, as a stall and not a livelock, even if it was busy before", () => {
  for (const busyMs of [0, 300, 700]) {
    const world = new World({ signs: 1 });
    world.turnFor(busyMs);
    world.pollFor(1000);
    world.captured();
    world.pollFor(5000);
    expect(world.kinds()).toEqual(["suspect", "accuse", "bounce"]);
    expect(world.outputs[1]).toMatchObject({ stall: { isLivelock: false } });
  }
});

test("late polls and CPU starvation are discounted for livelocks as they are for stalls", () => {
  const overslept = new World({ signs: 1 });
  overslept.turnFor(950);
  overslept.beat();
  overslept.poll(3000);
  overslept.turnFor(950);
  expect(overslept.kinds()).toEqual(["overslept"]);
  const starved = new World({ signs: 1 });
  for (let poll = 0; poll < 40; poll++) {
    starved.starvedMs += 50;
    starved.turnFor(50);
  }
  expect(starved.kinds()).toEqual([]);
});

test.each([
  { isHelperBusy: false, periodMs: 50, expectedMs: 1_000 },
  { isHelperBusy: true, periodMs: 50, expectedMs: 8_000 },
  { isHelperBusy: true, periodMs: 500, expectedMs: 8_000 },
])(
  "a loop that spins is reported after $expectedMs ms of CPU time if isHelperBusy is $isHelperBusy and polls are $periodMs ms apart",
  ({ isHelperBusy, periodMs, expectedMs }) => {
    const world = new World({ signs: 1, state: "runnable" });
    world.isHelperBusy = isHelperBusy;
    world.pollUntilStalled(() => {
      world.beat();
      world.ranMs += 10;
    }, periodMs);
    expect(world.ranMs).toBe(expectedMs);
  },
);

test("a busy V8 helper thread does not delay the report of a blocked loop", () => {
  const world = new World({ signs: 1, state: "runnable" });
  world.isHelperBusy = true;
  expect(world.pollUntilStalled(() => (world.ranMs += 50))).toBe(1_000);
});

test("the next poll is due one period after the last", () => {
  const world = new World();
  world.poll(50);
  expect(world.detector.deadlineMs()).toBe(world.nowMs + 50);
});

test("an event loop with at least one heartbeat per stall timeout is never declared stalled, however the clocks jump", async () => {
  const interval = fc.record({
    monotonicMs: fc.integer({ min: 1, max: 4000 }),
    wallMs: fc.integer({ min: -4000, max: 4000 }),
  });
  await fc.assert(
    fc.property(fc.array(interval, { maxLength: 200 }), (intervals) => {
      const world = new World();
      let sinceBeatMs = 0;
      for (const { monotonicMs, wallMs } of intervals) {
        sinceBeatMs += monotonicMs;
        if (sinceBeatMs >= STALL_BUDGETS.steady) {
          world.beat();
          sinceBeatMs = 0;
        }
        world.poll(monotonicMs, wallMs);
      }
      expect(world.kinds().filter((kind) => kind !== "overslept")).toEqual([]);
    }),
  );
});

interface WorldOptions {
  readonly phase?: LoopPhase;
  readonly action?: "bounce" | "report";
  readonly jittersMs?: readonly number[];
  readonly steadyMs?: number;
  readonly signs?: number | null;
  readonly state?: ThreadTimes["state"];
}

class World {
  readonly detector: StallDetector;
  readonly outputs: StallOutput[] = [];
  nowMs = 10_000;
  wallMs = 1_700_000_000_000;
  beats = 1;
  phase: LoopPhase;
  isWatched = true;
  signs: number | null;
  ranMs = 0;
  starvedMs = 0;
  longestWaitMs = 0;
  isHelperBusy = false;
  startup = { startupScale: 1, isStarting: false };
  readonly state: ThreadTimes["state"];

  constructor(options: WorldOptions = {}) {
    const jittersMs = [...(options.jittersMs ?? [])];
    const budgets = { ...STALL_BUDGETS, steady: options.steadyMs ?? STALL_BUDGETS.steady };
    this.phase = options.phase ?? "steady";
    this.signs = options.signs ?? null;
    this.state = options.state ?? "asleep";
    this.detector = new StallDetector({
      loops: [{ action: options.action ?? "bounce", budgets }],
      nextJitterMs: () => jittersMs.shift() ?? 0,
    });
    this.poll(0);
  }

  beat(): void {
    this.beats++;
  }

  poll(monotonicMs: number, wallMs = monotonicMs): void {
    this.nowMs += monotonicMs;
    this.wallMs += wallMs;
    const { isWatched, beats, phase, signs, ranMs, starvedMs, state, longestWaitMs } = this;
    const loops = [{ isWatched, beats, phase, signs, thread: { ranMs, starvedMs, state } }];
    const poll = { wallMs: this.wallMs, loops, longestWaitMs, isHelperBusy: this.isHelperBusy };
    this.detector.handle({ kind: "poll", ...poll, ...this.startup }, this.nowMs);
    this.outputs.push(...this.detector.drain());
  }

  pollFor(totalMs: number): void {
    for (let at = 0; at < totalMs; at += 50) this.poll(50);
  }

  /**
   * Returns the time until a stall is declared, or Infinity if that does not happen within an hour.
   */
  pollUntilStalled(beforePoll?: () => void, periodMs = 50): number {
    for (let elapsedMs = periodMs; elapsedMs <= 3_600_000; elapsedMs += periodMs) {
      beforePoll?.();
      this.poll(periodMs);
      if (this.outputs.at(-1)?.kind === "accuse") return elapsedMs;
    }
    return Infinity;
  }

  /** Sends heartbeats and polls for `totalMs` without recording any progress. */
  turnFor(totalMs: number): void {
    for (let at = 0; at < totalMs; at += 50) {
      this.beat();
      this.poll(50);
    }
  }

  captured(): void {
    const accused = this.outputs.findLast((output) => output.kind === "accuse");
    const isLivelock = accused?.kind === "accuse" && accused.stall.isLivelock;
    const beats = isLivelock ? (this.signs ?? 0) : this.beats;
    this.detector.handle({ kind: "captured", loop: 0, isLivelock, beats }, this.nowMs);
    this.outputs.push(...this.detector.drain());
  }

  kinds(): string[] {
    return this.outputs.map((output) => output.kind);
  }
}
