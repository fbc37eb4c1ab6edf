import { EventEmitter } from "node:events";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { superviseSource } from "./source-supervision.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test("a source's thread that keeps exiting is restarted after 2 to 30 seconds", async () => {
  const { workers } = supervise();
  for (const waitMs of [2_000, 4_000, 8_000, 16_000, 30_000, 30_000]) {
    const started = workers.length;
    workers.at(-1)!.emit("exit");
    await vi.advanceTimersByTimeAsync(waitMs - 1);
    expect(workers).toHaveLength(started);
    await vi.advanceTimersByTimeAsync(1);
    expect(workers).toHaveLength(started + 1);
  }
});

test("a source that is stopped during the backoff starts no thread", async () => {
  const { workers, release } = supervise();
  workers[0]!.emit("exit");
  await vi.advanceTimersByTimeAsync(1_000);
  release();
  await vi.advanceTimersByTimeAsync(60_000);
  expect(workers).toHaveLength(1);
});

test("the exit of a stopped source's thread causes no restart", async () => {
  const { workers, release } = supervise();
  release();
  workers[0]!.emit("exit");
  await vi.advanceTimersByTimeAsync(60_000);
  expect(workers).toHaveLength(1);
});

function supervise() {
  const workers: EventEmitter[] = [];
  const release = superviseSource(() => {
    const worker = new EventEmitter();
    workers.push(worker);
    return worker;
  });
  return { workers, release };
}
