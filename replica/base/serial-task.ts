/** Limits an asynchronous task to one run at a time, so that calls do not pile up behind a stalled disk. */

/**
 * Returns a function that runs `task`. Calls during a run share one further run, so each call resolves
 * after a run that started no earlier than the call.
 */
export function serialTask(task: () => Promise<void>): () => Promise<void> {
  let running: Promise<void> | null = null;
  let next: Promise<void> | null = null;
  const start = (): Promise<void> => {
    next = null;
    return (running = task().finally(() => (running = null)));
  };
  return () => next ?? (running === null ? start() : (next = running.then(start, start)));
}
