/**
 * The responses of `GET /v1/requests` and `GET /v1/requests/{id}`. Only the OpenAPI document loads the
 * schemas. Other code, including the dashboard's page, must import only their types.
 */
import { z } from "zod";
import type { JsonOf } from "#replica/api/api-description.ts";
import { missingEdges } from "#replica/api/missing-edges.ts";

export const RequestKind = z
  .enum(["slow", "failed"])
  .describe("A request that both failed and was slow is `failed`.");
export type RequestKind = JsonOf<typeof RequestKind>;

export const AttemptOutcomeName = z
  .enum([
    "answered",
    "aborted",
    "connect-failed",
    "connect-timeout",
    "reset-before-response",
    "reset-mid-response",
    "bad-response",
    "no-machine-there",
    "timeout",
  ])
  .describe("The values of the `result` label of `patina_upstream_attempts_total`.");
export type AttemptOutcomeName = JsonOf<typeof AttemptOutcomeName>;

export const RecordedAttempt = z
  .object({
    app: z.string(),
    machine: z
      .string()
      .describe("The machine or, if `isGateway` is true, the edge of another region."),
    region: z.string(),
    isGateway: z.boolean(),
    outcome: AttemptOutcomeName,
    status: z
      .int()
      .nullable()
      .describe("The status that the machine sent, or null if it sent none."),
    cause: z
      .string()
      .nullable()
      .describe("The underlying cause of a failure, such as `ECONNREFUSED`."),
    isReplay: z
      .boolean()
      .describe("Whether the previous attempt's response asked for the request to be replayed."),
    wasReused: z.boolean().describe("Whether the attempt used a pooled connection."),
    startMs: z.number(),
    connectedMs: z
      .number()
      .nullable()
      .describe("Null if the connection was pooled or could not be established."),
    firstByteMs: z.number().nullable().describe("Null if no response head arrived."),
    endMs: z.number(),
  })
  .describe("One attempt to get a response. All times are milliseconds since the request arrived.");
export type RecordedAttempt = JsonOf<typeof RecordedAttempt>;

export const RecordedRequest = z
  .object({
    id: z.string().describe("The request ID, as in the `X-Request-Id` header and the access log."),
    kind: RequestKind,
    isServerError: z
      .boolean()
      .optional()
      .describe(
        "True for a 5xx status that the client has not caused, and for any other failure of a machine or of routing.",
      ),
    time: z.string().describe("When the request arrived, in ISO 8601 UTC."),
    app: z
      .string()
      .nullable()
      .describe("The app that owns the hostname, or null if there is none."),
    method: z
      .string()
      .describe("`method`, `host` and `path` are empty if the request could not be parsed."),
    host: z.string(),
    path: z.string().describe("The path without its query string, truncated to 256 characters."),
    protocol: z.enum(["HTTP/1.0", "HTTP/1.1", "HTTP/2.0", "HTTP/3.0", "TCP"]),
    status: z.int().nullable().describe("Null if no response was sent."),
    error: z
      .string()
      .nullable()
      .describe(
        "The edge's error code, such as `UPSTREAM_CONNECT`. Null if the edge reported no " +
          "error.",
      ),
    cause: z
      .string()
      .nullable()
      .describe("The underlying cause of `error`, such as `ECONNREFUSED`."),
    retrySkipped: z.string().nullable().describe("Why the last failed attempt was not retried."),
    durationMs: z.number(),
    queueMs: z
      .number()
      .describe("Time spent waiting for a machine with free capacity, or for one to start."),
    bytesIn: z.int(),
    bytesOut: z.int(),
    traceId: z
      .string()
      .nullable()
      .describe("The ID of the exported trace, or null if the request was not sampled."),
    attempts: z.array(RecordedAttempt).describe("In order. Empty if no machine was tried."),
    node: z.string().optional().describe("With a cluster token, the edge that handled it."),
    missing_edges: missingEdges,
  })
  .describe("A slow or failed request.");
export type RecordedRequest = JsonOf<typeof RecordedRequest>;

export const RecentRequests = z.object({
  next: z
    .string()
    .nullable()
    .optional()
    .describe("The `after` of the next page, if the request was paged."),
  node: z.string().describe("The host that responded."),
  slowMs: z
    .number()
    .describe("A request is slow if its response takes at least this long to begin."),
  requests: z
    .array(RecordedRequest)
    .describe(
      "Newest first. Without paging, server errors get half of the list, and apps get equal shares.",
    ),
  total: z.int().describe("Number of kept requests that match the filters, on all pages."),
  missing_edges: missingEdges,
});
export type RecentRequests = JsonOf<typeof RecentRequests>;

/** A request on its way from a data plane to the API. The requests of a group displace each other. */
export interface QueuedRequest {
  readonly group: string;
  readonly request: RecordedRequest;
}
