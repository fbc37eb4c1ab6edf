/**
 * Tunes V8 for a process that runs for a long time. A major garbage collection of the replica thread takes
 * about 100 ms of CPU time, and V8 limits inlining to keep compilation short, which matters little here. With
 * these flags, a code path's first seconds of full load cost up to a third more CPU time.
 *
 * V8's flags are not a stable interface, and their effects were measured only on AMD EPYC processors. Measure
 * them again when you change the pinned version of Node. bench/README.md lists the rejected optimizations.
 *
 * These flags are part of the key of Node's compile cache, so `scripts/setup/warm.js` fills the cache for each
 * combination of them.
 */
import { setFlagsFromString } from "node:v8";

/** Flags with which the supervisor starts an edge or an agent. */
export const STARTUP_FLAGS: readonly string[] = [
  // Decoded changes survive for a while during a large sync. V8 would then allocate all later ones in the
  // old generation, which doubles the number of major collections.
  "--no-allocation-site-pretenuring",
  // A request passes through many small functions. Inlining more of them saves about 3% of its CPU time.
  "--max-inlined-bytecode-size=900",
  "--max-inlined-bytecode-size-cumulative=2500",
  // All threads then share one mapping of V8's built-in code, instead of having 2 MiB each.
  "--no-short-builtin-calls",
];

/**
 * Flags that are set once startup has finished. Startup would use 40% more CPU with them, because it has
 * many functions that run fifty times and never again.
 */
export const STEADY_FLAGS: readonly string[] = [
  // By default, V8 first optimizes a function after hundreds of calls, and the replica's code runs only
  // once per change. The last tier keeps its threshold, because it costs such code more than it saves.
  "--invocation-count-for-maglev=50",
  "--minimum-invocations-after-ic-update=50",
  // V8 lets a slowly growing heap gain only a few megabytes between major collections. Closed connections
  // fill those in about ten seconds, and each collection pauses requests for 10 to 30 ms.
  "--heap-growing-percent=100",
  // This reverts `NO_MEMORY_REDUCER` for the threads that start on demand.
  "--memory-reducer",
];

/**
 * Disables V8's memory reducer in the threads that start with the process, which `idle-memory.ts` shrinks
 * instead if the addon is available. The reducer compacts a heap however busy the process is: 8 seconds after
 * startup, or 100 seconds after the last major collection. V8 reads the flag when it creates a heap, so the
 * main thread needs it on the command line. It is not part of the compile cache's key.
 */
export const NO_MEMORY_REDUCER = "--no-memory-reducer";

/**
 * Makes each thread that starts later sweep its own C++ heap, which is almost empty. Otherwise a thread
 * polls without pausing after each major collection until a helper thread has swept that heap. That takes
 * seconds while all helpers are compiling, as they are in a new process.
 *
 * On the command line, this flag would also disable concurrent marking and sweeping of the JavaScript heap.
 * V8 does not apply those implications at run time, and the flag is not part of the compile cache's key.
 * V8 reads it when it creates a thread's heap, so the main thread can still poll.
 */
export function preventSweeperPolling(): void {
  setFlagsFromString("--single-threaded-gc");
}

/** Sets the flags for all threads of this process once startup is over. */
export function setSteadyFlagsSoon(): void {
  const set = (): void => {
    for (const flag of STEADY_FLAGS) setFlagsFromString(flag);
  };
  setTimeout(set, START_MS).unref();
}

/** Delay before setting the flags. It is longer than startup takes on a busy host. */
const START_MS = 30_000;
