/**
 * Tests the real watchdog with a main thread that gets about 6% of a core. Skipped without
 * `taskset`, which confines the starvation to one core.
 */
import { spawnSync } from "node:child_process";
import { expect, test } from "vitest";
import { IS_FULL } from "#tests/support/rounds.ts";
import { openSupervised } from "./fixtures/supervised-edge.ts";

const HAS_TASKSET = spawnSync("taskset", ["--version"]).status === 0;
const STEADY_MS = 400;

test.runIf(HAS_TASKSET)(
  "work that far exceeds the stall timeout only because it waits for a CPU is not a stall (needs taskset)",
  async () => {
    const edge = await starvedEdge();
    const before = await edge.info();
    expect(JSON.parse(await edge.requestOnce("/work"))).toMatchObject({ pid: before.pid });
    expect(edge.lines.filter(({ level }) => level === "error")).toEqual([]);
  },
);

test.runIf(HAS_TASKSET && IS_FULL).each(["/spin", "/block-native"])(
  "a real stall (%s) of a thread that lacks CPU restarts the edge (needs taskset)",
  async (path) => {
    const edge = await starvedEdge();
    await expect(edge.requestOnce(path)).rejects.toThrow(/socket hang up|ECONNRESET/);
    expect(await edge.line("edge-bounced")).toMatchObject({ kind: "stall", loop: "main" });
  },
);

async function starvedEdge() {
  const edge = openSupervised({}, { steadyMs: STEADY_MS });
  await edge.info();
  await edge.request("/starve");
  return edge;
}
