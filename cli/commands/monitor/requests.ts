/** `patina requests`: shows the recent slow and failed requests of an edge, or with a cluster token of all edges. */
import type {
  RecentRequests,
  RecordedAttempt,
  RecordedRequest,
} from "#proxy/data-plane/request-types.ts";
import { formatListing } from "../../terminal/listing.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { callJson, type ObjectOptions, objectPath } from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";
import { warnOfMissingEdges } from "./missing-edges.ts";

interface RequestsOptions extends ObjectOptions {
  readonly app?: string;
  readonly kind?: string;
  readonly status?: string;
  readonly limit?: string;
}

export async function list(options: RequestsOptions): Promise<void> {
  const query = new URLSearchParams();
  for (const name of ["app", "kind", "status", "limit"] as const) {
    if (options[name] !== undefined) query.set(name, options[name]);
  }
  const path = `/v1/requests?${query.toString()}`;
  const recent = await callJson<RecentRequests>(apiTarget(options), { method: "GET", path });
  warnOfMissingEdges(recent.missing_edges);
  if (options.json === true) return printJson(recent);
  const isForAll = recent.missing_edges !== undefined;
  const recorder = isForAll ? "the edges have" : `${recent.node} has`;
  if (recent.requests.length === 0) return remark(`${recorder} recorded no such requests`);
  const rows = recent.requests.map((request) => [
    request.time,
    request.id,
    ...(isForAll ? [request.node ?? "-"] : []),
    request.app ?? "-",
    resultText(request),
    timeText(request.durationMs),
    requestText(request),
  ]);
  const edge = isForAll ? ["EDGE"] : [];
  print(formatListing([["TIME", "ID", ...edge, "APP", "RESULT", "DURATION", "REQUEST"], ...rows]));
  if (recent.total > rows.length)
    remark(`showing ${rows.length} of ${recent.total} requests; use --status, --app or --limit`);
}

export async function show(id: string, options: RequestsOptions): Promise<void> {
  const path = objectPath("requests", id);
  const request = await callJson<RecordedRequest>(apiTarget(options), { method: "GET", path });
  warnOfMissingEdges(request.missing_edges);
  if (options.json === true) return printJson(request);
  const fields = Object.entries({
    request: requestText(request),
    time: request.time,
    edge: request.node ?? null,
    app: request.app,
    result: resultText(request),
    cause: request.cause,
    "not retried": request.retrySkipped,
    duration: timeText(request.durationMs),
    queued: request.queueMs > 0 ? timeText(request.queueMs) : null,
    trace: request.traceId,
  });
  print(formatListing(fields.flatMap(([name, value]) => (value === null ? [] : [[name, value]]))));
  if (request.attempts.length === 0) return;
  const heading = ["MACHINE", "REGION", "OUTCOME", "START", "CONNECTED", "FIRST BYTE", "END"];
  print(["", ...formatListing([heading, ...request.attempts.map(attemptRow)])]);
}

function attemptRow(attempt: RecordedAttempt): string[] {
  const { machine, outcome, status, cause, isReplay } = attempt;
  return [
    machine,
    attempt.region,
    [outcome, status, cause, isReplay && "(replay)"].filter(Boolean).join(" "),
    timeText(attempt.startMs),
    attempt.wasReused ? "pooled" : timeText(attempt.connectedMs),
    timeText(attempt.firstByteMs),
    timeText(attempt.endMs),
  ];
}

function requestText({ method, host, path }: RecordedRequest): string {
  return `${method} ${host}${path}`.trim() || "-";
}

function resultText({ status, error }: RecordedRequest): string {
  return [status, error].filter(Boolean).join(" ");
}

function timeText(ms: number | null): string {
  return ms === null ? "-" : `${ms.toFixed(1)} ms`;
}
