/** The edge's recent slow and failed requests. */
import { h, type ComponentChild, type ComponentChildren } from "preact";
import type { RecentRequests, RecordedRequest } from "#proxy/data-plane/request-types.ts";
import {
  appLink,
  badge,
  card,
  emptyState,
  muted,
  timestamp,
  viewHeader,
  whenLoaded,
  withDetail,
} from "../components/elements.ts";
import { field, linkForm, submitButton } from "../components/form.ts";
import { missingEdgesNotice } from "../components/missing-edges.ts";
import { table, type Column } from "../components/table.ts";
import { pathOf } from "../data/api-client.ts";
import { formatDuration } from "../data/format.ts";
import { hrefOf } from "../data/location.ts";
import { useResource } from "../data/resource.ts";
import type { ViewProps } from "./view.ts";

export function Requests({ query, whoami }: ViewProps): ComponentChildren {
  const [app, kind] = [query.get("app"), query.get("kind")];
  const recent = useResource<RecentRequests>(pathOf(["requests"], { app, kind }));
  const aside = recent.data && `Slow means ${formatDuration(recent.data.slowMs)} or more`;
  const hint =
    app || kind ? "No recent request matches the filter." : "They appear here as they happen.";
  const missing = recent.data?.missing_edges;
  const place = missing ? "all edges" : whoami.node;
  return [
    viewHeader({ title: "Requests", summary: `Slow and failed requests on ${place}.` }),
    missingEdgesNotice(missing),
    h(
      "div",
      { class: "columns" },
      linkForm(
        (valueOf) => hrefOf(["requests"], { app: valueOf("app"), kind: valueOf("kind") }),
        field({ label: "App", name: "app", value: app, placeholder: "All apps" }),
        field({ label: "Kind", name: "kind", value: kind, choices: KINDS }),
        submitButton("Filter"),
      ),
      linkForm(
        (valueOf) => hrefOf(["requests", valueOf("id")]),
        field({
          label: "Request ID",
          name: "id",
          placeholder: "X-Request-Id",
          isWide: true,
          isRequired: true,
        }),
        submitButton("Look up"),
      ),
    ),
    card(
      { title: "Newest first", aside },
      whenLoaded(recent, ({ requests }) =>
        requests.length === 0
          ? emptyState("good", "No slow or failed requests", hint)
          : // Clients can choose request IDs, so an ID may repeat.
            table(COLUMNS, requests, ({ id, time, node }) => `${id} ${time} ${node}`),
      ),
    ),
  ];
}

export function statusBadge(status: number | null): ComponentChild {
  if (status === null) return badge("critical", "No response");
  return badge(status >= 500 ? "critical" : status >= 400 ? "warning" : "good", String(status));
}

export function requestLine({ method, host, path }: RecordedRequest): string {
  return method === "" ? "Invalid request" : `${method} ${host}${path}`;
}

function problemOf({ kind, error, cause }: RecordedRequest): ComponentChild {
  if (error !== null) return withDetail(error, cause);
  return muted(kind === "slow" ? "Slow response" : "Error from the app");
}

const KINDS = { "": "Both", failed: "Failed", slow: "Slow" };
const COLUMNS: readonly Column<RecordedRequest>[] = [
  {
    title: "Request",
    kind: "wide",
    cell: (one) => h("a", { href: hrefOf(["requests", one.id]) }, requestLine(one)),
  },
  { title: "Time", kind: "fit", cell: ({ time }) => timestamp(Date.parse(time)) },
  { title: "Status", kind: "fit", cell: ({ status }) => statusBadge(status) },
  { title: "App", cell: ({ app }) => appLink(app) },
  { title: "Problem", kind: "wide", cell: problemOf },
  { title: "Attempts", kind: "number", cell: ({ attempts }) => attempts.length },
  { title: "Duration", kind: "number", cell: ({ durationMs }) => formatDuration(durationMs) },
];
