/**
 * Decides whether a failed attempt may be retried.
 *
 * A request is retried only if the failure proves that no upstream has processed it, or if it is
 * idempotent. In the table, "buffered" means that everything sent so far is still in the retry
 * buffer.
 *
 *   failure                                  retried
 *   ---------------------------------------  ------------------------------------------------
 *   connect failed, nothing was sent         always, on another machine
 *   pooled connection, no response byte      if idempotent and buffered, or if the request
 *                                            has a body and none of it was sent
 *   new connection, no response byte         if idempotent and buffered: once per request, on
 *                                            another machine, within core/retry-budget.ts
 *   the host stopped acknowledging packets   if idempotent and buffered: on another machine,
 *                                            outside the budget
 *   the same, after the first failed probe   if read-only: see `Attempts.claimEarlyRetry`
 *   only this connection is unresponsive     if idempotent and buffered: on a new connection
 *   another region's gateway has no machine  if buffered: in the next region
 *   that gateway's hosts are down            if buffered; does not count as an attempt
 *   a machine in another region failed       as for a new connection, in the next region
 *   HTTP/2 stream refused unprocessed        if buffered
 *   HTTP/2 connection full or used up        if buffered; does not count as an attempt
 *   after a response byte                    never
 *
 * On a pooled connection, bytes that do not start a response are left over from an earlier exchange
 * and do not count.
 *
 * The rule for new connections covers machines that die with requests in flight. Whichever rules apply,
 * at most two machines receive a request and lose it, so that a request cannot crash them all.
 *
 * The rule about an unsent body needs a non-empty body, because a POST without one is complete as
 * soon as its head is sent.
 */

/**
 * Body bytes sent upstream over all attempts: `none`, all still in the retry buffer (`kept`), or
 * not retained (`gone`).
 */
export type BodySent = "none" | "kept" | "gone";

export interface FailedAttempt {
  readonly stage:
    | "connect"
    | "elsewhere"
    | "lost-elsewhere"
    | "refused"
    | "connection-full"
    | "silent"
    | "forgotten"
    | "sent"
    | "answering";
  /** The connection came from the pool. */
  readonly wasReused: boolean;
  readonly isIdempotent: boolean;
  readonly hasBody: boolean;
  readonly bodySent: BodySent;
  /** Number of attempts so far, including this one. */
  readonly attempts: number;
  readonly attemptsMax: number;
  /** The request has already been retried once because of a stale pooled connection. */
  readonly wasRetried: boolean;
  /** The request has already been moved once from a machine that received it and then failed. */
  readonly wasMoved: boolean;
  /** The retry budget is exhausted. */
  readonly isBudgetSpent: boolean;
  /** The time allowed for connecting is used up. */
  readonly isOutOfTime: boolean;
}

/**
 * `exclude` retries on another upstream. `again` may use the same upstream with a new connection.
 */
export type RetryDecision =
  | { readonly kind: "exclude" }
  | { readonly kind: "again" }
  | { readonly kind: "skip"; readonly reason: RetrySkipped };

/** The reason why a failed attempt is not retried. It is logged as `retry_skipped`. */
type RetrySkipped =
  | "response-started"
  | "attempts-used-up"
  | "out-of-time"
  | "moved-once"
  | "budget-spent"
  | "not-idempotent"
  | "body-gone";

/** Returns the retry decision for a failed attempt, without allocating. */
export function decideRetry(failed: FailedAttempt): RetryDecision {
  if (failed.stage === "answering") return SKIP["response-started"];
  if (failed.stage === "connection-full")
    return failed.bodySent === "gone" ? SKIP["body-gone"] : AGAIN;
  if (failed.attempts >= failed.attemptsMax) return SKIP["attempts-used-up"];
  if (failed.stage === "connect") return failed.isOutOfTime ? SKIP["out-of-time"] : EXCLUDE;
  if (failed.stage === "refused" || failed.stage === "elsewhere") {
    if (failed.bodySent === "gone") return SKIP["body-gone"];
    return failed.wasRetried || failed.stage === "elsewhere" ? EXCLUDE : AGAIN;
  }
  const isStale = failed.stage === "sent" && failed.wasReused && !failed.wasRetried;
  if (isStale && !failed.wasMoved && failed.hasBody && failed.bodySent === "none") return AGAIN;
  if (!failed.isIdempotent) return SKIP["not-idempotent"];
  if (failed.bodySent === "gone") return SKIP["body-gone"];
  if (failed.wasMoved) return SKIP["moved-once"];
  if (isStale || (failed.stage === "forgotten" && !failed.wasRetried)) return AGAIN;
  if (failed.stage === "silent" || failed.stage === "forgotten") return EXCLUDE;
  return failed.isBudgetSpent ? SKIP["budget-spent"] : EXCLUDE;
}

const EXCLUDE: RetryDecision = { kind: "exclude" };
const AGAIN: RetryDecision = { kind: "again" };

const SKIP = {
  "response-started": { kind: "skip", reason: "response-started" },
  "attempts-used-up": { kind: "skip", reason: "attempts-used-up" },
  "out-of-time": { kind: "skip", reason: "out-of-time" },
  "moved-once": { kind: "skip", reason: "moved-once" },
  "budget-spent": { kind: "skip", reason: "budget-spent" },
  "not-idempotent": { kind: "skip", reason: "not-idempotent" },
  "body-gone": { kind: "skip", reason: "body-gone" },
} as const satisfies Record<RetrySkipped, RetryDecision>;
