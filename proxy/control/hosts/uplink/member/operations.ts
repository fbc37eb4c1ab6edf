/** Describes the route that fetches a restricted host's requests. */
import { z } from "zod";
import { GAPS } from "../app-requests.ts";
import type { ApiDescription } from "#replica/api/api-description.ts";

const field = z.string().optional();
const names = z.array(z.string());
const AppRequest = z.object({
  app: z.string(),
  set: z.record(z.string(), z.unknown()).describe("Values by path, which are not validated."),
  unset: z.array(z.string()),
  previous: z
    .record(z.string(), z.string())
    .optional()
    .describe("The digests of the values that the host has edited."),
  hostnames: z.array(z.object({ id: z.string(), service: field, tcp: field, tls: field })),
});

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "GET /v1/grants/hosts/{name}/requests": {
    id: "getHostRequests",
    summary: "Fetch the apps that a restricted host's sources define",
    query: { app: z.string().optional().describe("Selects one app and its auth app.") },
    response: z.object({
      apps: z.array(AppRequest),
      reserved: z
        .array(z.object({ app: z.string(), settings: names, hostnames: names }))
        .nullable()
        .describe("All other names that the host uses, or null if it could not list them."),
      gap: z.enum(GAPS).optional().describe("The reason why `reserved` is null."),
      is_partial: z.boolean(),
      problems: z.array(z.string()).describe("The problems that the host reports for its sources."),
      pool: z.string().nullable(),
      reserved_domains: names.describe("This member's `api.reserved_domains`."),
      app_defaults: z
        .record(z.string(), z.unknown())
        .describe("This member's `proxy.app_defaults`."),
    }),
  },
};
