import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { RetiredEdges } from "./retired-edges.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test("each edge process that an upgrade has replaced is killed at its own drain timeout, unless it has exited", async () => {
  const edges = new RetiredEdges(1_000);
  const [stuck, exiting] = [retire(edges), retire(edges)];
  await vi.advanceTimersByTimeAsync(500);
  const later = retire(edges);
  exiting.exit();
  await vi.advanceTimersByTimeAsync(500);
  expect(stuck.received).toEqual(["SIGTERM", "SIGKILL"]);
  expect([exiting.received, later.received]).toEqual([["SIGTERM"], ["SIGTERM"]]);
});

test("the first stop request closes the idle connections of replaced edge processes, and the second kills the processes", () => {
  const edges = new RetiredEdges(1_000);
  const { received } = retire(edges);
  edges.stop();
  edges.stop();
  expect(received).toEqual(["SIGTERM", "closeIdle", "SIGKILL"]);
});

test("at most eight replaced edge processes drain at the same time", async () => {
  const edges = new RetiredEdges(1_000);
  const all = Array.from({ length: 8 }, () => retire(edges));
  expect(edges.isFull(100)).toBe(true);
  for (const { exit } of all) exit();
  await edges.exited();
  expect(edges.isFull()).toBe(false);
});

test("a memory budget lowers the number of replaced edge processes that drain at the same time", () => {
  const edges = new RetiredEdges(1_000);
  retire(edges);
  expect([edges.isFull(1), edges.isFull(2), edges.isFull()]).toEqual([true, false, false]);
});

function retire(edges: RetiredEdges) {
  const received: string[] = [];
  const record = (message: string): void => void received.push(message);
  const { promise, resolve: exit } = Promise.withResolvers<void>();
  edges.add({ signal: record, send: record }, promise);
  return { received, exit };
}
