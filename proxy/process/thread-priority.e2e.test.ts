import { execFile } from "node:child_process";
import { getPriority } from "node:os";
import { promisify } from "node:util";
import { expect, test } from "vitest";

test.runIf(process.platform === "linux")(
  "prioritizeRequests lowers a store thread that starts later, but not the threads that serve requests",
  async () => {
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
      prioritizeRequests(1);
      await sleep(5);
      const [store, plane] = [start("store"), start("data-plane-1")];
      await Promise.all([priorityOf(store), priorityOf(plane)]);
      // Both threads have their names by now, however slowly they have started.
      start("query");
      await sleep(1);
      await sleep(5);
      console.log(JSON.stringify([getPriority(), await priorityOf(plane), await priorityOf(store)]));
      process.exit(0);`;
    const args = ["--input-type=module", "--eval", script];
    const { stdout } = await promisify(execFile)(process.execPath, args);
    expect(JSON.parse(stdout)).toEqual([base, base, lowered]);
  },
);
