/**
 * Decides whether a request without a machine starts over instead of failing. It does so if its app has gained an
 * access rule since the filters ran. If it has reached no machine, it also waits for the first sync of a
 * restarted edge, which may have missed a deploy that the other edges have confirmed.
 */
import type { ProxyErrorCode } from "../errors.ts";
import type { ExchangeContext } from "../exchange-context.ts";
import type { AttemptResult } from "../types.ts";

/** Maximum time for which one request waits for the first sync. */
export const START_OVER_WAIT_MS = 5_000;

/** Returns the event after which a failing request starts over, or null if it must fail. */
export function findStartOverEvent(
  context: ExchangeContext,
  code: ProxyErrorCode,
): Promise<void> | null {
  const { parts, record } = context;
  if (!UNROUTED_CODES.has(code) || !canStartOver(context)) return null;
  const hasNewRules = parts.policies.hasNewRules(record);
  if (!hasNewRules && (parts.firstSync === null || parts.settings.router.canOriginFailOver(record)))
    return null;
  if (!record.attemptLog.all.every(({ result }) => UNSENT_RESULTS.has(result))) return null;
  return hasNewRules ? Promise.resolve() : parts.firstSync;
}

/** Returns whether a retry must pass its app's current filters, because an access rule is new or different. */
export function mustPassChangedRules(context: ExchangeContext): boolean {
  return canStartOver(context) && context.parts.policies.hasChangedRules(context.record);
}

/** A background copy has the results of another request's filters, so it cannot start over. */
function canStartOver({ client }: ExchangeContext): boolean {
  return client.copy === undefined;
}

const UNROUTED_CODES: ReadonlySet<ProxyErrorCode> = new Set([
  "ROUTE_NO_APP",
  "ROUTE_NOT_HTTP",
  "ROUTE_NO_MACHINE",
  "ROUTE_NO_GATEWAY",
  "ROUTE_UNHEALTHY",
  "ROUTE_HOST_DOWN",
  "ROUTE_NOT_READY",
  "UPSTREAM_CONNECT",
  "UPSTREAM_CONNECT_TIMEOUT",
  "UPSTREAM_GATEWAY",
]);
const UNSENT_RESULTS: ReadonlySet<AttemptResult> = new Set([
  "connect-failed",
  "connect-timeout",
  "no-machine-there",
]);
