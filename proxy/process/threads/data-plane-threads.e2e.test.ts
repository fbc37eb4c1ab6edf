/**
 * Tests how the process is notified of data-plane threads that fail before they serve.
 * tests/hosts/main/threads.e2e.test.ts covers real edges.
 */
import { EventEmitter, once } from "node:events";
import { closeSync, fstatSync, openSync } from "node:fs";
import type { Worker } from "node:worker_threads";
import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { socketsAddonPath } from "#scripts/setup/paths.js";
import { ApiSockets } from "../inherited-fds.ts";
import { shareAddonPath } from "../shared-addon.ts";
import { DataPlaneThreads, type DataPlaneThreadPlan } from "./data-plane-threads.ts";
import { EarlyThreads } from "./early-threads.ts";
import type { DataPlaneThreadData } from "./messages.ts";

shareAddonPath(socketsAddonPath());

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
    onDistanceUpdate: () => undefined,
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

test.runIf(socketsAddonPath() !== undefined)(
  "a data-plane thread is replaced any number of times if each replacement outlasts its probation",
  async () => {
    const events = new EventEmitter();
    const started: { readonly worker: EventEmitter; readonly fd: number }[] = [];
    const adoptOrStart = (_name: string, { fds }: DataPlaneThreadData): Worker => {
      const worker = Object.assign(new EventEmitter(), { postMessage: () => undefined });
      started.push({ worker, fd: fds.http! });
      setImmediate(() => worker.emit("message", { kind: "listening" }));
      return worker as unknown as Worker;
    };
    const threads = new DataPlaneThreads({
      watchdog: {
        recordCrash: () => undefined,
        setAction: (_loop, action) => void events.emit(action),
        markExited: () => undefined,
        startupScale: 1,
        reportStartupTimeout: () => undefined,
      },
      log: createLogger({ level: "error", write: () => undefined, nowMs: Date.now }),
      early: { adoptOrStart } as unknown as EarlyThreads,
      replaceLimitMs: 600_000,
      probationMs: 1,
      onWake: () => undefined,
      onDistanceUpdate: () => undefined,
      onEnded: () => undefined,
      onReplaced: () => undefined,
      onFailure: (error) => void events.emit("error", error),
      onUnrecoverable: (error) => void events.emit("error", error),
    });
    const [fds, spare] = [openFds(), openFds()];
    threads.start({ name: "data-plane-1", data: {} as DataPlaneThreadPlan["data"], fds, spare });
    for (let failure = 0; failure < 5; failure++) {
      // A thread closes its descriptor when it exits. This throws if it was closed before.
      closeSync(started[failure]!.fd);
      started[failure]!.worker.emit("exit", 1);
      await once(events, "report");
    }
    for (const fd of [started[5]!.fd, spare.http]) closeSync(fd);
  },
);

test.runIf(socketsAddonPath() !== undefined)(
  "ApiSockets has an open descriptor for each of any number of replicas",
  () => {
    const api = [openFds().http, openFds().http];
    const sockets = new ApiSockets({ api }, 1);
    for (let replica = 0; replica < 40; replica++) closeSync(sockets.take()[0]!);
    expect(fstatSync(api[1]!).isCharacterDevice()).toBe(true);
    closeSync(api[1]!);
  },
);

function openFds(): { readonly http: number; readonly https: null } {
  return { http: openSync("/dev/null", "r"), https: null };
}
