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
import { pager } from "../components/pager.ts";
import { table, type Column } from "../components/table.ts";
import { pathOf } from "../data/api-client.ts";
import { formatCount, formatDuration } from "../data/format.ts";
import { hrefOf } from "../data/location.ts";
import { useResource } from "../data/resource.ts";
import { publicSearchOf } from "../data/typed-secrets.ts";
import type { ViewProps } from "./view.ts";

type Filter = Readonly<Record<"app" | "kind" | "status", string | null>>;

export function Requests({ query, whoami }: ViewProps): ComponentChildren {
  const [app, kind, status] = [query.get("app"), query.get("kind"), query.get("status")];
  const filter = { app, kind, status };
  const cursor = query.get("after");
  const isPaged = Boolean(status) || query.has("all");
  const limit = isPaged ? String(PAGE_SIZE) : null;
  const recent = useResource<RecentRequests>(
    pathOf(["requests"], { ...filter, limit, after: cursor }),
  );
  const missing = recent.data?.missing_edges;
  const place = missing ? "all edges" : whoami.node;
  const slow = recent.data ? ` Slow means ${formatDuration(recent.data.slowMs)} or more.` : "";
  return [
    viewHeader({ title: "Requests", summary: `Slow and failed requests on ${place}.${slow}` }),
    missingEdgesNotice(missing),
    h(
      "div",
      { class: "columns" },
      linkForm(
        (valueOf) =>
          hrefOf(["requests"], {
            app: publicSearchOf(valueOf("app")),
            kind: valueOf("kind"),
            status: valueOf("status"),
          }),
        field({ label: "App", name: "app", value: app, placeholder: "ID or hostname" }),
        field({
          label: "Status",
          name: "status",
          value: status,
          placeholder: "5xx or 401,404",
          isNarrow: true,
        }),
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
    whenLoaded(recent, (data) => (isPaged ? page(data, filter, cursor) : overview(data, filter))),
  ];
}

/** Lists the server errors first, because routine rejections are usually newer. */
function overview({ requests, total }: RecentRequests, filter: Filter): ComponentChildren {
  const errors = requests.filter(({ isServerError }) => isServerError === true);
  const others = requests.filter(({ isServerError }) => isServerError !== true);
  if (total === 0) return card({ title: "Newest first" }, requestTable([], filter));
  return [
    total > requests.length &&
      h(
        "p",
        { class: "muted", role: "status" },
        `Showing ${requests.length} of ${formatCount(total, "request")}. `,
        h("a", { href: hrefOf(["requests"], { ...filter, all: "true" }) }, "List all"),
      ),
    errors.length > 0 && card({ title: "Server errors" }, requestTable(errors, filter)),
    others.length > 0 && card({ title: "Other requests" }, requestTable(others, filter)),
  ];
}

function page(data: RecentRequests, filter: Filter, cursor: string | null): ComponentChild {
  const { requests, total, next } = data;
  const isCut = total > requests.length;
  const aside = `${isCut ? `Showing ${requests.length} of ` : ""}${formatCount(total, "request")}`;
  return card(
    { title: "Newest first", aside },
    requestTable(requests, filter),
    pager({
      cursor,
      next,
      hrefOf: (after) => hrefOf(["requests"], { ...filter, all: "true", after }),
      labels: ["Newest", "Older"],
    }),
  );
}

function requestTable(requests: readonly RecordedRequest[], filter: Filter): ComponentChild {
  // Clients can choose request IDs, so an ID may repeat.
  if (requests.length > 0)
    return table(COLUMNS, requests, ({ id, time, node }) => `${id} ${time} ${node}`);
  const hint = Object.values(filter).some(Boolean)
    ? "No recent request matches the filter."
    : "They appear here as they happen.";
  return emptyState("good", "No slow or failed requests", hint);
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

const PAGE_SIZE = 100;
const KINDS = { "": "Both", failed: "Failed", slow: "Slow" };
const COLUMNS: readonly Column<RecordedRequest>[] = [
  {
    title: "Request",
    kind: "wide",
    cell: (one) => h("a", { href: hrefOf(["requests", one.id]) }, requestLine(one)),
  },
  {
    title: "Time",
    kind: "fit",
    cell: ({ time, node }) => withDetail(timestamp(Date.parse(time)), node),
  },
  { title: "Status", kind: "fit", cell: ({ status }) => statusBadge(status) },
  { title: "App", cell: ({ app }) => appLink(app) },
  { title: "Problem", kind: "wide", cell: problemOf },
  { title: "Attempts", kind: "number", cell: ({ attempts }) => attempts.length },
  { title: "Duration", kind: "number", cell: ({ durationMs }) => formatDuration(durationMs) },
];
