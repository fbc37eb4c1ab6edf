/** One recorded request, with a timeline of its attempts. */
import { h, type ComponentChild, type ComponentChildren } from "preact";
import type {
  AttemptOutcomeName,
  RecordedAttempt,
  RecordedRequest,
} from "#proxy/data-plane/request-types.ts";
import {
  appLink,
  badge,
  buttonLink,
  card,
  code,
  emptyState,
  facts,
  timestamp,
  viewHeader,
  whenLoaded,
  withDetail,
} from "../components/elements.ts";
import { table, type Column } from "../components/table.ts";
import { pathOf } from "../data/api-client.ts";
import { formatBytes, formatDuration } from "../data/format.ts";
import { hrefOf } from "../data/location.ts";
import { useResource } from "../data/resource.ts";
import { requestLine, statusBadge } from "./requests.ts";
import type { ViewProps } from "./view.ts";

export function RequestView({ id }: ViewProps): ComponentChildren {
  // A record never changes, but the edge evicts it, so it is not requested again while it is read.
  const request = useResource<RecordedRequest>(pathOf(["requests", id ?? ""]), { everyMs: DAY_MS });
  const { data } = request;
  const header = viewHeader({
    title: data ? requestLine(data) : "Request",
    parent: { title: "Requests", href: hrefOf(["requests"]) },
    summary: ["Request ID ", code(id ?? "")],
    actions:
      data?.app &&
      buttonLink(hrefOf(["history"], { app: data.app, before: data.time }), "Changes before this"),
  });
  if (request.error?.status === 404) {
    const hint = request.error.message;
    return [header, emptyState("search", "Request not found", hint)];
  }
  return [header, whenLoaded(request, (one) => [summary(one), attempts(one)])];
}

function summary(request: RecordedRequest): ComponentChild {
  const { error, cause, retrySkipped, traceId } = request;
  return card(
    { title: "Summary" },
    facts({
      Status: statusBadge(request.status),
      Error: error && code(error),
      Cause: cause && code(cause),
      "Not retried because": retrySkipped,
      App: appLink(request.app),
      Edge: request.node ?? null,
      Time: timestamp(Date.parse(request.time)),
      Duration: formatDuration(request.durationMs),
      Queued: formatDuration(request.queueMs),
      Protocol: request.protocol,
      Received: formatBytes(request.bytesIn),
      Sent: formatBytes(request.bytesOut),
      "Trace ID": traceId && code(traceId),
    }),
  );
}

function attempts({ attempts: all, durationMs }: RecordedRequest): ComponentChild {
  if (all.length === 0) {
    const hint = "The edge finished the request without contacting a machine.";
    return card({ title: "Attempts" }, emptyState("requests", "No attempts", hint));
  }
  const totalMs = Math.max(durationMs, ...all.map(({ endMs }) => endMs)) || 1;
  const columns: readonly Column<RecordedAttempt>[] = [
    { title: "Machine", cell: (one) => withDetail(h("b", null, one.machine), targetOf(one)) },
    { title: "Outcome", kind: "wide", cell: (one) => withDetail(outcomeOf(one), one.cause) },
    { title: "Duration", kind: "number", cell: (one) => formatDuration(one.endMs - one.startMs) },
    {
      title: `Timeline, 0 to ${formatDuration(totalMs)}`,
      kind: "wide",
      cell: (one) => timeline(one, totalMs),
    },
  ];
  return card(
    { title: "Attempts" },
    table(columns, all, (_, index) => index),
  );
}

function targetOf({ app, region, isGateway, isReplay }: RecordedAttempt): string {
  return `${isReplay ? "Replay to " : ""}${app} in ${region}${isGateway ? ", via a gateway" : ""}`;
}

function outcomeOf({ outcome, status }: RecordedAttempt): ComponentChild {
  return outcome === "answered" ? statusBadge(status) : badge("critical", OUTCOMES[outcome]);
}

function timeline(attempt: RecordedAttempt, totalMs: number): ComponentChild {
  const { startMs, connectedMs, firstByteMs, endMs, wasReused } = attempt;
  const sentMs = connectedMs ?? (wasReused || firstByteMs !== null ? startMs : endMs);
  const phases = [
    { name: "Connect", colour: "secondary", from: startMs, to: sentMs },
    { name: "Wait", colour: "tertiary", from: sentMs, to: firstByteMs ?? endMs },
    { name: "Receive", colour: "primary", from: firstByteMs ?? endMs, to: endMs },
  ].filter(({ from, to }) => to > from);
  const percent = (ms: number): string => `${(100 * ms) / totalMs}%`;
  return [
    h(
      "div",
      { class: "timeline" },
      phases.map(({ colour, from, to }) =>
        h("i", { class: colour, style: { left: percent(from), width: percent(to - from) } }),
      ),
    ),
    h(
      "p",
      { class: "legend" },
      phases.map(({ name, colour, from, to }) =>
        h("span", { class: `key ${colour}` }, name, h("b", null, formatDuration(to - from))),
      ),
    ),
  ];
}

const DAY_MS = 86_400_000;
const OUTCOMES: Readonly<Record<Exclude<AttemptOutcomeName, "answered">, string>> = {
  aborted: "Aborted",
  "connect-failed": "Connection failed",
  "connect-timeout": "Connection timed out",
  "reset-before-response": "Reset before the response",
  "reset-mid-response": "Reset during the response",
  "bad-response": "Invalid response",
  "no-machine-there": "No machine in that region",
  timeout: "Timed out",
};
