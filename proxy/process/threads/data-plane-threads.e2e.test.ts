/**
 * Threads that never get to serve: what the process hears of them. Real edges are in
 * tests/threads.e2e.
 */
import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";

import { DataPlaneThreads, type DataPlaneThreadPlan } from "./data-plane-threads.ts";

const NO_SOCKETS = { http: null, https: null };

test("a thread that is not replaced in time is a matter for the whole process, as is a second end", async () => {
  const hopeless = Promise.withResolvers<Error>();
  const failure = Promise.withResolvers<Error>();
  const crashes: string[] = [];
  const threads = new DataPlaneThreads({
    watchdog: {
      recordCrash: (loop, _error, action) => void crashes.push(`${loop} ${action}`),
      setAction: () => undefined,
      noteEnd: () => undefined,
    },
    log: createLogger({ level: "error", write: () => undefined, nowMs: Date.now }),
    replaceLimitMs: 1,
    onWake: () => undefined,
    onHostMoved: () => undefined,
    onEnded: () => undefined,
    onReplaced: () => expect.fail("nothing serves here"),
    onFailure: failure.resolve,
    onHopeless: hopeless.resolve,
  });
  // Without its data it ends as soon as it looks for them.
  const data = {} as DataPlaneThreadPlan["data"];
  threads.start({ name: "data-plane-1", data, fds: NO_SOCKETS, spare: NO_SOCKETS });
  expect((await hopeless.promise).message).toBe(
    "no thread accepts in the place of data-plane-1 after 1 ms",
  );
  expect((await failure.promise).message).toMatch(/data-plane-1 thread ended .*cannot be replaced/);
  expect(crashes).toEqual(["data-plane-1 report", "data-plane-1 bounce"]);
});
