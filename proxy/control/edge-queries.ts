/**
 * Repeats the queries that control services send to edges. They are direct messages, which can be
 * lost. Each service has its own encoding, and matches the responses to its queries.
 */
import { backoffMs, type Backoff } from "#base/backoff.ts";

interface Query<Response> {
  /** The wait after each attempt. Their sum is the query's timeout. */
  readonly pausesMs: readonly number[];
  /** Sends the attempt with this index. Returns false to abandon the query. */
  readonly send: (attempt: number) => boolean;
  /** Ends the query when it resolves. Without it, `send` must check for responses. */
  readonly response?: Promise<Response>;
}

/** Sends a query until it has a response. Returns undefined if it times out or is abandoned. */
export async function resendQuery<Response>(query: Query<Response>): Promise<Response | undefined> {
  for (const [attempt, pauseMs] of query.pausesMs.entries()) {
    if (!query.send(attempt)) break;
    const response = await pause(pauseMs, query.response);
    if (response !== undefined) return response;
  }
  return undefined;
}

/** Returns the pauses of a query that is resent at a fixed interval. */
export function evenPauses(attempts: number, pauseMs: number): number[] {
  return Array.from({ length: attempts }, () => pauseMs);
}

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
    await pause(backoffMs(polls, backoff), woken);
  }
}

/** Waits for `ms` or until `response` resolves. The timer does not keep a stopped thread alive. */
function pause<Response>(ms: number, response?: Promise<Response>): Promise<Response | undefined> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => resolve(undefined), ms).unref();
    void response?.then(resolve, reject).then(() => clearTimeout(timer));
  });
}
