/** The error that ends an attempt to order a certificate. */
import { visibleText } from "#base/text/visible-text.ts";
import type { OrderFailure } from "./core/types.ts";

interface FailureDetails {
  readonly retryAfterMs?: number;
  readonly isOutage?: boolean;
  readonly isFinal?: boolean;
  /** The reason for the operator's log, if it differs from the one that customers can read. */
  readonly logText?: string;
}

export class AcmeError extends Error {
  override readonly name = "AcmeError";
  /** True if the order has become invalid, even if the cause is temporary. */
  readonly isFinal: boolean;
  readonly failure: Omit<OrderFailure, "order">;

  /** `cause` is an ACME problem type without its prefix, such as `badNonce`, or one of our own. */
  constructor(
    scope: OrderFailure["scope"],
    cause: string,
    reason: string,
    { retryAfterMs = 0, isOutage = false, isFinal = false, logText = reason }: FailureDetails = {},
  ) {
    // Both texts can quote whatever a server has sent to the CA.
    super(visibleText(logText.slice(0, LOG_LENGTH_MAX)));
    this.isFinal = isFinal;
    this.failure = {
      kind: "failed",
      scope,
      cause,
      reason: visibleText(reason.slice(0, REASON_LENGTH_MAX)),
      isRateLimit: cause === "rateLimited",
      isOutage,
      retryAfterMs,
    };
  }

  /** Returns a copy of a failed validation that also explains why DNS-01 was not used. */
  after({ failure: dns, message }: AcmeError): AcmeError {
    const { scope, cause, reason } = this.failure;
    // The schedule leaves a hostname to another edge if this one lacks the secret.
    return new AcmeError(scope, dns.isOutage ? dns.cause : cause, `${dns.reason}; ${reason}`, {
      logText: `${message}; ${this.message}`,
    });
  }

  /** Returns a copy of this error that applies to all hostnames. */
  forAllHostnames(): AcmeError {
    const { cause, reason, retryAfterMs, isOutage } = this.failure;
    return new AcmeError("ca", cause, reason, { retryAfterMs, isOutage, logText: this.message });
  }
}

/**
 * Returns the error for a CA that fails or responds with something other than ACME. It applies to one
 * hostname, because a customer's server or DNS can make a CA fail, and must not block other customers.
 */
export function unavailable(reason: string, retryAfterMs = 0): AcmeError {
  return new AcmeError("hostname-at-ca", "unavailable", reason, { isOutage: true, retryAfterMs });
}

/** Returns the error for an issued certificate that cannot be served. Each retry costs a certificate. */
export function unusable(reason: string): AcmeError {
  return new AcmeError("hostname-at-ca", "unusable", reason);
}

const REASON_LENGTH_MAX = 500;
/** Leaves space for Let's Encrypt's unpause link, which contains a JWT. */
const LOG_LENGTH_MAX = 4_000;
