/** The overview of the fleet: problems first, then traffic, regions and edges. */
import { h, type ComponentChild, type ComponentChildren } from "preact";
import type { Fleet, FleetEdge, RegionLink } from "../../api-schemas.ts";
import type { FleetProblem } from "#proxy/control/problem-schema.ts";
import { sparkline } from "../components/chart.ts";
import {
  badge,
  card,
  emptyState,
  muted,
  notice,
  viewHeader,
  whenLoaded,
  type Tone,
} from "../components/elements.ts";
import { problemList } from "../components/problem-list.ts";
import { sessionTable } from "../components/session-table.ts";
import { table, type Column } from "../components/table.ts";
import { errorShare, hasManyErrors, trafficCharts } from "../components/traffic-charts.ts";
import { WorldMap } from "../components/world-map.ts";
import {
  formatCount,
  formatDuration,
  formatNumber,
  formatPercent,
  formatRate,
} from "../data/format.ts";
import { hrefOf } from "../data/location.ts";
import type { ViewProps } from "./view.ts";

export function Overview({ fleet, query }: ViewProps): ComponentChildren {
  const region = query.get("region");
  return [
    viewHeader({ title: "Overview", summary: fleet.data ? summaryOf(fleet.data) : "All edges" }),
    whenLoaded(fleet, (data) => [
      problems(data, fleet.error === null),
      trafficCharts(data.totals, data.series),
      // With a single region or host, the map has nothing to compare.
      data.regions.length > 1 && hasPeers(data) && regions(data, region),
      edges(data, region),
      data.outbound_hosts && sessionTable(data.outbound_hosts),
    ]),
  ];
}

function hasPeers({ edges, workers, regions }: Fleet): boolean {
  const located = regions.filter(({ latitude }) => latitude !== null);
  return edges.length + workers.up + workers.down > 1 || located.length > 1;
}

function summaryOf({ edges, regions, workers }: Fleet): string {
  const healthy = edges.filter(({ state }) => state === "ok").length;
  return [
    `${healthy} of ${formatCount(edges.length, "edge")} healthy`,
    formatCount(regions.length, "region"),
    `${workers.up} of ${formatCount(workers.up + workers.down, "worker host")} up in this cluster`,
  ].join(" · ");
}

function problems(fleet: Fleet, isCurrent: boolean): ComponentChild {
  const all = fleet.problems;
  if (all.length === 0 && !isCurrent) return null;
  if (all.length === 0 && hasManyErrors(fleet.totals)) {
    const share = formatPercent(errorShare(fleet.totals));
    return notice(
      "warning",
      h("b", null, `${share} of requests are failing. `),
      "No host reports a problem, so check the apps in the ",
      h("a", { href: hrefOf(["requests"], { kind: "failed" }) }, "failed requests"),
      ".",
    );
  }
  if (all.length === 0) {
    return notice(
      "good",
      h("b", null, "No problems. "),
      "Every edge is up to date and responding.",
    );
  }
  const list = (some: readonly FleetProblem[]) => problemList(some, fleet.node);
  const critical = all.filter(({ severity }) => severity === "critical").length;
  const rest = all.slice(PROBLEMS_SHOWN);
  const aside = [
    critical > 0 && badge("critical", `${critical} critical`),
    critical < all.length && badge("warning", formatCount(all.length - critical, "warning")),
  ];
  return card(
    { title: "Problems", aside },
    list(all.slice(0, PROBLEMS_SHOWN)),
    rest.length > 0 && h("details", null, h("summary", null, `${rest.length} more`), list(rest)),
  );
}

