/**
 * Tests that a drained data plane releases its memory. Each plane reserves about 70 MiB of address space, and
 * a test process that keeps a few hundred of them can no longer start a child process.
 */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { expect, test } from "vitest";
import { TestEdge } from "../testing/test-edge.ts";
import { TestStack } from "../testing/test-stack.ts";
import type { DataPlane } from "./data-plane.ts";

test("a data plane that has served a request is garbage-collected after its drain", async () => {
  setFlagsFromString("--expose-gc");
  const collectGarbage = runInNewContext("gc") as () => void;
  const plane = await serveAndDrain();
  // V8 and the socket layer can still refer to the plane that ran last.
  await serveAndDrain();
  const isCollected = (): boolean => {
    collectGarbage();
    return plane.deref() === undefined;
  };
  await expect.poll(isCollected, { timeout: 60_000, interval: 500 }).toBe(true);
});

async function serveAndDrain(): Promise<WeakRef<DataPlane>> {
  const stack = new TestStack();
  try {
    const edge = await TestEdge.start(stack);
    await edge.machine("m1", (_request, response) => response.end());
    expect((await edge.ask()).status).toBe(200);
    return new WeakRef(edge.plane);
  } finally {
    await stack.close();
  }
}
