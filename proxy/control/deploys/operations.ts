/** Defines the request and the response lines of a deploy. */
import { z } from "zod";
import type { ApiDescription, JsonOf } from "#replica/api/api-description.ts";
import { timeoutParameter } from "../shared-schemas.ts";

/** Maximum number of new machines in one deploy. */
export const PUBLISH_MAX = 1_000;

const text = z.string().min(1).max(1024).optional();

export const DeployRequest = z
  .strictObject({
    node: text.describe(
      "The host to deploy on. A cluster token needs it for a local address, or if several hosts have the app.",
    ),
    to: text.describe("The new address. Without it, the deploy waits for a source's change."),
    check: text.describe("The path of the new machine's HTTP check."),
    service: text.describe("The service to replace, if the app has several."),
    version: text.describe("The new machine's version, instead of the old one's."),
    wait_for: z
      .array(z.string())
      .min(1)
      .optional()
      .describe("Waits until one of these machines of this host is in service."),
    publish: z
      .array(z.looseObject({ id: z.string() }))
      .max(PUBLISH_MAX)
      .optional()
      .describe("New machines, each of which receives traffic once it is healthy."),
    replace: z
      .array(z.string())
      .optional()
      .describe("The machines that those in `publish` and `wait_for` replace."),
    probe: z
      .strictObject({ upstream_host: z.unknown().optional(), upstream_tls: z.unknown().optional() })
      .optional()
      .describe(
        "Only waits until the machines in `publish` pass their checks with these app settings, and writes nothing.",
      ),
  })
  .refine(({ probe, publish }) => !probe || publish, '"probe" only together with "publish"')
  .refine(
    (body) => !(body.to && (body.wait_for ?? body.publish ?? body.replace)),
    '"to" only without "wait_for", "publish" and "replace"',
  )
  .refine(
    ({ to, check, service, version }) => to !== undefined || !(check ?? service ?? version),
    '"check", "service" and "version" only together with "to"',
  );
export type DeployRequest = z.infer<typeof DeployRequest>;

const DeployEvent = z.object({
  progress: z.string().optional(),
  warning: z.string().optional(),
  result: z
    .object({
      machines: z.array(z.string()),
      removed: z.array(z.string()),
      streams: z
        .number()
        .optional()
        .describe(
          "Number of WebSockets and event streams that are still open to the old machines.",
        ),
    })
    .optional()
    .describe("The last line of a successful deploy."),
  error: z.string().optional().describe("The last line of a failed deploy, with `code`."),
  code: z.string().optional(),
});
export type DeployEvent = JsonOf<typeof DeployEvent>;
export type DeployResult = NonNullable<DeployEvent["result"]>;

export const SCHEMAS = { DeployRequest, DeployEvent };

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "POST /v1/apps/{id}/deploy": {
    id: "deployApp",
    summary: "Replace this host's machines of an app without failing requests",
    query: {
      timeout: timeoutParameter("60s"),
      drain_timeout: z
        .string()
        .optional()
        .describe("The limit for the drain. It defaults to `timeout`."),
    },
    body: DeployRequest,
    response: { line: DeployEvent },
  },
};
