/** Runs an asynchronous task at an interval, without letting its runs pile up behind a stalled disk or peer. */

export interface PeriodicTask extends Disposable {
  /** Starts no further run. A run in progress continues, and may fail because its resources have closed. */
  stop(): void;
}

/**
 * Runs `task` every `periodMs`, unless its previous run is still in progress. `logFailure` receives each
 * failure until the task is stopped. The timer does not keep the thread alive.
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
  const timer = setInterval(() => void run(), periodMs).unref();
  const firstMs = FIRST_MS.least + (isLocal ? 0 : Math.random() * (FIRST_MS.most - FIRST_MS.least));
  const first =
    periodMs > FIRST_MS.most ? setTimeout(() => void run(), firstMs).unref() : undefined;
  const stop = (): void => {
    isStopped = true;
    clearInterval(timer);
    clearTimeout(first);
  };
  return { stop, [Symbol.dispose]: stop };
}

/** The lower bound lets startup finish, and lets the process that an upgrade has replaced drain. */
const FIRST_MS = { least: 60_000, most: 180_000 };
