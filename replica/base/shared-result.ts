/** Lets many callers share one computation. */

/**
 * Returns a function that joins a running call of `compute`, or reuses the result of one that finished
 * less than `maxAgeMs` ago, which can depend on the duration of that call. A failure is reused as well, so
 * that retries add no load.
 */
export function sharedResult<Result>(
  maxAgeMs: number | ((durationMs: number) => number),
  compute: () => Promise<Result>,
): () => Promise<Result> {
  let latest: Promise<Result> | null = null;
  let expiresMs = 0;
  return () => {
    if (latest !== null && performance.now() < expiresMs) return latest;
    expiresMs = Infinity;
    const startMs = performance.now();
    return (latest = compute().finally(() => {
      const endMs = performance.now();
      expiresMs = endMs + (typeof maxAgeMs === "number" ? maxAgeMs : maxAgeMs(endMs - startMs));
    }));
  };
}
