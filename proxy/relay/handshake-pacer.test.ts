import { setImmediate as nextIteration } from "node:timers/promises";
import { expect, test, vi } from "vitest";
import { HandshakePacer } from "./handshake-pacer.ts";

test("the pacer starts one handshake of each owner per iteration, the newest first", async () => {
  const pacer = new HandshakePacer();
  const started: string[] = [];
  for (const name of ["a1", "a2", "a3", "a4", "b1", "b2"])
    pacer.schedule(name.charAt(0), () => started.push(name));
  for (const expected of [["a1", "b1"], ["a4", "b2"], ["a3"], ["a2"], []]) {
    expect(started.splice(0)).toEqual(expected);
    await nextIteration();
  }
  pacer.schedule("a", () => started.push("a5"));
  expect(started).toEqual(["a5"]);
});

test("the pacer drops only the handshake that was cancelled while it waited", async () => {
  const pacer = new HandshakePacer();
  const [first, second, third] = [vi.fn(), vi.fn(), vi.fn()];
  for (const start of [first, second, third]) pacer.schedule("a", start);
  pacer.cancel("a", third);
  pacer.cancel("a", first);
  await nextIteration();
  await nextIteration();
  expect([first, second, third].map(({ mock }) => mock.calls.length)).toEqual([1, 1, 0]);
});
