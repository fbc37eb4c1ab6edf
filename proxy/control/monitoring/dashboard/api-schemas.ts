/**
 * Response bodies of the API routes behind the dashboard, except for the table thread's `view-schemas.ts`. Times
 * are in Unix milliseconds. Only the OpenAPI document loads the schemas. Other code, including the page, must
 * import only their types.
 */
import { z } from "zod";
import type { JsonOf } from "#replica/api/api-description.ts";
import { FleetProblem } from "../../problem-schema.ts";
import {
  AppRule,
  AppSetting,
  MachineDemand,
  RouteView,
} from "../../../table-builder/views/view-schemas.ts";

/** `shared-schemas.ts` has the same field, but would add Node's types to the browser's type check. */
const optionalNext = z
  .string()
  .nullable()
  .optional()
  .describe("The `after` of the next page, if the request was paged.");

export const Whoami = z.object({
  node: z.string(),
  region: z.string(),
  kind: z.enum(["edge", "worker"]),
  has_auth: z
    .boolean()
    .describe("False if the API has no token, in which case every request has the scope `admin`."),
  scope: z.enum(["admin", "read", "metrics", "app"]),
  app: z
    .string()
    .nullable()
    .describe("The only app that the token may see, or null if it may see all."),
  token_name: z.string().nullable().describe("The name of a scoped token, or null."),
  expires_at: z.number().nullable(),
});
export type Whoami = JsonOf<typeof Whoami>;

export const AppMatch = z.object({
  id: z.string(),
  name: z.string().describe("The display name, which may be empty."),
  hostnames: z
    .array(z.string())
    .describe("Up to three hostnames, with the one that matched first."),
  machines: z
    .int()
    .describe("Number of machines in this edge's cluster. Counting stops at 10,000."),
  started: z.int().describe("Number of the counted machines that are in the state `started`."),
  serving: z
    .int()
    .nullable()
    .describe(
      "Number of machines to which this edge can send traffic, and whose last connection attempt did not fail. Null if the app is too large to count.",
    ),
  problem: z
    .enum(["machines", "no-machines", "errors"])
    .optional()
    .describe(
      "Present if the app is unhealthy on this edge: a started machine cannot serve, no machine or rule serves its hostnames, or many of its requests fail.",
    ),
});
export type AppMatch = JsonOf<typeof AppMatch>;

export const AppSearch = z.object({
  apps: z.array(AppMatch),
  has_more: z
    .boolean()
    .describe("Whether more apps match than `limit`, which defaults to 50 and can be up to 200."),
  next: z
    .string()
    .nullable()
    .optional()
    .describe("With `after` or `unhealthy`, the `after` of the next page, or null."),
  is_partial: z.boolean().optional().describe("With `quick`, whether only prefixes were compared."),
});
export type AppSearch = JsonOf<typeof AppSearch>;

export const AppHostname = z.object({
  hostname: z.string(),
  service: z.string().nullable(),
  certificate: z
    .object({
      source: z.enum(["uploaded", "acme"]),
      validity: z.enum(["valid", "expiring", "expired", "early", "damaged"]),
      issuer: z.string(),
      not_after: z.int(),
    })
    .nullable()
    .describe("The preferred stored certificate, or null. Certificates from files are not listed."),
  acme: z
    .object({ state: z.string(), reason: z.string() })
    .nullable()
    .describe("The progress of ACME, or null if it does not manage the hostname."),
});
export type AppHostname = JsonOf<typeof AppHostname>;

export const AppDetail = z.object({
  id: z.string(),
  name: z.string(),
  node: z
    .string()
    .nullable()
    .describe("The host that owns the app's row, or null if there is no such row."),
  default_service: z.string().nullable(),
  needs_machines: MachineDemand,
  updated_at: z.int().nullable(),
  hostnames: z.array(AppHostname).describe("The first 100 hostnames in alphabetical order."),
  has_more_hostnames: z.boolean(),
  rules: z
    .array(AppRule)
    .describe("The `routes` setting, in the order in which the rules are tried."),
  settings: z
    .array(AppSetting)
    .describe("The other settings in effect. Secrets are replaced, and long values are truncated."),
  warnings: z
    .array(z.string())
    .describe("Descriptions of the settings that this edge cannot apply, or that have no effect."),
});
export type AppDetail = JsonOf<typeof AppDetail>;

export const RouteExplanation = RouteView.extend({
  problems: z
    .array(FleetProblem)
    .describe(
      "Up to 20 problems of sources and of the app's settings, which may affect the route.",
    ),
});
export type RouteExplanation = JsonOf<typeof RouteExplanation>;

export const AppTraffic = z.object({
  time: z.number(),
  requests: z.int(),
  client_errors: z.int().describe("Responses with a 4xx status."),
  errors: z.int().describe("Responses with a 5xx status."),
  bytes_in: z.int(),
  bytes_out: z.int(),
  in_flight: z.int(),
  cache_hits: z.int(),
  cache_misses: z.int(),
  latency: z
    .object({ bounds_ms: z.array(z.number()), counts: z.array(z.int()) })
    .describe(
      "`counts` is not cumulative, and has one more entry for durations above the last bound.",
    ),
});
export type AppTraffic = JsonOf<typeof AppTraffic>;

