/**
 * Lowers the scheduling priority of an edge's threads that apply changes or compile code, so that they
 * delay requests less.
 *
 * The step is small on purpose. Three nice levels halve a thread's weight, so it still gets a third of a
 * core that it shares with a busy thread or process. At the lowest priority it would get 1.5%, and
 * changes would take seconds to reach the routing table. An unprivileged process cannot raise a priority
 * again, so a thread cannot start lower and recover when it falls behind. The threads that apply changes
 * therefore keep their priority until the edge has caught up, which a standby does only after its takeover.
 *
 * A priority only divides the CPU time. To also get a core promptly, the threads that serve requests have
 * a short time slice. Since Linux 6.12, such a thread preempts others when it wakes up, instead of waiting
 * several milliseconds for the end of their slices.
 */
import { readdirSync, readFileSync } from "node:fs";
import { constants, getPriority, setPriority } from "node:os";
import { sharedAddon } from "./shared-addon.ts";

interface PriorityOptions {
  /** Whether the replica thread runs a command that starts machines, which inherit its priority. */
  readonly startsMachines: boolean;
  /** Resolves when the routing table first has the cluster's data. */
  readonly caughtUp: Promise<void>;
  /** Time for which a new thread keeps its priority. */
  readonly startupMs?: number;
}

/** Call this on the main thread before it starts others. */
export function prioritizeRequests({
  startsMachines,
  caughtUp,
  startupMs = STARTUP_MS,
}: PriorityOptions): void {
  let background = COMPILERS;
  let isStarting = true;
  const timer = setTimeout(() => {
    isStarting = false;
    adjustThreads(background);
  }, startupMs).unref();
  // A replacement thread inherits the main thread's priority.
  process.on("worker", () => {
    isStarting = true;
    timer.refresh();
  });
  void caughtUp.then(() => {
    background = [...COMPILERS, "store", "table", ...(startsMachines ? [] : ["replica"])];
    if (!isStarting) adjustThreads(background);
  });
}

/** Sets each thread's time slice, and lowers those whose names start with one of `background`. */
function adjustThreads(background: readonly string[]): void {
  const lowered = Math.min(getPriority() + NICE_STEP, constants.priority.PRIORITY_LOW);
  ignoreSystemError(() => {
    for (const id of readdirSync("/proc/self/task")) {
      ignoreSystemError(() => {
        const name = readFileSync(`/proc/self/task/${id}/comm`, "utf8").trim();
        const servesRequests = Number(id) === process.pid || name.startsWith("data-plane");
        // Other threads may have inherited the short slice. A failure affects only latency.
        sharedAddon()?.setTimeSlice(Number(id), servesRequests ? SHORT_SLICE_US : 0);
        const isBackground = background.some((prefix) => name.startsWith(prefix));
        if (isBackground && getPriority(Number(id)) < lowered) setPriority(Number(id), lowered);
      });
    }
  });
}

/** A thread may have exited, or a sandbox may forbid the call. The priority affects only latency. */
function ignoreSystemError(action: () => void): void {
  try {
    action();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).syscall === undefined) throw error;
  }
}

/** Names of V8's helper threads. libuv's pool keeps its priority, because it compresses responses. */
const COMPILERS: readonly string[] = ["node-V8Worker"];
const NICE_STEP = 3;
/** The shortest slice that Linux allows. */
const SHORT_SLICE_US = 100;
/** Long enough for a new thread to load its code and data, so that a restart under load is not slower. */
const STARTUP_MS = 10_000;
