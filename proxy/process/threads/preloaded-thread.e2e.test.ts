import { once } from "node:events";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { PreloadedThread } from "./preloaded-thread.ts";

test("start uses the preloaded thread once, even if it is still loading, and then a new thread", async () => {
  using setup = createThread("wasPreloaded = true");
  const loaded = setup.preload();
  expect(await setup.run("first")).toEqual({ name: "first", wasPreloaded: true });
  await loaded;
  expect(await setup.run("second")).toEqual({ name: "second", wasPreloaded: false });
  expect(setup.lines).toEqual([]);
});

test("after a crash during the preload, which is logged, start uses a new thread", async () => {
  using setup = createThread('throw new Error("cannot load")');
  await setup.preload();
  expect(setup.lines).toEqual([expect.stringMatching(/warm-up-failed.*cannot load/)]);
  expect(await setup.run("first")).toEqual({ name: "first", wasPreloaded: false });
});

/** Creates a thread whose preload runs the statement `load`, and which reports its data and exits. */
function createThread(load: string) {
  const directory = mkdtempDisposableSync(join(tmpdir(), "patina-preload-"));
  const entry = join(directory.path, "entry.mjs");
  const code = `
    import { parentPort, workerData } from "node:worker_threads";
    import { receiveWorkerData } from ${JSON.stringify(new URL("./preloaded-thread.ts", import.meta.url))};
    let wasPreloaded = false;
    await receiveWorkerData(async () => { ${load}; });
    parentPort.postMessage({ name: workerData.name, wasPreloaded });`;
  writeFileSync(entry, code);
  const thread = new PreloadedThread(pathToFileURL(entry), { name: "test", execArgv: [] });
  const lines: string[] = [];
  const log = createLogger({ level: "warn", write: (line) => lines.push(line), nowMs: Date.now });
  return {
    lines,
    preload: () => thread.preload(log),
    run: async (name: string): Promise<unknown> =>
      (await once(thread.start({ name }), "message"))[0],
    [Symbol.dispose]: () => directory.remove(),
  };
}
