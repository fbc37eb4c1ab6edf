/**
 * Fails a test file that leaves an HTTP engine running. Its timer would keep ticking during the files that
 * share the process, and confuse those that control an engine's clock.
 */
import { afterAll, expect } from "vitest";

const { setInterval: start, clearInterval: stop } = globalThis;
/** The timer of each running engine, with the stack that created it. */
const running = new Map<unknown, string>();

Object.assign(globalThis, {
  setInterval(...args: Parameters<typeof start>) {
    const timer = start(...args);
    const { stack = "" } = new Error("an engine was created");
    if (stack.includes("/data-plane/engine.ts")) running.set(timer, stack);
    return timer;
  },
  clearInterval(timer: Parameters<typeof stop>[0]) {
    running.delete(timer);
    stop(timer);
  },
});

afterAll(() => {
  Object.assign(globalThis, { setInterval: start, clearInterval: stop });
  expect([...running.values()]).toEqual([]);
});
