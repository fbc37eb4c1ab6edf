/** Selects and describes the recorded requests that have failed because of an app or the platform. */
import type { RecordedRequest } from "../../../data-plane/request-types.ts";
import type { DiagnosedEdge } from "./steps.ts";

/** Returns an app's recent failures and rejections, the newest first. */
export function recentFailures(edge: DiagnosedEdge, wanted: string): RecordedRequest[] {
  return edge
    .recentRequests()
    .filter(
      ({ app, kind, time, error, attempts }) =>
        app === wanted &&
        kind === "failed" &&
        Math.abs(Date.now() - Date.parse(time)) <= FAILURES_AGE_MS &&
        (error !== null || attempts.length > 0),
    );
}

/** Excludes what any visitor can cause, and the statuses that an app's settings return on purpose. */
export function isServerFailure({ kind, status, error, attempts }: RecordedRequest): boolean {
  if (kind !== "failed" || isIntended(error)) return false;
  if (error === null) return attempts.length > 0 && status !== 501 && status !== 505;
  if (error === "ACCESS_RULE_INVALID" || error === "APP_SETTINGS_MISSING") return true;
  if (status === null) return /^(?:UPSTREAM|ROUTE)_/.test(error);
  return status >= 500 && !/^(?:CLIENT|REQUEST|FRAMING)_/.test(error);
}

/** Returns whether an error is the result of maintenance mode or of a pause. */
export function isIntended(error: string | null): boolean {
  return error === "APP_MAINTENANCE" || error === "APP_PAUSED";
}

/** The description contains nothing that the visitor has sent. */
export function failureText({ status, error, cause, attempts }: RecordedRequest): string {
  const machine = attempts.at(-1)?.machine;
  if (error === null) return `${status} from ${machine}`;
  const reason = cause === null ? "" : `: ${cause.slice(0, CAUSE_LENGTH_MAX)}`;
  return `${status ?? "closed with"} ${error}${machine === undefined ? "" : ` at ${machine}`}${reason}`;
}

const FAILURES_AGE_MS = 15 * 60_000;
const CAUSE_LENGTH_MAX = 120;
