/** Limits asynchronous tasks to one run at a time, so that calls do not pile up behind a stalled disk. */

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

/**
 * Returns a function that runs the tasks passed to it one at a time, in order. Each call settles like its
 * task, and a failure does not affect later tasks. The caller must limit how many are waiting.
 */
export function serialQueue(): <Value>(task: () => Promise<Value>) => Promise<Value> {
  let last: Promise<unknown> = Promise.resolve();
  return (task) => {
    const result = last.then(task);
    // The caller handles a failure through `result`.
    last = result.catch(() => undefined);
    return result;
  };
}
