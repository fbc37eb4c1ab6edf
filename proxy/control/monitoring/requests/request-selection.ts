/** Reads the filters of the list of recent requests, and selects its default page. */
import { printShort } from "#base/text/print-short.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import type { RecordedRequest } from "../../../data-plane/request-types.ts";

/** Default number of requests in a list. */
export const DEFAULT_LIMIT = 100;

/** Returns the test for the parameters `kind` and `status`. Throws for an invalid value. */
export function readFilter(query: URLSearchParams): (request: RecordedRequest) => boolean {
  const kind = query.get("kind");
  if (kind !== null && kind !== "slow" && kind !== "failed")
    throw new HttpProblem(400, "kind: allowed: slow or failed");
  const statuses = query.has("status") ? readStatuses(query.getAll("status").join()) : null;
  return (request) =>
    (kind === null || request.kind === kind) &&
    (statuses === null || namesOf(request.status).some((name) => statuses.has(name)));
}

/**
 * Selects `DEFAULT_LIMIT` requests of a list that starts with the newest. Server errors and the other requests
 * can each claim half of the result, and apps have equal claims to a half, so that no flood hides the rest.
 */
export function defaultPageOf(all: readonly RecordedRequest[]): RecordedRequest[] {
  const { errors = [], others = [] } = Object.groupBy(all, ({ isServerError }) =>
    isServerError === true ? "errors" : "others",
  );
  const shareBeside = ({ length }: readonly unknown[]) =>
    Math.max(DEFAULT_LIMIT / 2, DEFAULT_LIMIT - length);
  const shown = new Set([
    ...interleaveApps(errors).slice(0, shareBeside(others)),
    ...interleaveApps(others).slice(0, shareBeside(errors)),
  ]);
  return all.filter((request) => shown.has(request));
}

/** Orders a list by each request's position among those of its app, and otherwise keeps its order. */
function interleaveApps(requests: readonly RecordedRequest[]): RecordedRequest[] {
  const countByApp = new Map<string | null, number>();
  const ranked = requests.map((request) => {
    const rank = countByApp.get(request.app) ?? 0;
    countByApp.set(request.app, rank + 1);
    return { request, rank };
  });
  return ranked.toSorted((one, other) => one.rank - other.rank).map(({ request }) => request);
}

function readStatuses(text: string): ReadonlySet<string> {
  const names = text.split(",").map((name) => name.trim().toLowerCase());
  if (names.every((name) => /^(?:[1-9](?:\d\d|xx)|none)$/.test(name))) return new Set(names);
  const allowed = "a status such as 502, a class such as 5xx, or none, separated by commas";
  throw new HttpProblem(400, `status: found ${printShort(text)}; allowed: ${allowed}`);
}

function namesOf(status: number | null): string[] {
  return status === null ? ["none"] : [String(status), `${Math.floor(status / 100)}xx`];
}
