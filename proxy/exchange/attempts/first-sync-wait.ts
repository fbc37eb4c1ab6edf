/**
 * Decides whether a request waits for a restarted edge's first sync instead of failing. Such an edge serves
 * its last known routes, so it may have missed a deploy that the other edges have confirmed.
 */
import type { ProxyErrorCode } from "../errors.ts";
import type { ExchangeContext } from "../exchange-context.ts";
import type { AttemptResult } from "../types.ts";

/** Maximum time for which one request waits. */
export const FIRST_SYNC_WAIT_MS = 5_000;

/** Returns whether newer routes could serve a request that is about to fail, without sending it twice. */
export function mayWaitForSync(
  { client, parts, record }: ExchangeContext,
  code: ProxyErrorCode,
): boolean {
  // A background copy has the results of another request's filters, so it cannot start over.
  if (!UNROUTED_CODES.has(code) || client.copy !== undefined) return false;
  if (parts.settings.router.canOriginFailOver(record)) return false;
  return record.attemptLog.all.every(({ result }) => UNSENT_RESULTS.has(result));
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
