/** The error that ends an attempt to order a certificate. */
import { visibleText } from "#base/visible-text.ts";
import type { OrderFailure } from "./core/types.ts";

export class AcmeError extends Error {
  override readonly name = "AcmeError";
  readonly failure: OrderFailure;

  /** `cause` is an ACME problem type without its prefix, such as `badNonce`, or one of our own. */
  constructor(scope: OrderFailure["scope"], cause: string, reason: string, retryAfterMs = 0) {
    // The reason is shown to customers, and can quote whatever a server has sent to the CA.
    super(visibleText(reason.slice(0, REASON_LENGTH_MAX)));
    const isRateLimit = cause === "rateLimited";
    this.failure = {
      kind: "failed",
      scope,
      cause,
      reason: this.message,
      isRateLimit,
      retryAfterMs,
    };
  }
}

/** Returns the error for a CA that fails or responds with something other than ACME. */
export function unavailable(reason: string): AcmeError {
  return new AcmeError("hostname-at-ca", "unavailable", reason);
}

const REASON_LENGTH_MAX = 500;
