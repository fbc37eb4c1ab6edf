/** Describes the routes that manage the grants of restricted hosts. */
import { z } from "zod";
import type { ApiDescription } from "#replica/api/api-description.ts";
import {
  appFilter,
  optionalNext,
  optionalPage,
  version,
  WRITE_HEADERS,
} from "../../shared-schemas.ts";
import { approvalDocument, listedApproval } from "./approval-documents.ts";
import { grantDocument } from "./grant-documents.ts";

const Grant = z.object({
  kind: z.enum(["host", "pool"]),
  name: z.string(),
  apps: z.array(z.string()),
  networks: z.array(z.string()),
});
const unenforced_by = z
  .array(z.string())
  .describe("The live edges that did not respond, and may therefore apply the change late.");
const write = { response: z.object({ version, unenforced_by }), headers: WRITE_HEADERS };

export const SCHEMAS = { Grant, GrantDocument: grantDocument };

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "GET /v1/grants": {
    id: "listGrants",
    summary: "List the grants of restricted hosts",
    query: { ...optionalPage, app: appFilter },
    response: z.object({ grants: z.array(Grant), next: optionalNext }),
  },
  "PUT /v1/grants/hosts/{name}": {
    id: "putHostGrant",
    summary: "Replace a restricted host's grant",
    body: grantDocument,
    ...write,
  },
  "DELETE /v1/grants/hosts/{name}": {
    id: "deleteHostGrant",
    summary: "Revoke a restricted host's grant",
    ...write,
  },
  "GET /v1/grants/approvals": {
    id: "listApprovals",
    summary: "List the records of what approvals have written",
    query: { app: appFilter, host: z.string().optional().describe("Selects one restricted host.") },
    response: z.object({ approvals: z.array(listedApproval) }),
  },
  "PUT /v1/grants/hosts/{name}/approvals/{app}": {
    id: "putApproval",
    summary: "Replace the record of an app's approvals",
    body: approvalDocument,
    response: z.object({ version }),
  },
  "DELETE /v1/grants/hosts/{name}/approvals/{app}": {
    id: "deleteApproval",
    summary: "Delete the record of an app's approvals",
    response: z.object({ version }),
  },
  "PUT /v1/grants/pools/{name}": {
    id: "putPoolGrant",
    summary: "Replace a pool's grant",
    body: grantDocument,
    ...write,
  },
  "DELETE /v1/grants/pools/{name}": {
    id: "deletePoolGrant",
    summary: "Revoke a pool's grant",
    ...write,
  },
};
