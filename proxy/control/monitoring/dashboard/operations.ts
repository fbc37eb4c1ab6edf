/** Describes the routes that supply the dashboard's data. */
import { z } from "zod";
import { FleetProblem } from "../../problem-schema.ts";
import type { ApiDescription } from "#replica/api/api-description.ts";
import * as views from "../../../table-builder/views/view-schemas.ts";
import * as bodies from "./api-schemas.ts";
import {
  after,
  appFilter,
  appName,
  emptyObject,
  limitParameter,
  optionalPage,
} from "../../shared-schemas.ts";

const time = z.string().optional().describe("Unix milliseconds, or ISO 8601 with a time zone.");

// The API returns these only as parts of `RouteExplanation` and `AppDetail`.
const { RouteView: _route, MachineDemand: _demand, ...namedViews } = views;

export const SCHEMAS = { ...bodies, ...namedViews, FleetProblem };

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "GET /v1/whoami": {
    id: "getWhoami",
    summary: "Read the host's name and the permissions of the request's token",
    response: bodies.Whoami,
  },
  "GET /v1/search": {
    id: "searchApps",
    summary: "Find apps by ID, name, hostname or URL, with an exact match first",
    query: {
      q: z
        .string()
        .max(8_192)
        .optional()
        .describe("The text to find, ignoring ASCII case, or a URL."),
      limit: limitParameter(50, 200),
      after: z
        .string()
        .optional()
        .describe("Orders the apps by ID. Empty, or the `next` of the previous page."),
      quick: z
        .boolean()
        .optional()
        .describe(
          "In a large fleet, returns only the apps whose ID or hostname starts with `q`, if there are any.",
        ),
      unhealthy: z
        .boolean()
        .optional()
        .describe("Returns only the apps that have a `problem`, ordered by ID, with `next`."),
    },
    response: bodies.AppSearch,
  },
  "GET /v1/apps/{id}/detail": {
    id: "getAppDetail",
    summary: "Read an app's hostnames, rules and effective settings",
    response: bodies.AppDetail,
  },
  "GET /v1/apps/{id}/machines": {
    id: "listAppMachines",
    summary: "List an app's machines as this edge routes to them",
    query: { after, limit: limitParameter(100, 500) },
    response: views.AppMachines,
  },
  "GET /v1/apps/{id}/traffic": {
    id: "getAppTraffic",
    summary: "Read an app's running totals on this edge. A total that decreases has been reset",
    response: bodies.AppTraffic,
  },
  "GET /v1/explain": {
    id: "explainRequest",
    summary: "Explain how this edge would route a request",
    query: {
      url: z.string().describe("A URL or a hostname."),
      method: z.string().default("GET"),
      header: z.array(z.string()).optional().describe("Each has the form `Name: value`."),
      client: z.string().optional().describe("The client's IP address."),
    },
    response: bodies.RouteExplanation,
  },
  "GET /v1/history": {
    id: "listHistory",
    summary:
      "List the routing changes of this edge, or with a cluster token of all edges, newest first",
    query: {
      app: appName,
      since: time,
      before: time,
      cursor: z
        .union([z.int(), z.string()])
        .optional()
        .describe("The `next` of the previous page."),
      limit: limitParameter(100, 1_000),
    },
    response: views.History,
  },
  "GET /v1/fleet": {
    id: "getFleet",
    summary: "Read the state of all edges. Poll it at most every `step_ms`",
    response: bodies.Fleet,
  },
  "GET /v1/stalls": {
    id: "listStalls",
    summary: "List this edge's stall and crash reports, newest first",
    query: { ...optionalPage, kind: bodies.Stall.shape.kind.optional() },
    response: bodies.Stalls,
  },
  "GET /v1/quarantine": {
    id: "listQuarantine",
    summary: "List the changes that this edge withholds",
    query: { ...optionalPage, app: appFilter },
    response: bodies.QuarantineList,
  },
  "POST /v1/quarantine/{id}/release": {
    id: "releaseFromQuarantine",
    summary: "Apply a quarantined change",
    response: emptyObject,
  },
};
