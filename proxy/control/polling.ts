/** Polls until a wait has finished, such as that for the edges to confirm a write. */
import { backoffMs, type Backoff } from "#base/backoff.ts";

/**
 * Calls `poll` with growing pauses until it returns a result, so that short waits finish quickly and
 * long ones send little. `poll` must return a result or throw once the caller's time is up.
 * It receives a function that ends the following pause early.
 */
export async function pollUntil<Result>(
  backoff: Backoff,
  poll: (wake: () => void) => Promise<Result | undefined>,
): Promise<Result> {
  for (let polls = 0; ; polls += 1) {
    const { promise: woken, resolve } = Promise.withResolvers<void>();
    const result = await poll(resolve);
    if (result !== undefined) return result;
    await pauseUnreferenced(backoffMs(polls, backoff), woken);
  }
}

/** Waits for `ms` or until `response` resolves. The timer does not keep a stopped thread alive. */
export function pauseUnreferenced<Response>(
  ms: number,
  response?: Promise<Response>,
): Promise<Response | undefined> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => resolve(undefined), ms).unref();
    void response?.then(resolve, reject).then(() => clearTimeout(timer));
  });
}
