/** Describes the purge route. */
import { z } from "zod";
import type { ApiDescription } from "#replica/api/api-description.ts";
import { ApiError, timeoutParameter } from "../../shared-schemas.ts";
import { PurgeRequest } from "./purge-request.ts";
import { TIMEOUT_DEFAULT } from "./purge-route.ts";

const PurgeResult = z.object({
  warnings: z.array(z.string()),
  edges: z
    .array(z.object({ node: z.string(), state: z.enum(["confirmed", "pending", "down"]) }))
    .optional()
    .describe("Present if the request has waited."),
});

export const SCHEMAS = { PurgeRequest, PurgeResult };

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "POST /v1/apps/{id}/purge": {
    id: "purgeCache",
    summary: "Remove an app's responses from the cache of every edge",
    query: {
      wait: z.boolean().optional().describe("Waits until every live edge has confirmed the purge."),
      require_all: z.boolean().optional().describe("Also waits for the edges that are down."),
      timeout: timeoutParameter(TIMEOUT_DEFAULT),
    },
    body: PurgeRequest,
    response: PurgeResult,
    failures: { 504: ApiError.extend(PurgeResult.partial().shape) },
  },
};
