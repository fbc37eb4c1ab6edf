/**
 * Runs in every thread of a measured host, through `NODE_OPTIONS`. It carries out the orders that the
 * benchmark leaves as files in `PATINA_SOAK_PROBES`, which are named `PID.THREAD.ORDER`:
 *
 * - `measure` collects all garbage, and writes the size of the live heap and its buffers to `PID.THREAD.bytes`.
 * - `crash` throws an uncaught exception.
 * - `snapshot` writes `PID.THREAD.heapsnapshot`, for a person who looks for the cause of growth.
 */
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { getHeapStatistics, writeHeapSnapshot } from "node:v8";
import { isMainThread, threadId, threadName } from "node:worker_threads";

const POLL_MS = 2_000;
const thread = isMainThread ? "main" : `${threadName || "unnamed"}@${threadId}`;
const prefix = join(process.env["PATINA_SOAK_PROBES"] ?? "", `${process.pid}.${thread}`);

writeFileSync(`${prefix}.bytes`, "");
process.once("exit", () => rmSync(`${prefix}.bytes`, { force: true }));
setInterval(() => {
  if (takeOrder("measure")) measure();
  if (takeOrder("snapshot")) writeHeapSnapshot(`${prefix}.heapsnapshot`);
  if (takeOrder("crash")) throw new Error("the soak benchmark has crashed this thread");
}, POLL_MS).unref();

function takeOrder(order: string): boolean {
  if (!existsSync(`${prefix}.${order}`)) return false;
  rmSync(`${prefix}.${order}`, { force: true });
  return true;
}

function measure(): void {
  if (globalThis.gc === undefined) throw new Error("the probe needs --expose-gc");
  // The second collection waits until the first has freed its buffers.
  globalThis.gc();
  globalThis.gc();
  const { used_heap_size, external_memory, used_global_handles_size } = getHeapStatistics();
  writeFileSync(
    `${prefix}.bytes`,
    `${used_heap_size + external_memory + used_global_handles_size}`,
  );
}
