import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { expect, test } from "vitest";

test("countMajorCollections reports the collections of a growing heap", async () => {
  expect(await collectionsWhileGrowing("gc()")).toBeGreaterThan(0);
});

test("after collectInAdvance, the same growth causes no major collection", async () => {
  expect(await collectionsWhileGrowing("collectInAdvance()")).toBe(0);
});

/** Grows a heap eightfold and adds external memory, in a child process because V8's flags are global. */
async function collectionsWhileGrowing(preparation: string): Promise<number> {
  const module = JSON.stringify(new URL("generator-heap.ts", import.meta.url));
  const script = `
    import { collectInAdvance, countMajorCollections } from ${module};
    const retained = [];
    const growTo = async (bytes) => {
      while (process.memoryUsage().heapUsed < bytes) {
        for (let at = 0; at < 100; at++) retained.push(new Array(1_000).fill(at));
        retained.push(new ArrayBuffer(500_000));
        await new Promise(setImmediate);
      }
    };
    await growTo(25e6);
    ${preparation};
    await new Promise(setImmediate);
    const read = countMajorCollections();
    await growTo(200e6);
    process.stdout.write(String(read()));`;
  const args = ["--expose-gc", "--max-semi-space-size=1", "--input-type=module", "-e", script];
  const { stdout } = await promisify(execFile)(process.execPath, args);
  return Number.parseInt(stdout);
}
