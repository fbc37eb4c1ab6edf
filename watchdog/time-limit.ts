/** Bounds the wait for file operations, which cannot be cancelled and never finish on a stalled disk. */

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
