/** Bounds the wait for operations that cannot be cancelled, such as a file operation on a stalled disk. */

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
