import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { every } from "./periodic-task.ts";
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
