import { expect, test } from "vitest";
import { IdleMemoryPolicy, type MemoryStep, type ThreadWork } from "./idle-memory-policy.ts";

test("an idle thread collects garbage twice, returns free memory to the OS, and then does nothing while its heap stays small", () => {
  const steps = run([...times(5, [0, 40]), ...times(1_000, [0, 20])]);
  expect(steps.slice(0, 6)).toEqual(["none", "none", "none", "shrink", "shrink", "trim"]);
  expect(new Set(steps.slice(6))).toEqual(new Set(["none"]));
});

test.each([0.03, 0.5, 1])(
  "a thread with an event loop utilization of %d never gets an idle garbage collection",
  (utilisation) => {
    expect(new Set(run(times(100, [utilisation, 400])))).toEqual(new Set(["none"]));
  },
);

test("a thread that applies a steady stream of changes is not idle until the stream ends", () => {
  const steps = run([...times(100, [0.01, 40]), ...times(4, [0, 40])], "changes");
  expect(steps.indexOf("shrink")).toBe(103);
});

test("a thread that runs the health checks of a few hundred machines returns its memory", () => {
  expect(run(times(6, [0.04, 50]), "checks").slice(3)).toEqual(["shrink", "shrink", "trim"]);
  expect(new Set(run(times(100, [0.08, 50]), "checks"))).toEqual(new Set(["none"]));
});

test("an idle memory cleanup continues despite its own CPU use, but stops when the thread becomes busy", () => {
  expect(run([...times(4, [0, 40]), ...times(2, [0.05, 20])]).slice(4)).toEqual(["shrink", "trim"]);
  expect(run([...times(4, [0, 40]), [0.5, 40], [0, 40]]).slice(4)).toEqual(["none", "none"]);
});

test("slow garbage collections do not make an idle thread repeat its memory cleanup", () => {
  const steps = run([...times(4, [0, 40]), ...times(2, [0.15, 20]), ...times(1_000, [0, 20])]);
  expect(steps.filter((step) => step !== "none")).toEqual(["shrink", "shrink", "trim"]);
});

test("idle memory cleanups become less frequent for a thread whose heap keeps growing, until the thread has been busy", () => {
  const growing = Array.from({ length: 2_000 }, (_, at): Sample => [0.01, at]);
  const steps = run([...growing, [1, 3_000], ...times(4, [0, 3_000])]);
  expect(steps.flatMap((step, at) => (step === "trim" ? at : []))).toEqual([
    6, 24, 90, 348, 650, 952, 1_254, 1_556, 1_858,
  ]);
  expect(steps.at(-1)).toBe("shrink");
});

test("an idle thread's heap is not shrunk while other threads keep the process's cores busy", () => {
  const steps = run([...times(100, [0, 40, 0.5]), ...times(4, [0, 40, 0.1])]);
  expect(steps.indexOf("shrink")).toBe(103);
});

test("short pauses between bursts do not add up to an idle period", () => {
  const bursts = Array.from({ length: 10 }, () => [...times(3, [0, 40]), ...times(1, [0.03, 40])]);
  expect(new Set(run(bursts.flat()))).toEqual(new Set(["none"]));
});

test("a burst of work soon after an idle memory cleanup delays later cleanups, until there is a long pause", () => {
  let mib = 0;
  const burstThen = (pause: number): Sample[] => [[1, (mib += 10)], ...times(pause, [0, mib])];
  const pauses = [10, 10, 10, 10, 10, 100, 10];
  const steps = run(pauses.flatMap(burstThen));
  const idleSamplesBeforeRound = pauses.map((pause) =>
    steps.splice(0, pause + 1).indexOf("shrink"),
  );
  expect(idleSamplesBeforeRound).toEqual([4, 4, -1, -1, -1, 16, 4]);
});

type Sample = readonly [utilisation: number, heapMiB: number, processLoad?: number];

function times(count: number, sample: Sample): Sample[] {
  return Array.from({ length: count }, () => sample);
}

function run(samples: readonly Sample[], work?: ThreadWork): MemoryStep[] {
  const policy = new IdleMemoryPolicy(work);
  return samples.map(([utilisation, mib, processLoad = 0]) =>
    policy.next({ utilisation, processLoad, heapBytes: mib * 2 ** 20 }),
  );
}
