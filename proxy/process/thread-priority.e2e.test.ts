import { execFile } from "node:child_process";
import { getPriority } from "node:os";
import { promisify } from "node:util";
import { expect, test } from "vitest";

test.runIf(process.platform === "linux").each([
  [
    "lowers the store and replica threads that start later, but not those that serve requests",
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
      prioritizeRequests({ startsMachines: ${startsMachines}, startupMs: 1 });
      await sleep(5);
      const threads = ["data-plane-1", "store", "replica"].map(start);
      await Promise.all(threads.map(priorityOf));
      // All threads have their names by now, however slowly they have started.
      start("query");
      await sleep(1);
      await sleep(5);
      console.log(JSON.stringify([getPriority(), ...(await Promise.all(threads.map(priorityOf)))]));
      process.exit(0);`;
  const args = ["--input-type=module", "--eval", script];
  const { stdout } = await promisify(execFile)(process.execPath, args);
  expect(JSON.parse(stdout)).toEqual([base, base, lowered, startsMachines ? base : lowered]);
});