function regions(fleet: Fleet, selected: string | null): ComponentChild {
  const links = fleet.links
    .filter(({ from, to }) => selected === null || from === selected || to === selected)
    .toSorted(
      (a, b) => b.requests_per_second - a.requests_per_second || (a.rtt_ms ?? 0) - (b.rtt_ms ?? 0),
    );
  // A link without traffic only shows a round-trip time, which one direction does well enough.
  const seen = new Set<string>();
  const distinct = links.filter(({ from, to, requests_per_second: rate }) => {
    seen.add(JSON.stringify([from, to]));
    return rate > 0 || !seen.has(JSON.stringify([to, from]));
  });
  const drawn = distinct
    .filter(({ from, to }) => from !== to)
    .filter((link, at) => link.requests_per_second > 0 || selected !== null || at < IDLE_LINKS_MAX)
    .slice(0, LINKS_MAX);
  // Rates fluctuate, so rows that were sorted by rate would keep changing places.
  const listed = distinct
    .slice(0, LINKS_MAX)
    .toSorted(
      (a, b) => rankOf(a) - rankOf(b) || a.from.localeCompare(b.from) || a.to.localeCompare(b.to),
    );
  const unknown = fleet.regions.filter(({ latitude }) => latitude === null);
  const aside =
    selected === null
      ? "Select a region to filter"
      : h("a", { href: hrefOf(["overview"]) }, "Show all regions");
  return h(
    "div",
    { class: "regions" },
    card(
      { title: selected === null ? "Regions" : `Region ${selected}`, aside },
      h(WorldMap, { regions: fleet.regions, links: drawn, selected }),
      unknown.length > 0 &&
        h("footer", null, `Location unknown: ${unknown.map(({ region }) => region).join(", ")}`),
    ),
    card(
      { title: "Traffic flow", aside: "Edge to machine" },
      distinct.length === 0
        ? emptyState("explain", "No traffic", "Routes appear when an edge proxies a request.")
        : h(
            "div",
            { class: "flows", tabIndex: 0, role: "group", "aria-label": "Traffic flow" },
            table(LINK_COLUMNS, listed, ({ from, to }) => `${from} ${to}`),
          ),
    ),
  );
}

/** Traffic between regions comes first, then local traffic, then idle routes. */
function rankOf({ from, to, requests_per_second: rate }: RegionLink): number {
  return rate === 0 ? 2 : Number(from === to);
}

function edges(fleet: Fleet, region: string | null): ComponentChild {
  const all = fleet.edges
    .filter((edge) => region === null || edge.region === region)
    .toSorted((a, b) => Number(a.state === "ok") - Number(b.state === "ok"));
  return card(
    { title: region === null ? "Edges" : `Edges in ${region}`, aside: "Last 10 seconds" },
    all.length === 0
      ? emptyState("overview", "No edges", "Edges in other regions serve this region's machines.")
      : table(EDGE_COLUMNS, all.slice(0, EDGES_MAX), ({ node }) => node),
    all.length > EDGES_MAX &&
      h("footer", null, `Showing ${EDGES_MAX} of ${all.length}. Select a region to see its edges.`),
  );
}

const PROBLEMS_SHOWN = 6;
const LINKS_MAX = 60;
const IDLE_LINKS_MAX = 6;
const EDGES_MAX = 200;
const EDGE_STATES: Readonly<Record<FleetEdge["state"], readonly [Tone, string]>> = {
  ok: ["good", "Healthy"],
  stale: ["warning", "Stale"],
  silent: ["warning", "Unresponsive"],
  down: ["critical", "Down"],
};
const LINK_COLUMNS: readonly Column<RegionLink>[] = [
  {
    title: "Route",
    cell: ({ from, to }) => (from === to ? [from, muted(" local")] : [from, muted(" → "), to]),
  },
  { title: "Round trip", kind: "number", cell: (link) => formatDuration(link.rtt_ms) },
  { title: "Requests", kind: "number", cell: (link) => formatRate(link.requests_per_second) },
];
const EDGE_COLUMNS: readonly Column<FleetEdge>[] = [
  { title: "Edge", cell: ({ node }) => h("b", null, node) },
  { title: "State", cell: ({ state }) => badge(...EDGE_STATES[state]) },
  {
    title: "Region",
    cell: ({ region }) => region && h("a", { href: hrefOf(["overview"], { region }) }, region),
  },
  { title: "5 minutes", cell: ({ recent }) => sparkline(recent) },
  {
    title: "Requests",
    kind: "number",
    cell: ({ traffic }) => formatRate(traffic?.requests_per_second ?? null),
  },
  {
    title: "Errors",
    kind: "number",
    cell: ({ traffic }) =>
      h(
        "span",
        { class: hasManyErrors(traffic) ? "alarming" : "" },
        formatPercent(errorShare(traffic)),
      ),
  },
  {
    title: "Median",
    kind: "number",
    cell: ({ traffic }) => formatDuration(traffic?.p50_ms ?? null),
  },
  { title: "p99", kind: "number", cell: ({ traffic }) => formatDuration(traffic?.p99_ms ?? null) },
  { title: "Connections", kind: "number", cell: ({ connections }) => formatNumber(connections) },
];
