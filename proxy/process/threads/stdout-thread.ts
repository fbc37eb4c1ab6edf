/**
 * Entry point of the thread that writes the access log to standard output. It is the only thread that
 * waits if the reader is slow.
 */
import { setImmediate } from "node:timers/promises";
import { parentPort, workerData } from "node:worker_threads";
import { RecordRing } from "#base/shared-memory/record-ring.ts";
import { writeLines } from "#watchdog/log/write-lines.ts";
import type { CounterIncrement } from "../output-thread.ts";
import type { StdoutThreadData } from "../request-outputs.ts";

const STDOUT = 1;

const { rings: memories, isWriting } = workerData as StdoutThreadData;
const rings = memories.map((memory) => new RecordRing(memory));

for (const ring of rings) void follow(ring);
// The only message is the command to stop. In a thread, `exit` ends only that thread.
parentPort?.once("message", () => {
  flush();
  process.exit(0);
});

async function follow(ring: RecordRing): Promise<never> {
  for (;;) {
    await ring.whenNotEmpty();
    flush();
    // The command to stop must get through while the rings are never empty.
    await setImmediate();
  }
}

function flush(): void {
  const batches = rings.flatMap((ring) => ring.takeAll());
  if (batches.length === 0) return;
  Atomics.store(isWriting, 0, 1);
  const count = batches.reduce((lost, batch) => lost + writeLines(STDOUT, batch), 0);
  Atomics.store(isWriting, 0, 0);
  Atomics.notify(isWriting, 0);
  if (count === 0) return;
  const name = "patina_log_lines_dropped_total";
  parentPort?.postMessage({ name, count } satisfies CounterIncrement);
}
