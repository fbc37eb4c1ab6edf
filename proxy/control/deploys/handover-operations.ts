/** Describes the route that reports an app's handover. */
import { z } from "zod";
import type { ApiDescription } from "#replica/api/api-description.ts";

const Handover = z.object({
  pending: z.boolean().describe("True until the change is complete."),
  machines: z.array(
    z.object({
      id: z.string(),
      source: z.enum(["files", "docker", "consul"]),
      unit: z.string().describe("The file, container or Consul service."),
      state: z.enum(["declared", "unpublished", "waiting", "draining"]),
      reason: z.string().optional().describe("The reason why a replaced machine still serves."),
    }),
  ),
  problems: z.array(z.string()),
});

export const SCHEMAS = { Handover };

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "GET /v1/apps/{id}/handover": {
    id: "getHandover",
    summary: "List the machines that this host's sources publish or replace for an app",
    query: {
      node: z.string().optional().describe("With a cluster token, the host whose sources to read."),
    },
    response: Handover,
  },
};
