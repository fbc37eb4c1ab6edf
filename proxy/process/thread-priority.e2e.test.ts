import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { getPriority, release } from "node:os";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { socketsAddonPath } from "#scripts/setup/paths.js";

test.each([
  [
    "lowers the store and replica threads once the edge has caught up, but not those that serve requests",
    false,
  ],
  ["keeps the replica thread's priority if machines would inherit it", true],
])("prioritizeRequests %s", async (_title, startsMachines) => {
  const base = getPriority();
  const lowered = Math.min(base + 3, 19);
  const script = `
      import { once } from "node:events";
      import { getPriority } from "node:os";
      import { setTimeout as sleep } from "node:timers/promises";
      import { Worker } from "node:worker_threads";
      import { prioritizeRequests } from ${JSON.stringify(new URL("./thread-priority.ts", import.meta.url))};
      const code = \`const { parentPort } = require("node:worker_threads");
        parentPort.on("message", () => parentPort.postMessage(require("node:os").getPriority()));\`;
      const start = (name) => new Worker(code, { name, eval: true, execArgv: [] });
      const priorityOf = async (worker) => (worker.postMessage(0), (await once(worker, "message"))[0]);
      const { promise: caughtUp, resolve: catchUp } = Promise.withResolvers();
      prioritizeRequests({ startsMachines: ${startsMachines}, caughtUp, startupMs: 1 });
      await sleep(5);
      const threads = ["data-plane-1", "store", "replica"].map(start);
      await Promise.all(threads.map(priorityOf));
      // All threads have their names by now, however slowly they have started.
      start("query");
      await sleep(1);
      await sleep(5);
      const priorities = async () => [getPriority(), ...(await Promise.all(threads.map(priorityOf)))];
      const before = await priorities();
      catchUp();
      await sleep(5);
      console.log(JSON.stringify([before, await priorities()]));
      process.exit(0);`;
  const args = ["--input-type=module", "--eval", script];
  const { stdout } = await promisify(execFile)(process.execPath, args);
  expect(JSON.parse(stdout)).toEqual([
    [base, base, base, base],
    [base, base, lowered, startsMachines ? base : lowered],
  ]);
});

const addonPath = socketsAddonPath();
const showsSlices =
  existsSync("/proc/self/sched") && release().localeCompare("6.12", "en", { numeric: true }) >= 0;

test.runIf(showsSlices && addonPath !== undefined)(
  "prioritizeRequests gives the shortest time slice only to the threads that serve requests",
  async () => {
    const script = `
      import { once } from "node:events";
      import { setTimeout as sleep } from "node:timers/promises";
      import { Worker } from "node:worker_threads";
      import { shareAddonPath } from ${JSON.stringify(new URL("./shared-addon.ts", import.meta.url))};
      import { prioritizeRequests } from ${JSON.stringify(new URL("./thread-priority.ts", import.meta.url))};
      function ownSlice() {
        const text = process.getBuiltinModule("node:fs").readFileSync("/proc/thread-self/sched", "utf8");
        return /se.slice +: +(.+)/.exec(text)[1];
      }
      const code = \`const { parentPort } = require("node:worker_threads");
        parentPort.on("message", () => parentPort.postMessage((\${ownSlice})()));\`;
      const start = (name) => new Worker(code, { name, eval: true, execArgv: [] });
      const sliceOf = async (worker) => (worker.postMessage(0), (await once(worker, "message"))[0]);
      const initial = ownSlice();
      shareAddonPath(${JSON.stringify(addonPath)});
      prioritizeRequests({ startsMachines: false, caughtUp: Promise.resolve(), startupMs: 1 });
      await sleep(5);
      // These threads inherit the main thread's short slice.
      const threads = ["data-plane-1", "store"].map(start);
      await Promise.all(threads.map(sliceOf));
      start("query");
      await sleep(1);
      await sleep(5);
      console.log(JSON.stringify([initial, ownSlice(), ...(await Promise.all(threads.map(sliceOf)))]));
      process.exit(0);`;
    const args = ["--input-type=module", "--eval", script];
    const { stdout } = await promisify(execFile)(process.execPath, args);
    const [initial, ...slices] = JSON.parse(stdout) as string[];
    expect(slices).toEqual(["100000", "100000", initial]);
  },
);
