/**
 * The API's own error codes, and the HTTP status for each of the replica's error codes that a client
 * can receive.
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
    meaning: "the API requires no token, and the request's host is not an allowed host",
    effect: "none",
    retryable: false,
    httpStatus: 403,
  },
  API_ORIGIN: {
    meaning: "the API requires no token, so cross-origin browser requests are rejected",
    effect: "none",
    retryable: false,
    httpStatus: 403,
  },
  API_HTTPS: {
    meaning: "the site of the API or the dashboard was requested without HTTPS",
    effect: "none",
    retryable: false,
    httpStatus: 403,
  },
  API_BAD_REQUEST: {
    meaning: "the request's path, a query parameter or the JSON syntax is invalid",
    effect: "none",
    retryable: false,
    httpStatus: 400,
  },
  API_UNAUTHORIZED: {
    meaning: "the request has no valid token",
    effect: "none",
    retryable: false,
    httpStatus: 401,
  },
  API_NOT_FOUND: {
    meaning: "the object does not exist on this host",
    effect: "none",
    retryable: false,
    httpStatus: 404,
  },
  API_NO_ROUTE: {
    meaning: "this host does not serve the path",
    effect: "none",
    retryable: false,
    httpStatus: 404,
  },
  API_METHOD: {
    meaning: "the path does not support the method",
    effect: "none",
    retryable: false,
    httpStatus: 405,
  },
  API_BODY_SIZE: {
    meaning: "the request's body is too large",
    effect: "none",
    retryable: false,
    httpStatus: 413,
  },
  API_CONTENT_TYPE: {
    meaning: "the request's body is not declared as JSON",
    effect: "none",
    retryable: false,
    httpStatus: 415,
  },
  API_MISDIRECTED: {
    meaning: "the request names another endpoint or hostname",
    effect: "none",
    retryable: false,
    httpStatus: 421,
  },
  API_INVALID_BODY: {
    meaning: "the request's body has invalid fields",
    effect: "none",
    retryable: false,
    httpStatus: 422,
  },
  API_INTERNAL: {
    meaning: "an unexpected error occurred, which the host has logged",
    effect: "unknown",
    retryable: false,
    httpStatus: 500,
  },
  API_BUSY: {
    meaning: "too many requests are in progress, or a part of the host is not ready",
    effect: "none",
    retryable: true,
    httpStatus: 503,
  },
  TOKEN_SCOPE: {
    meaning: "the token's scope or grants do not allow the request",
    effect: "none",
    retryable: false,
    httpStatus: 403,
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