export const TrafficFigures = z
  .object({
    requests_per_second: z.number(),
    errors_per_second: z.number().describe("Responses with a 5xx status."),
    p50_ms: z.number().nullable(),
    p99_ms: z.number().nullable(),
  })
  .describe("Averages over the last ten seconds. Latencies are null if there was no request.");
export type TrafficFigures = JsonOf<typeof TrafficFigures>;

export const TrafficSeries = z
  .object({
    time: z.array(z.number()),
    requests_per_second: z.array(z.number().nullable()),
    errors_per_second: z.array(z.number().nullable()),
    p50_ms: z.array(z.number().nullable()),
    p99_ms: z.array(z.number().nullable()),
  })
  .describe("Columns of equal length. Null marks a point without data.");
export type TrafficSeries = JsonOf<typeof TrafficSeries>;

export const FleetEdge = z.object({
  node: z.string(),
  region: z.string(),
  state: z
    .enum(["ok", "stale", "silent", "down"])
    .describe(
      "A `silent` edge is a live member that does not respond, such as one of an earlier " +
        "release.",
    ),
  traffic: TrafficFigures.nullable().describe("Null if the edge did not respond."),
  connections: z.number().nullable(),
  recent: z
    .array(z.number().nullable())
    .describe(
      "Requests per second at the times in `Fleet.series.time`. Empty if the edge did not " +
        "respond.",
    ),
});
export type FleetEdge = JsonOf<typeof FleetEdge>;

export const FleetRegion = z.object({
  region: z.string(),
  latitude: z
    .number()
    .nullable()
    .describe("Null if the location is unknown. Such a region can be listed, but not drawn."),
  longitude: z.number().nullable(),
  edges: z
    .int()
    .describe("The number of edges, which is 0 in a region that has only worker hosts."),
  edges_ok: z.int().describe("The number of edges whose state is `ok`."),
  traffic: TrafficFigures,
});
export type FleetRegion = JsonOf<typeof FleetRegion>;

export const RegionLink = z
  .object({
    from: z.string(),
    to: z.string(),
    rtt_ms: z
      .number()
      .nullable()
      .describe("The lowest measured round-trip time, or null if there is no measurement."),
    requests_per_second: z.number(),
  })
  .describe(
    "Traffic from one region's edges to a region's machines. `from` equals `to` for local" +
      " traffic.",
  );
export type RegionLink = JsonOf<typeof RegionLink>;

export const HostSessions = z.object({
  host: z.string(),
  sessions: z.array(
    z.object({
      edge: z.string(),
      state: z
        .enum(["connected", "missing", "unknown"])
        .describe("`unknown` if the edge has not responded."),
      rtt_ms: z.number().nullable(),
    }),
  ),
});
export type HostSessions = JsonOf<typeof HostSessions>;

export const Fleet = z.object({
  time: z.number(),
  node: z.string().describe("The edge that collected this overview."),
  problems: z
    .array(FleetProblem)
    .describe("Sorted with the critical ones first, and limited to 200."),
  totals: TrafficFigures.describe(
    "The sum over the edges that responded. A request that crosses regions counts on both" +
      " edges.",
  ),
  step_ms: z.number(),
  series: TrafficSeries.describe(
    "The fleet's last five minutes, oldest first, with one point per `step_ms`.",
  ),
  edges: z.array(FleetEdge),
  regions: z.array(FleetRegion),
  links: z.array(RegionLink),
  workers: z
    .object({ up: z.int(), down: z.int() })
    .describe("Worker hosts in this edge's cluster."),
  outbound_hosts: z
    .array(HostSessions)
    .optional()
    .describe("The outbound-only hosts in this edge's cluster, if it has any."),
});
export type Fleet = JsonOf<typeof Fleet>;

export const Stall = z.object({
  id: z.string(),
  kind: z.enum(["stall", "crash", "silence"]),
  time: z.number(),
  thread: z.string().describe("The thread that stalled, or `edge` for the whole process."),
  silent_ms: z.number().describe("How long the thread had been unresponsive."),
  error: z
    .string()
    .nullable()
    .describe("The message of the error that caused a crash, or why there is no stack trace."),
  work: z.string().nullable().describe("The work that was in progress, as text, or null."),
  stack: z
    .array(
      z.object({
        function: z.string(),
        url: z.string(),
        line: z.int(),
        column: z.int(),
      }),
    )
    .describe("The innermost frame is first."),
});
export type Stall = JsonOf<typeof Stall>;

export const Stalls = z.object({
  stalls: z.array(Stall),
  next: optionalNext,
});
export type Stalls = JsonOf<typeof Stalls>;

export const QuarantineEntry = z.object({
  id: z.string(),
  kind: z
    .enum(["change", "origin", "changeset"])
    .describe("One row, all rows from one writer, or one transaction."),
  what: z.string().describe("A description such as `machines shop-1`."),
  app: z.string().nullable(),
  writer: z
    .string()
    .describe(
      "The name of the host that wrote the change, or its actor ID if the name is unknown.",
    ),
  stall: z.string().nullable().describe("The ID of the report that blamed the change, or null."),
  since: z.number(),
  expires_at: z
    .number()
    .nullable()
    .describe("Null if an operator has dropped the change permanently."),
});
export type QuarantineEntry = JsonOf<typeof QuarantineEntry>;

export const QuarantineList = z.object({
  entries: z.array(QuarantineEntry),
  next: optionalNext,
});
export type QuarantineList = JsonOf<typeof QuarantineList>;
