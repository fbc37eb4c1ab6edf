/** Bounds waits, such as the wait for a file operation on a stalled disk, which cannot be cancelled. */

/** Settles like `operation`, or resolves with `fallback` after `limitMs`. The operation continues. */
export async function withinLimit<Value, Fallback>(
  operation: Promise<Value>,
  limitMs: number,
  fallback: Fallback,
): Promise<Value | Fallback> {
  const { promise: expired, resolve } = Promise.withResolvers<Fallback>();
  const timer = setTimeout(resolve, limitMs, fallback);
  try {
    return await Promise.race([operation, expired]);
  } finally {
    clearTimeout(timer);
  }
}

/** Resolves after `ms`, or as soon as `signal` aborts. Never rejects. */
export async function pause(ms: number, signal: AbortSignal): Promise<void> {
  if (signal.aborted) return;
  const { promise: aborted, resolve } = Promise.withResolvers<unknown>();
  signal.addEventListener("abort", resolve);
  await withinLimit(aborted, Math.max(ms, 0), null);
  signal.removeEventListener("abort", resolve);
}
