/**
 * Tests how the process is notified of data-plane threads that fail before they serve.
 * tests/main/threads.e2e.test.ts covers real edges.
 */
import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";

import { DataPlaneThreads, type DataPlaneThreadPlan } from "./data-plane-threads.ts";
import { EarlyThreads } from "./early-threads.ts";

const NO_SOCKETS = { http: null, https: null };

test("a data-plane thread that is not replaced in time, or that crashes twice, fails the process", async () => {
  const unrecoverable = Promise.withResolvers<Error>();
  const failure = Promise.withResolvers<Error>();
  const crashes: string[] = [];
  let timeouts = 0;
  const log = createLogger({ level: "error", write: () => undefined, nowMs: Date.now });
  const threads = new DataPlaneThreads({
    watchdog: {
      recordCrash: (loop, _error, action) => void crashes.push(`${loop} ${action}`),
      setAction: () => undefined,
      markExited: () => undefined,
      startupScale: 2,
      reportStartupTimeout: () => void (timeouts += 1),
    },
    log,
    early: new EarlyThreads(log),
    replaceLimitMs: 1,
    onWake: () => undefined,
    onHostMoved: () => undefined,
    onEnded: () => undefined,
    onReplaced: () => expect.fail("no thread can start listening"),
    onFailure: failure.resolve,
    onUnrecoverable: unrecoverable.resolve,
  });
  // The thread crashes as soon as it reads this empty `workerData`.
  const data = {} as DataPlaneThreadPlan["data"];
  threads.start({ name: "data-plane-1", data, fds: NO_SOCKETS, spare: NO_SOCKETS });
  expect((await unrecoverable.promise).message).toBe(
    "the replacement for data-plane-1 did not accept connections within 2 ms",
  );
  expect(timeouts).toBe(1);
  expect((await failure.promise).message).toMatch(
    /data-plane-1 thread exited .*cannot be restarted/,
  );
  expect(crashes).toEqual(["data-plane-1 report", "data-plane-1 bounce"]);
});
