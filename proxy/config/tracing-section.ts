/** Schema of the `[tracing]` section, which exports traces of requests over OTLP/HTTP. */
import { z } from "zod";
import { milliseconds, path, secret, webUrl } from "#replica/config-fields.ts";
import { isNetwork } from "../sockets/address-list.ts";

const spanCount = z.int("a whole number").min(1, "at least 1").max(1_000_000, "at most 1000000");

export const tracingSection = z.strictObject({
  endpoint: webUrl
    .optional()
    .describe(
      "URL of an OTLP/HTTP collector, such as `http://localhost:4318`. A URL without a path gets" +
        " `/v1/traces`. If unset, no traces are exported. The `OTEL_*` variables override this" +
        " section; see docs/guides/tracing.md.",
    ),
  sample_ratio: z
    .number("a number from 0 to 1")
    .min(0, "a number from 0 to 1")
    .max(1, "a number from 0 to 1")
    .default(1)
    .describe("Fraction of requests to trace. On a busy edge, use a small value such as 0.01."),
  parent_based: z
    .boolean()
    .default(true)
    .describe(
      "Follows the sampled flag of a request's `traceparent` header. Any client can turn sampling" +
        " off for its request, but only `trusted_clients` can turn it on.",
    ),
  trusted_clients: z
    .array(z.string().refine(isNetwork, "an IP address or a network such as 192.0.2.0/24"))
    .default([])
    .describe(
      "Addresses and networks whose sampled requests are always traced. Do not list a load" +
        " balancer that forwards the `traceparent` of public clients.",
    ),
  service_name: z
    .string()
    .min(1, "a name")
    .default("patina")
    .describe("The `service.name` of the spans."),
  resource_attributes: z
    .record(z.string(), z.string())
    .default({})
    .describe("Additional resource attributes, by name."),
  headers: z
    .array(secret("a header"))
    .refine((lines) => lines.every((line) => HEADER.test(line)), 'headers written as "Name: value"')
    .default([])
    .describe("Headers to send to the collector, each written as `Name: value`."),
  ca_file: path
    .optional()
    .describe(
      "CA certificates that verify an HTTPS collector. Defaults to Node's and the system's CAs.",
    ),
  compression: z
    .enum(["none", "gzip"])
    .default("none")
    .describe("Compression of the requests to the collector: `none` or `gzip`."),
  timeout_ms: milliseconds.default(10_000).describe("Timeout of one request to the collector."),
  export_timeout_ms: milliseconds
    .default(30_000)
    .describe("Time allowed for a batch, including its retries. After that, the batch is dropped."),
  batch_delay_ms: milliseconds
    .default(5_000)
    .describe("Interval at which spans are sent if there are too few to fill a batch."),
  batch_spans_max: spanCount.default(512).describe("Maximum number of spans in one batch."),
  queued_spans_max: spanCount
    .default(2_048)
    .describe("Maximum number of spans that wait for the collector. Further spans are dropped."),
});

export type TracingConfig = z.infer<typeof tracingSection>;

const HEADER = /^[\w!#$%&'*+.^`|~-]+:[\t -~]*$/;
