import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { adaptively, every, repeat } from "./periodic-task.ts";
import { HOUR_MS } from "./text/duration.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test("a periodic task skips the periods in which its previous run is in progress", async () => {
  const { runs } = start();
  await vi.advanceTimersByTimeAsync(50);
  expect(runs).toHaveLength(1);
  runs[0]?.resolve();
  await vi.advanceTimersByTimeAsync(10);
  expect(runs).toHaveLength(2);
});

test("a periodic task that fails is logged and runs again", async () => {
  const { runs, failures } = start();
  await vi.advanceTimersByTimeAsync(10);
  runs[0]?.reject(new Error("disk full"));
  await vi.advanceTimersByTimeAsync(10);
  expect([runs.length, failures]).toEqual([2, [new Error("disk full")]]);
});

test("a stopped periodic task neither runs again nor logs the failure of its last run", async () => {
  const { runs, failures, task } = start();
  await vi.advanceTimersByTimeAsync(10);
  task.stop();
  runs[0]?.reject(new Error("closed"));
  await vi.advanceTimersByTimeAsync(50);
  expect([runs.length, failures]).toEqual([1, []]);
});

test("a task with a period of hours runs once within minutes of its start, unless it is stopped", async () => {
  const [running, stopped] = [start(6 * HOUR_MS), start(6 * HOUR_MS)];
  await vi.advanceTimersByTimeAsync(59_000);
  expect(running.runs).toHaveLength(0);
  stopped.task.stop();
  await vi.advanceTimersByTimeAsync(121_000);
  expect([running.runs.length, stopped.runs.length]).toEqual([1, 0]);
  running.runs[0]?.resolve();
  await vi.advanceTimersByTimeAsync(6 * HOUR_MS);
  expect(running.runs).toHaveLength(2);
});

test("a task that is local to its host first runs exactly one minute after its start", async () => {
  const task = vi.fn<() => void>();
  every(HOUR_MS, task, () => expect.unreachable(), { isLocal: true });
  await vi.advanceTimersByTimeAsync(59_999);
  expect(task).not.toHaveBeenCalled();
  await vi.advanceTimersByTimeAsync(1);
  expect(task).toHaveBeenCalledOnce();
});

test("tasks with periods of whole seconds share one timer, and each keeps its period", () => {
  const runs: string[] = [];
  const log = (name: string) => () => void runs.push(`${name} ${performance.now()}`);
  {
    using _first = repeat(1_000, log("a"));
    vi.advanceTimersByTime(300);
    using _second = repeat(2_000, log("b"));
    expect(vi.getTimerCount()).toBe(1);
    vi.advanceTimersByTime(3_700);
  }
  expect(runs).toEqual(["a 1000", "a 2000", "b 2000", "a 3000", "a 4000", "b 4000"]);
  expect(vi.getTimerCount()).toBe(0);
});

test("a task that another one stops or starts does not run in the same tick", () => {
  const [stopped, started] = [vi.fn<() => void>(), vi.fn<() => void>()];
  using tasks = new DisposableStack();
  const replace = (): void => {
    second.stop();
    tasks.use(repeat(1_000, started));
  };
  tasks.use(repeat(1_000, replace));
  const second = repeat(1_000, stopped);
  vi.advanceTimersByTime(1_000);
  expect([stopped.mock.calls.length, started.mock.calls.length]).toEqual([0, 0]);
});

test("an adaptive task runs at its short interval only while it has work", async () => {
  const times: number[] = [];
  using _task = adaptively(250, () => Promise.resolve(times.push(performance.now()) < 3));
  await vi.advanceTimersByTimeAsync(2_500);
  expect(times).toEqual([1, 251, 501, 1_000, 2_000]);
});

test("waking an adaptive task runs it soon, but never concurrently or after it has stopped", async () => {
  const runs: PromiseWithResolvers<boolean>[] = [];
  const task = adaptively(250, () => runs[runs.push(Promise.withResolvers()) - 1]!.promise);
  await vi.advanceTimersByTimeAsync(1);
  task.wake();
  await vi.advanceTimersByTimeAsync(2_100);
  expect(runs).toHaveLength(1);
  runs[0]?.resolve(false);
  await vi.advanceTimersByTimeAsync(250);
  expect(runs).toHaveLength(2);
  task.stop();
  runs[1]?.resolve(true);
  task.wake();
  await vi.advanceTimersByTimeAsync(5_000);
  expect(runs).toHaveLength(2);
});

function start(periodMs = 10) {
  const runs: PromiseWithResolvers<void>[] = [];
  const failures: unknown[] = [];
  const run = (): Promise<void> => {
    const result = Promise.withResolvers<void>();
    runs.push(result);
    return result.promise;
  };
  return { runs, failures, task: every(periodMs, run, (error) => void failures.push(error)) };
}
