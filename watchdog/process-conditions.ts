/** Shares one table of conditions between the threads of a process. */
import { getEnvironmentData, setEnvironmentData, threadId } from "node:worker_threads";
import { ConditionTable, type RaisedCondition } from "#model/conditions/condition-table.ts";
import { ConditionWriter } from "#model/conditions/condition-writer.ts";

const writerByCluster = new Map<boolean, ConditionWriter>();

/** Creates the table. Call it on the main thread, before any other thread starts. */
export function shareConditions(): void {
  const table = new ConditionTable();
  setEnvironmentData(KEY, table.buffer);
  process.on("worker", (worker) => {
    const { threadId: id } = worker;
    worker.once("exit", () => table.releaseThread(id));
  });
}

/** Returns the calling thread's writer, or undefined in a process without a table. */
export function conditionWriter(isGlobal: boolean): ConditionWriter | undefined {
  const table = sharedTable();
  if (table === undefined) return undefined;
  return writerByCluster.getOrInsertComputed(
    isGlobal,
    () => new ConditionWriter({ table, threadId, isGlobal, nowMs, wallMs: () => Date.now() }),
  );
}

/** Returns the current conditions of all threads, the most severe first. */
export function processConditions(): RaisedCondition[] {
  return sharedTable()?.list(nowMs()) ?? [];
}

/** Returns a monotonic time that is the same on all threads. */
function nowMs(): number {
  return Number(process.hrtime.bigint() / 1_000_000n);
}

function sharedTable(): ConditionTable | undefined {
  const buffer = getEnvironmentData(KEY) as SharedArrayBuffer | undefined;
  return buffer && new ConditionTable(buffer);
}

const KEY = "patina.conditions";
