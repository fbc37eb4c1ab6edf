import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { evenPauses, pollUntil, resendQuery } from "./edge-queries.ts";

beforeEach(() => void vi.useFakeTimers({ now: 0 }));
afterEach(() => void vi.useRealTimers());

test("a query without a response is resent after each pause, and times out after the last", async () => {
  const sentAtMs: number[] = [];
  const query = resendQuery({ pausesMs: [20, 80, 200], send: () => sentAtMs.push(Date.now()) > 0 });
  const finished = query.then((response) => ({ response, atMs: Date.now() }));
  await vi.advanceTimersByTimeAsync(1_000);
  expect(sentAtMs).toEqual([0, 20, 100]);
  expect(await finished).toEqual({ response: undefined, atMs: 300 });
});

test("a response, even null, ends a query during its pause and leaves no timer", async () => {
  const { promise: response, resolve } = Promise.withResolvers<null>();
  const send = vi.fn((_attempt: number) => true);
  const query = resendQuery({ pausesMs: evenPauses(5, 100), send, response });
  await vi.advanceTimersByTimeAsync(150);
  resolve(null);
  expect(await query).toBeNull();
  await vi.advanceTimersByTimeAsync(0);
  expect(send.mock.calls).toEqual([[0], [1]]);
  expect(vi.getTimerCount()).toBe(0);
});

test("a query that cannot be sent is abandoned without a pause", async () => {
  const send = vi.fn(() => false);
  expect(await resendQuery({ pausesMs: evenPauses(5, 100), send })).toBeUndefined();
  expect(send).toHaveBeenCalledOnce();
});

test("pollUntil polls with growing pauses until it has a result", async () => {
  const polledAtMs: number[] = [];
  const result = pollUntil({ firstMs: 20, maxMs: 50 }, () =>
    Promise.resolve(polledAtMs.push(Date.now()) === 5 ? "done" : undefined),
  );
  await vi.advanceTimersByTimeAsync(1_000);
  expect(await result).toBe("done");
  expect(polledAtMs).toEqual([0, 20, 60, 110, 160]);
});

test("pollUntil polls again immediately if it is woken during a pause", async () => {
  const wakes: (() => void)[] = [];
  const result = pollUntil({ firstMs: 1_000, maxMs: 1_000 }, (wake) =>
    Promise.resolve(wakes.push(wake) === 2 ? Date.now() : undefined),
  );
  await vi.advanceTimersByTimeAsync(10);
  wakes[0]!();
  expect(await result).toBe(10);
});
