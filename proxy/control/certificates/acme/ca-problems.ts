/**
 * Classifies the errors that a CA reports: which orders each one affects, and whether it is an outage.
 *
 * ACME has one problem type for all rate limits and one for all permission errors, so only the text
 * distinguishes them. The patterns come from Boulder (Let's Encrypt), Pebble and Google's CA.
 */
import { z } from "zod";
import { tryParseJson } from "#base/text/json.ts";
import { withoutAccountDetails, withoutQueries } from "../../../certificates/status-reason.ts";
import { AcmeError, unavailable } from "./acme-error.ts";
import { type CaResponse, readRetryAfter } from "./ca-connection.ts";
import type { OrderFailure } from "./core/types.ts";

interface Problem {
  /** The problem type without its prefix, or an empty string. */
  readonly type: string;
  readonly detail: string;
}

const text = z.string().catch("");

/** A problem document (RFC 8555 section 6.7). Every member is optional, and ZeroSSL sends `{}`. */
export const problemSchema = z
  .object({ type: text, detail: text, subproblems: z.array(z.object({ detail: text })).catch([]) })
  .transform(({ type, detail, subproblems }): Problem => {
    const details = new Set([detail, ...subproblems.map((one) => one.detail)]);
    return {
      type: type.replace(/^urn:(?:ietf:params:)?acme:error:|^about:blank$/, ""),
      detail: [...details].filter((one) => one !== "").join("; "),
    };
  });

/** Returns the error that a response reports, or null if it was successful. */
export function errorOf({ status, body, retryAfterMs }: CaResponse): AcmeError | null {
  if (status >= 200 && status < 300) return null;
  const problem = problemSchema.safeParse(tryParseJson(body)).data ?? { type: "", detail: "" };
  return errorOfProblem(problem, status, retryAfterMs);
}

/** Returns the validated JSON body of a successful response. */
export function readJson<Value>(
  response: CaResponse,
  schema: z.ZodType<Value>,
  what: string,
): Value {
  const error = errorOf(response);
  if (error !== null) throw error;
  const parsed = schema.safeParse(tryParseJson(response.body));
  if (!parsed.success) throw unavailable(`the CA's response is not an ACME ${what}`);
  return parsed.data;
}

/** Returns the error of an order that has become invalid. */
export function orderError({ type, detail }: Problem): AcmeError {
  const problem = { type: type || "invalid", detail: detail || "the order is invalid" };
  return errorOfProblem(problem, 200, 0);
}

/** Returns the error of a failed validation. The token is removed because it differs for each order. */
export function validationError(
  challenge: { readonly type: string; readonly token?: string | undefined },
  { type, detail }: Problem,
): AcmeError {
  const cause = type || "invalid";
  const described = challenge.token ? detail.replaceAll(challenge.token, "TOKEN") : detail;
  const logText = `${challenge.type} failed: ${cause}: ${described || "the CA gave no reason"}`;
  const isOutage = type === "serverInternal" || (type === "rateLimited" && BUSY.test(detail));
  // Another CA may work, have a separate limit, or be allowed by the CAA record.
  const isCaSpecific = isOutage || type === "caa" || type === "rateLimited";
  return new AcmeError(
    isCaSpecific ? "hostname-at-ca" : "hostname",
    isOutage ? "unavailable" : cause,
    withoutQueries(logText),
    { isOutage, isFinal: true, logText },
  );
}

/** Returns whether an error states that the account is deactivated or revoked, which is permanent (RFC 8555 section 7.1.6). */
export function isAccountClosed({ failure, message }: AcmeError): boolean {
  const { scope, cause } = failure;
  return scope === "ca" && cause === "unauthorized" && /deactivated|revoked/i.test(message);
}

function errorOfProblem(problem: Problem, status: number, headerMs: number): AcmeError {
  const { type, detail } = problem;
  const lead = type === "" ? `the CA responded with status ${status}` : type;
  const logText = detail === "" ? lead : `${lead}: ${detail}`;
  const { scope, cause, isOutage } = classify(problem, status, headerMs);
  const isPaused = cause === "rateLimited" && PAUSED.test(detail);
  const retryAfterMs = headerMs || readRetryAfter(TRY_AGAIN.exec(detail)?.[1], 0);
  const reason = isPaused ? PAUSED_REASON : withoutAccountDetails(logText);
  return new AcmeError(scope, cause, reason, { retryAfterMs, isOutage, logText });
}

function classify(
  { type, detail }: Problem,
  status: number,
  retryAfterMs: number,
): Pick<OrderFailure, "scope" | "cause" | "isOutage"> {
  if (status === 429 || type === "rateLimited") {
    const cause = "rateLimited";
    if (NEW_ORDER_LIMIT.test(detail)) return { scope: "new-orders", cause, isOutage: false };
    // A load balancer in front of the CA limits requests, whatever hostname they are about.
    const isBusy = type === "" || status === 503 || BUSY.test(detail);
    return { scope: isBusy ? "ca" : "hostname-at-ca", cause, isOutage: isBusy };
  }
  if (status >= 500 || type === "serverInternal" || (type === "" && status !== 404)) {
    const isMaintenance = status === 503 && retryAfterMs > 0;
    return { scope: isMaintenance ? "ca" : "hostname-at-ca", cause: "unavailable", isOutage: true };
  }
  // Let's Encrypt reads from database replicas, which can lack a resource that it has just created.
  if (status === 404) return { scope: "hostname-at-ca", cause: "notFound", isOutage: true };
  if (ACCOUNT_PROBLEMS.has(type) || (type === "unauthorized" && ACCOUNT_UNUSABLE.test(detail))) {
    return { scope: "ca", cause: type, isOutage: false };
  }
  const cause = type === "conflict" ? "alreadyReplaced" : type;
  return { scope: "hostname-at-ca", cause, isOutage: OUT_OF_STEP.has(type) };
}

const ACCOUNT_PROBLEMS = new Set([
  "accountDoesNotExist",
  "badSignatureAlgorithm",
  "externalAccountRequired",
  "invalidProfile",
  "userActionRequired",
]);
/** Problems that mean only that the client's view of the CA's state is outdated. */
const OUT_OF_STEP = new Set(["badNonce", "orderNotReady"]);
const NEW_ORDER_LIMIT = /too many (?:new orders|currently pending authorizations)/i;
const BUSY = /service busy|too many requests|is over quota/i;
/** Google's CA states the wait in the text, as in "Try again in 12.4765s". */
const TRY_AGAIN = /try again in (\d+(?:\.\d+)?)s\b/i;
/** Anchored, because the error of a validation can quote the response of a customer's server. */
const ACCOUNT_UNUSABLE =
  /^(?:[\w ]+ :: )?(?:\w+ )?account\b.*(?:is not valid|blocked|deactivated|revoked)/i;
const PAUSED = /temporarily prevented from requesting certificates/i;
const PAUSED_REASON =
  "rateLimited: the CA has paused this hostname after many failed validations; the platform's" +
  " operator must unpause it";
