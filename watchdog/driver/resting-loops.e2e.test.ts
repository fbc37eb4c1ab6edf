import { existsSync, mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Worker } from "node:worker_threads";
import { expect, onTestFinished, test } from "vitest";
import { allocateLoops, CELL, loopRegion, readLoop } from "../core/shared-layout.ts";
import type { RestingLoopData } from "./resting-loop-fixture.ts";
import { RestingLoops } from "./resting-loops.ts";

test.each(["a computation", "a lock", "a child process"])(
  "the first check of a resting loop that %s blocks counts no beat, and ends the rest",
  async (kind) => {
    const { loops, region, worker, data, release } = await startResting();
    worker.postMessage(kind);
    const isBlocked = (): boolean =>
      kind === "a child process"
        ? existsSync(`${data.releaseFile}.wait`)
        : Atomics.load(data.isBlocked, 0) === 1;
    await expect.poll(isBlocked, POLLING).toBe(true);
    const { beats, progress } = readLoop(region);
    expect(loops.check(0)).toBe(false);
    expect(readLoop(region)).toMatchObject({ beats, progress });
    expect(region.cells[CELL.resting]).toBe(0);
    release();
    await expect.poll(() => loops.check(0), POLLING).toBe(true);
    expect(readLoop(region).progress).toBeGreaterThan(progress);
  },
);

test("a resting loop whose own beats have stopped is not trusted to be waiting for events", async () => {
  const { loops } = await startResting();
  let nowMs = 0;
  const checkTwice = () => [loops.check((nowMs += 2_000)), loops.check((nowMs += 2_000))].join();
  // Only a check that follows one of the loop's beats passes.
  await expect.poll(checkTwice, POLLING).toBe("true,false");
});

/** Resolves when a check has found the loop of a new thread waiting for events. */
async function startResting() {
  const directory = mkdtempDisposableSync(join(tmpdir(), "patina-resting-"));
  const data: RestingLoopData = {
    plan: { buffer: allocateLoops(1), loop: 0 },
    isBlocked: new Int32Array(new SharedArrayBuffer(4)),
    releaseFile: join(directory.path, "release"),
  };
  const region = loopRegion(data.plan.buffer, 0);
  const loops = new RestingLoops([region]);
  const worker = new Worker(new URL("resting-loop-fixture.ts", import.meta.url), {
    workerData: data,
  });
  const release = (): void => {
    writeFileSync(data.releaseFile, "");
    Atomics.store(data.isBlocked, 0, 0);
    Atomics.notify(data.isBlocked, 0);
  };
  onTestFinished(async () => {
    release();
    await worker.terminate();
    directory.remove();
  });
  await expect.poll(() => readLoop(region).isWatched && loops.check(0), POLLING).toBe(true);
  return { loops, region, worker, data, release };
}

const POLLING = { timeout: 60_000, interval: 20 };
