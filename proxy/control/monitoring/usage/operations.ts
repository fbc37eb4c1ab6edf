/** Describes the usage routes. */
import { z } from "zod";
import type { ApiDescription } from "#replica/api/api-description.ts";
import { MissingEdge } from "#replica/api/missing-edges.ts";
import { UsagePage, UsageTotals } from "../../../usage/usage-types.ts";
import { after, limitParameter } from "../../shared-schemas.ts";
import { APPS_MAX, LIMIT_DEFAULT, LIMIT_MAX } from "./usage-routes.ts";

const app = z.array(z.string()).max(APPS_MAX).optional().describe("Selects apps.");

export const SCHEMAS = { UsagePage, UsageTotals, MissingEdge };

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "GET /v1/usage": {
    id: "listUsage",
    summary: "List each app's total traffic on this edge, or with a cluster token on all edges",
    query: { app, after, limit: limitParameter(LIMIT_DEFAULT, LIMIT_MAX) },
    response: UsagePage,
  },
  "GET /v1/metrics/apps": {
    id: "getAppMetrics",
    summary: "Read the metrics of apps and machines in Prometheus's text format",
    query: { app },
    response: "text",
  },
};
