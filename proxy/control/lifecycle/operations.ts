/** Describes the routes that suspend, resume and remove an app. */
import { z } from "zod";
import type { ApiDescription, JsonOf } from "#replica/api/api-description.ts";
import { timeoutParameter, version, WRITE_HEADERS } from "../shared-schemas.ts";

const names = z.array(z.string());

const SuspensionResult = z.object({
  version,
  changed: z.boolean().describe("False if the app already had this state."),
  warnings: names.describe("Names, among other things, the edges that are down."),
});
export type SuspensionResult = JsonOf<typeof SuspensionResult>;

const AppRemoval = z.object({
  settings: z.boolean().describe("Whether the app has a row with its name and settings."),
  hostnames: names,
  machines: names,
  certificates: names.describe("The hostnames whose certificates are deleted."),
  kept_certificates: names.describe("Those that another app uses, or that a source imports."),
  tokens: names.describe("The cluster's and the owners' tokens. Other hosts also revoke theirs."),
  grants: names.describe("The grants that lose the app, as `host/NAME` or `pool/NAME`."),
  approvals: names.describe("The restricted hosts whose records of approvals are deleted."),
  warnings: names,
});
export type AppRemoval = JsonOf<typeof AppRemoval>;

export const SCHEMAS = { SuspensionResult, AppRemoval };

const timeout = timeoutParameter("60s");
const change = { query: { timeout }, response: SuspensionResult, headers: WRITE_HEADERS };

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "GET /v1/apps/{id}/suspension": {
    id: "getSuspension",
    summary: "Read whether an app is suspended",
    response: z.object({ suspended: z.boolean() }),
  },
  "POST /v1/apps/{id}/suspend": {
    id: "suspendApp",
    summary: "Deny all of an app's traffic, and wait for the edges",
    ...change,
  },
  "POST /v1/apps/{id}/resume": {
    id: "resumeApp",
    summary: "End an app's suspension, and wait for the edges",
    ...change,
  },
  "POST /v1/apps/{id}/remove": {
    id: "removeApp",
    summary: "Delete an app with its hostnames, machines, certificates, tokens and grants",
    query: {
      dry_run: z.boolean().default(false).describe("Only lists what would be deleted."),
      take_over: z
        .boolean()
        .default(false)
        .describe("Also deletes the parts of owners that cannot be called."),
      timeout,
    },
    response: AppRemoval,
    headers: WRITE_HEADERS,
  },
};
