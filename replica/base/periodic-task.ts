/** Runs an asynchronous task at an interval, without letting its runs pile up behind a stalled disk or peer. */

export interface PeriodicTask {
  /** Starts no further run. A run in progress continues, and may fail because its resources have closed. */
  stop(): void;
}

/**
 * Runs `task` every `periodMs`, unless its previous run is still in progress. `logFailure` receives each
 * failure until the task is stopped. The timer does not keep the thread alive.
 */
export function every(
  periodMs: number,
  task: () => Promise<void> | void,
  logFailure: (error: unknown) => void,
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
  return {
    stop() {
      isStopped = true;
      clearInterval(timer);
    },
  };
}
