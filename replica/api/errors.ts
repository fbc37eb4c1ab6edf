/**
 * The API's own error codes, and the HTTP status for every error code that a client can receive.
 */
import type { PatinaError } from "#base/errors.ts";
import { QUERY_ERRORS } from "../query/errors.ts";
import { SUBSCRIPTION_ERRORS } from "../subscriptions/errors.ts";
import { STORE_ERRORS, type StoreErrorKind } from "../store/errors.ts";

/** Error codes that originate in the API. */
export const API_ERRORS = {
  API_BIND: {
    meaning: "the API cannot listen on its address",
    effect: "the API is unavailable",
    retryable: true,
    httpStatus: 503,
  },
  API_HOST: {
    meaning: "the API has no token configured, and the request's host is not an allowed host",
    effect: "none",
    retryable: false,
    httpStatus: 403,
  },
  API_ORIGIN: {
    meaning: "the API has no token configured, so cross-origin browser requests are rejected",
    effect: "none",
    retryable: false,
    httpStatus: 403,
  },
  DRAIN_TIMEOUT: {
    meaning:
      "the drain timed out before every edge had confirmed that its requests to the machine" +
      " had finished",
    effect: "the machine remains cordoned",
    retryable: true,
    httpStatus: 504,
  },
  DRAIN_CANCELLED: {
    meaning:
      "the machine was put back into service (uncordoned) or deleted while it was being" +
      " drained",
    effect: "requests to the machine may be in flight",
    retryable: false,
    httpStatus: 409,
  },
  DRAIN_CLOSED: {
    meaning: "the replica began to shut down while a machine was being drained",
    effect: "the machine remains cordoned",
    retryable: true,
    httpStatus: 503,
  },
  PURGE_RATE: {
    meaning:
      "the app has exceeded `cache.purges_per_minute`, or too many of its purges are waiting",
    effect: "none",
    retryable: true,
    httpStatus: 429,
  },
  PURGE_TIMEOUT: {
    meaning: "the wait timed out before every live edge had confirmed the purge",
    effect: "the purge is stored, and continues to replicate",
    retryable: true,
    httpStatus: 504,
  },
  TOKEN_SCOPE: {
    meaning: "the token's scope or grants do not allow the request",
    effect: "none",
    retryable: false,
    httpStatus: 403,
  },
  TOKEN_QUOTA: {
    meaning: "the app has as many machines or hostnames as the token's quota allows",
    effect: "none",
    retryable: false,
    httpStatus: 403,
  },
  TOKEN_RATE: {
    meaning: "the token has used its quota of writes per minute",
    effect: "none",
    retryable: true,
    httpStatus: 429,
  },
  TOKEN_UNVERIFIED: {
    meaning: "no edge could check an app token's new hostname or app against the other regions",
    effect: "none",
    retryable: true,
    httpStatus: 503,
  },
  TOKEN_CONFLICT: {
    meaning:
      "the token cannot be created: its name is in use, the host has too many tokens, or" +
      " `api.authz.bearer-token` is not set",
    effect: "none",
    retryable: false,
    httpStatus: 409,
  },
  TOKEN_FILE: {
    meaning: "the file with the scoped tokens cannot be read or written",
    effect: "no token was created; a revoked token is rejected only until the next restart",
    retryable: true,
    httpStatus: 503,
  },
  CERTIFICATE_INVALID: {
    meaning: "the certificate, its key or its password cannot be used",
    effect: "none; the previous certificate stays in use",
    retryable: false,
    httpStatus: 422,
  },
  CERTIFICATE_EDGE_KEY: {
    meaning: "this host has no edge key, or not the one that the stored certificates use",
    effect: "none; the previous certificate stays in use",
    retryable: false,
    httpStatus: 409,
  },
  USAGE_DISABLED: {
    meaning: "this host is not an edge, or `usage.enabled` is false",
    effect: "none",
    retryable: false,
    httpStatus: 404,
  },
  USAGE_FILE: {
    meaning: "a file with saved usage totals is unreadable or damaged",
    effect: "no totals are returned; the edge keeps counting",
    retryable: true,
    httpStatus: 503,
  },
  WAIT_TIMEOUT: {
    meaning: "the awaited write did not reach this replica before the timeout",
    effect: "none; the write remains committed",
    retryable: true,
    httpStatus: 504,
  },
  WAIT_QUARANTINED: {
    meaning:
      "the awaited write, or every change from the replica that made it, is quarantined" +
      " (withheld because it caused a stall or crash)",
    effect: "none; the write remains committed",
    retryable: false,
    httpStatus: 409,
  },
  WAIT_TABLE_FULL: {
    meaning:
      "the routing table is full and has dropped rows, possibly including those of the" +
      " awaited write",
    effect: "none; the write remains committed",
    retryable: false,
    httpStatus: 507,
  },
  WAIT_CLOSED: {
    meaning: "the replica began to shut down before the awaited write reached it",
    effect: "none; the write remains committed",
    retryable: true,
    httpStatus: 503,
  },
} as const satisfies Record<string, StoreErrorKind>;

/** Returns the HTTP status for an error's code, or 500 if the code is not meant for clients. */
export function httpStatusOf(error: PatinaError): number {
  const kinds: Readonly<Record<string, StoreErrorKind>> = KINDS;
  return Object.hasOwn(kinds, error.code) ? (kinds[error.code]?.httpStatus ?? 500) : 500;
}

const KINDS = { ...STORE_ERRORS, ...QUERY_ERRORS, ...SUBSCRIPTION_ERRORS, ...API_ERRORS };
