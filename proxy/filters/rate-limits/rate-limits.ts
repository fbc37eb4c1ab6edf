/**
 * Rejects requests that exceed one of the app's rate limits. A request counts once for each app that it
 * reaches, at the edge that the client is connected to.
 */
import type { RateTable } from "#routing/rates/rate-table.ts";
import { ruleRequestOf } from "#routing/rules/rule-request.ts";
import {
  CONTINUE,
  defineFilter,
  type FilterThread,
  type RequestView,
  type Verdict,
} from "../../exchange/filter.ts";
import { declareErrors } from "../../http/proxy-error.ts";
import { LIMIT_SETTINGS } from "./limit-settings.ts";
import { LimitedRequest } from "./limited-request.ts";
import { RateLimit } from "./rate-limit.ts";
import { previewRates, type RateCounter } from "./rate-preview.ts";

const ERRORS = declareErrors({
  RATE_LIMITED: {
    status: 429,
    meaning: "The app has received too many requests. Try again later.",
    effect:
      "No machine sees the request. `Retry-After` has the seconds until the limit allows one.",
    isRetryable: true,
  },
  RATE_LIMIT_KEY_AMBIGUOUS: {
    status: 400,
    meaning:
      "The request has more than four different values in a header that a rate limit counts by.",
    effect: "No machine sees the request.",
    isRetryable: false,
  },
});

export const rateLimits = defineFilter({
  name: "rate limits",
  filtersTcp: true,
  settings: LIMIT_SETTINGS,
  onInvalid: "deny",
  errors: ERRORS,
  metrics: [
    {
      name: "patina_rate_limit_evictions_total",
      help: "Rate limit keys whose usage was forgotten to make room for other keys.",
      type: "counter",
    },
    {
      name: "patina_rate_limit_messages_total",
      help: "Messages exchanged with other cluster members to share rate limits, by result.",
      type: "counter",
      labels: { result: ["sent", "received", "malformed"] },
    },
  ],
  compile({ rate_limits: settings = [] }, thread) {
    if (settings.length === 0) return null;
    const table = thread.once(openTable);
    const limits = settings.map((setting, index) => new RateLimit(setting, index));
    return {
      onRequest(request) {
        if (request.peer.isEdge === true || !request.isFirstVisit) return CONTINUE;
        const { dryRun } = request;
        const counter = dryRun === null ? table : previewRates(table, dryRun);
        return charge(request, limits, counter, thread.sharedNowMs());
      },
    };
  },
  describe: (_settings, _request, status) => (status === null ? null : `responds with ${status}`),
});

function charge(
  request: RequestView,
  limits: readonly RateLimit[],
  table: RateCounter,
  nowMs: number,
): Verdict {
  const { app } = request;
  const parsed = ruleRequestOf(request);
  const limited = new LimitedRequest(parsed, request);
  let verdict: Verdict = CONTINUE;
  for (const limit of limits) {
    limit.chargedValues = 0;
    if (verdict !== CONTINUE || !limit.appliesTo(limited)) continue;
    const values = limit.valuesOf(limited);
    if (values.length > VALUES_MAX) verdict = request.fail(ERRORS.RATE_LIMIT_KEY_AMBIGUOUS);
    while (verdict === CONTINUE && limit.chargedValues < values.length) {
      limit.select(parsed, app, values[limit.chargedValues] as string);
      const waitMs = table.take(limit, nowMs);
      if (waitMs === 0) limit.chargedValues += 1;
      else verdict = request.fail(ERRORS.RATE_LIMITED, "", limit.rejectionLines(waitMs));
    }
  }
  if (verdict === CONTINUE) return verdict;
  // Otherwise, a throttled client would still use up a limit that it shares with other clients.
  for (const limit of limits) {
    for (let at = 0; at < limit.chargedValues; at += 1) {
      limit.select(parsed, app, limit.valuesOf(limited)[at] as string);
      table.give(limit);
    }
  }
  return verdict;
}

function openTable(thread: FilterThread): RateTable {
  const evictions = thread.counter("patina_rate_limit_evictions_total");
  thread.rates.onEviction = () => evictions.add();
  return thread.rates;
}

/** Maximum number of different values that a request may have in the header of a limit. */
const VALUES_MAX = 4;
