/**
 * Entry point of the store (SQLite) thread. It attaches the thread to the watchdog and records each
 * changeset (replicated transaction) that it merges, so that a stall report can name it.
 */
import { workerData } from "node:worker_threads";
import { attachLoop } from "#watchdog/attach-loop.ts";
import { RequestLoadReader } from "#watchdog/request-load.ts";
import { noteChangeset } from "../../threads/breadcrumbs.ts";
import { changesetFault } from "../../data-plane/fault.ts";
import { returnMemoryWhenIdle } from "../idle-memory.ts";
import type { StoreThreadData } from "./messages.ts";
import { receiveWorkerData } from "./preloaded-thread.ts";

const loadStore = () => import("#replica/store/thread/store-worker.ts");
await receiveWorkerData(loadStore);
const { beat: plan, fault } = workerData as StoreThreadData;
const loop = attachLoop(plan);
const { beat } = loop;
// The thread exits by itself when the store is closed or fails to open.
process.once("exit", () => loop.leave());
const stall = changesetFault(fault, "store");
/** The watchdog phase to restore after SQL with a deadline has finished. */
let phaseBefore = beat.phase;
const { serveStore } = await loadStore();
const hooks: Parameters<typeof serveStore>[0] = {
  applying: (changeset) => {
    noteChangeset(beat, changeset);
    stall?.(changeset);
  },
  // Clear the stall report's record of the changeset later, because an exception in this event-loop
  // iteration is still caused by the changeset.
  applied: () => setImmediate(() => beat.done()),
  progressed: () => beat.beat(),
  limited: (isRunning) => {
    if (isRunning) phaseBefore = beat.phase;
    beat.enter(isRunning ? "apply" : phaseBefore);
  },
};
const store = serveStore(hooks, new RequestLoadReader(plan));
returnMemoryWhenIdle({ work: "changes", release: () => store?.releaseMemory() });
beat.enter("steady");
