/**
 * Runs tasks at an interval. Waking a thread costs more CPU time than most of these tasks, so those of one
 * thread share a timer. None of them keeps the thread alive.
 */

export interface PeriodicTask extends Disposable {
  /** Starts no further run. A run in progress continues, and may fail because its resources have closed. */
  stop(): void;
}

/** A periodic task that runs more often while it has work. */
export interface AdaptiveTask extends PeriodicTask {
  /** Requests a run as soon as the short interval allows. */
  wake(): void;
}

/**
 * Runs a synchronous `task` every `periodMs`. Periods of one to ten whole seconds share one timer, so their
 * first run can be early by up to a second.
 */
export function repeat(periodMs: number, task: () => void): PeriodicTask {
  const stop =
    periodMs % SECOND_MS === 0 && periodMs <= SHARED_MS_MAX
      ? joinSharedTimer(periodMs / SECOND_MS, task)
      : startOwnTimer(periodMs, task);
  return { stop, [Symbol.dispose]: stop };
}

/**
 * Runs `task` every `periodMs`, unless its previous run is still in progress. `logFailure` receives each
 * failure until the task is stopped. Runs therefore do not pile up behind a stalled disk or peer.
 *
 * A task with a period of more than three minutes also runs one to three minutes after this call. Otherwise a
 * host that is reloaded more often than the period would never run it. The delay is random, so that hosts that
 * have started together do not repeat each other's work. It is one minute for a task that `isLocal` to its host.
 */
export function every(
  periodMs: number,
  task: () => Promise<void> | void,
  logFailure: (error: unknown) => void,
  { isLocal = false } = {},
): PeriodicTask {
  let isRunning = false;
  let isStopped = false;
  const run = async (): Promise<void> => {
    if (isRunning) return;
    isRunning = true;
    try {
      await task();
    } catch (error) {
      if (!isStopped) logFailure(error);
    } finally {
      isRunning = false;
    }
  };
  const timer = repeat(periodMs, () => void run());
  const firstMs = FIRST_MS.least + (isLocal ? 0 : Math.random() * (FIRST_MS.most - FIRST_MS.least));
  const first =
    periodMs > FIRST_MS.most ? setTimeout(() => void run(), firstMs).unref() : undefined;
  const stop = (): void => {
    isStopped = true;
    timer.stop();
    clearTimeout(first);
  };
  return { stop, [Symbol.dispose]: stop };
}

/**
 * Runs `task` now and then every second, one run at a time. If a run resolves with true, or after `wake`, the
 * next one starts `busyMs` after it has finished. `task` must handle its own failures.
 */
export function adaptively(busyMs: number, task: () => Promise<boolean>): AdaptiveTask {
  let state: "waiting" | "running" | "stopped" = "waiting";
  let isWanted = false;
  let finishedAtMs = -Infinity;
  let soon: NodeJS.Timeout | undefined;
  const run = async (): Promise<void> => {
    state = "running";
    soon = undefined;
    isWanted = false;
    const hasWork = await task();
    if (state !== "running") return;
    state = "waiting";
    finishedAtMs = performance.now();
    if (hasWork || isWanted) wake();
  };
  const wake = (): void => {
    isWanted = true;
    if (state !== "waiting") return;
    const waitMs = Math.max(Math.ceil(finishedAtMs + busyMs - performance.now()), 1);
    soon ??= setTimeout(() => void run(), waitMs).unref();
  };
  const timer = repeat(SECOND_MS, () => {
    if (state === "waiting" && soon === undefined) void run();
  });
  const stop = (): void => {
    state = "stopped";
    timer.stop();
    clearTimeout(soon);
  };
  wake();
  return { wake, stop, [Symbol.dispose]: stop };
}

function startOwnTimer(periodMs: number, task: () => void): () => void {
  const timer = setInterval(task, periodMs).unref();
  return () => clearInterval(timer);
}

/** Adds a task to the thread's shared timer, and returns the function that removes it. */
function joinSharedTimer(periodSeconds: number, task: () => void): () => void {
  const shared = sharedTimers.getOrInsertComputed(setInterval, () => ({ members: new Set() }));
  const { members } = shared;
  const member = { task, periodSeconds, seconds: 0 };
  if (members.size === 0) shared.stop = startOwnTimer(SECOND_MS, () => runSharedTasks(members));
  members.add(member);
  return () => {
    if (members.delete(member) && members.size === 0) shared.stop?.();
  };
}

function runSharedTasks(members: SharedTimer["members"]): void {
  // A task may start or stop others.
  for (const one of Array.from(members))
    if (++one.seconds % one.periodSeconds === 0 && members.has(one)) one.task();
}

interface SharedTimer {
  readonly members: Set<{ task(): void; readonly periodSeconds: number; seconds: number }>;
  stop?: () => void;
}

/** Tests replace `setInterval`. A task must not join the timer of another clock, which may never tick. */
const sharedTimers = new WeakMap<typeof setInterval, SharedTimer>();
const SECOND_MS = 1_000;
/** A longer period causes too few wake-ups to matter. */
const SHARED_MS_MAX = 10_000;
/** The lower bound lets startup finish, and lets the process that an upgrade has replaced drain. */
const FIRST_MS = { least: 60_000, most: 180_000 };
