/**
 * Schemas of the table thread's views of apps, routes and changes, from which the dashboard's API is built. Times are
 * in Unix milliseconds. Only the OpenAPI document loads the schemas. Other code must import only their types.
 */
import { z } from "zod";
import type { JsonOf } from "#replica/api/api-description.ts";
import { missingEdges } from "#replica/api/missing-edges.ts";

export const AppRule = z.object({
  name: z.string().nullable(),
  match: z
    .string()
    .describe(
      "The rule's conditions as text, such as `path_prefix /api`. Empty if it matches " +
        "everything.",
    ),
  action: z.string().describe("The rule's effect as text."),
});
export type AppRule = JsonOf<typeof AppRule>;

export const AppSetting = z.object({
  name: z.string(),
  value: z.string().describe("The value as JSON text."),
  from: z.enum(["app", "proxy.app_defaults"]),
});
export type AppSetting = JsonOf<typeof AppSetting>;

export const MachineDemand = z
  .enum(["always", "sometimes", "never"])
  .describe(
    "Whether requests need the app's machines, or its rules respond or lead to other apps.",
  );

export interface SettingsView {
  /** Whether the routing table contains the app. */
  readonly isKnown: boolean;
  readonly needs_machines: z.infer<typeof MachineDemand>;
  readonly default_service: string | null;
  readonly rules: readonly AppRule[];
  readonly settings: readonly AppSetting[];
  readonly warnings: readonly string[];
}

const TrafficShare = z
  .number()
  .nullable()
  .optional()
  .describe("Fraction of the route's recent requests from this edge, or null if there were none.");

export const AppMachine = z.object({
  id: z.string(),
  node: z.string(),
  region: z.string().describe("The machine's region, or otherwise that of its host."),
  state: z.string(),
  version: z.string(),
  address: z.string().nullable(),
  traffic: z
    .enum(["active", "standby", "none"])
    .describe("A `standby` machine gets requests when the `active` ones are busy or fail."),
  reason: z
    .string()
    .describe("Why the machine does or does not get traffic, such as `the machine is cordoned`."),
  share: TrafficShare,
  rtt_ms: z.number().nullable(),
  in_flight: z.int().describe("Requests in flight from this edge."),
  soft_limit: z.int().describe("Limits on requests in flight, where 0 means unlimited."),
  hard_limit: z.int(),
});
export type AppMachine = JsonOf<typeof AppMachine>;

export const AppMachines = z.object({
  machines: z.array(AppMachine),
  regions: z
    .array(z.object({ region: z.string(), rtt_ms: z.number(), share: TrafficShare }))
    .describe("Other regions that can serve the app, if there is a cluster per region."),
  total: z.int(),
  next: z.string().nullable().describe("The value of `after` for the next page, or null."),
});
export type AppMachines = JsonOf<typeof AppMachines>;

const RequestOutcome = z.object({
  kind: z.enum(["machine", "region", "response", "handshake_failure", "no_connection"]),
  summary: z.string(),
  status: z.int().nullable().describe("The status of the edge's own response."),
  error: z.string().nullable().describe("The code in `patina-error`."),
  filter: z.string().nullable().describe("The filter that responds."),
  app: z.string().nullable().describe("The last app that the request reaches."),
  machine: z.string().nullable(),
  region: z.string().nullable(),
  assumptions: z
    .array(
      z.object({
        subject: z.enum([
          "auth_server",
          "password",
          "client_certificate",
          "client_address",
          "load",
          "health",
          "chance",
          "pause",
          "other_region",
        ]),
        message: z.string(),
      }),
    )
    .describe("Lists whatever could give a real request another outcome."),
});

export const RouteView = z.object({
  host: z.string(),
  scheme: z
    .enum(["http", "https", "tcp"])
    .describe("For a URL without a scheme, the one that the edge has assumed."),
  outcome: RequestOutcome.describe("The end of the request's way through this edge."),
  app: z.string().nullable().describe("Null if no app has the hostname."),
  rule: z
    .object({ index: z.int(), name: z.string().nullable() })
    .nullable()
    .describe(
      "The rule that matches, by its position in `routes`, even if a filter responds first.",
    ),
  response: z
    .object({ status: z.int(), lines: z.array(z.string()) })
    .nullable()
    .describe("The edge's own response, if the connection succeeds. No machine is then contacted."),
  target: z.string().describe("The path and query that the machine receives."),
  filters: z.array(
    z.object({
      app: z.string(),
      name: z.string(),
      effect: z.string(),
    }),
  ),
  destinations: z
    .array(
      z.object({
        app: z.string(),
        service: z.string(),
        version: z.string(),
        share: z.number(),
        is_forbidden: z
          .boolean()
          .describe("The destination's `route_from` does not allow the request, so it gets 502."),
      }),
    )
    .describe("Sorted by `share`, which is from 0 to 1, with the largest first."),
  machines: z
    .array(AppMachine)
    .describe("Up to 100 machines of the first destination, in the order in which they are tried."),
  regions: AppMachines.shape.regions,
  total: z.int(),
  warnings: z.array(z.string()),
});
export type RouteView = JsonOf<typeof RouteView>;

export const HistoryEntry = z.object({
  id: z.int().describe("Increases with every entry on this edge."),
  time: z.number().describe("When this edge applied the change."),
  app: z.string().describe("Empty if the change belongs to no single app."),
  kind: z
    .enum(["app", "hostname", "machine", "service", "check", "region", "bulk"])
    .describe("A `bulk` entry stands for changes that were too many to record one by one."),
  object: z
    .string()
    .describe(
      "The object's ID, such as `shop-1` or `shop-1/web`. For `bulk`, a text such as `5000 " +
        "changes`.",
    ),
  action: z.enum(["added", "changed", "removed"]),
  fields: z
    .array(
      z.object({
        name: z.string(),
        path: z
          .string()
          .optional()
          .describe("The part of a long setting that `old` and `new` show, such as `1.to.0.app`."),
        old: z.string().nullable(),
        new: z.string().nullable(),
      }),
    )
    .describe(
      "The fields that changed. Null stands for an absent value. Secrets are replaced, so `old` can equal `new`.",
    ),
  has_more_fields: z.boolean().optional().describe("True if `fields` is incomplete."),
  writer: z
    .string()
    .describe(
      "The name of the host that wrote the change, or its actor ID if the name is unknown.",
    ),
  write: z.string().describe("Identifies the transaction, as `ACTOR:VERSION`."),
  token: z
    .string()
    .optional()
    .describe(
      "The token that made the change. Absent for a host's admin token, for a source, and while the writer does not respond.",
    ),
  node: z
    .string()
    .optional()
    .describe(
      "With a cluster token, the edge that applied the change first. `id` and `time` are its own.",
    ),
});
export type HistoryEntry = JsonOf<typeof HistoryEntry>;

export const History = z.object({
  changes: z.array(HistoryEntry),
  next: z
    .union([z.int(), z.string()])
    .nullable()
    .describe("The value of `cursor` for the next page, or null. A cluster token gets a string."),
  missing_edges: missingEdges,
});
export type History = JsonOf<typeof History>;
