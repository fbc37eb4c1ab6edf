import { once } from "node:events";
import { Worker } from "node:worker_threads";
import { expect, onTestFinished, test } from "vitest";
import { socketsAddonPath } from "#scripts/setup/paths.js";

const addonPath = socketsAddonPath();

test.runIf(addonPath !== undefined)(
  "the addon shrinks the heap of the thread that calls it",
  async () => {
    // The test allocates nothing after creating the garbage, so V8 would wait at least eight
    // seconds before collecting by itself. The 200 heap size checks finish before that.
    const script = `
    const { parentPort, workerData } = require("node:worker_threads");
    const heapMiB = () => require("node:v8").getHeapStatistics().total_physical_size / 2 ** 20;
    const addon = { exports: {} };
    process.dlopen(addon, workerData);
    let garbage = Array.from({ length: 1e6 }, (_, at) => ({ at }));
    const before = heapMiB();
    garbage = null;
    const look = (left) => {
      if (heapMiB() < before / 2 || left === 0) return parentPort.postMessage(heapMiB() / before);
      addon.exports.shrinkHeap();
      addon.exports.trimAllocator();
      setTimeout(look, 25, left - 1);
    };
    setImmediate(look, 200);`;
    const worker = new Worker(script, { eval: true, workerData: addonPath, execArgv: [] });
    onTestFinished(async () => void (await worker.terminate()));
    const [share] = (await once(worker, "message")) as [number];
    expect(share).toBeLessThan(0.5);
  },
);
