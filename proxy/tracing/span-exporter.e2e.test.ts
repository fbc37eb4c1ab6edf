import { once } from "node:events";
import type { IncomingHttpHeaders, ServerResponse } from "node:http";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { gunzipSync } from "node:zlib";
import { afterEach, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { TestCertificates } from "../testing/test-certificates.ts";
import { TestStack } from "../testing/test-stack.ts";
import { SpanExporter } from "./span-exporter.ts";
import type { ExporterSettings } from "./tracing-settings.ts";

const stack = new TestStack();
afterEach(() => stack.close());

type Reply = (response: ServerResponse) => unknown;

test("full batches are sent at once and the rest on stop, compressed and with the configured headers", async () => {
  const settings = { batchSpansMax: 2, isGzip: true, headers: { "x-key": "k" } };
  const { exporter, received, counts } = await start([], settings);
  exporter.add(spans(5));
  await expect.poll(() => counts, { timeout: 30_000 }).toEqual({ exported: 4 });
  await exporter.stop();
  expect(received.map(({ names }) => names)).toEqual([[0, 1], [2, 3], [4]]);
  expect(received[0]?.headers).toMatchObject({ "x-key": "k", "content-type": "application/json" });
});

test("temporary failures are retried with exponential backoff, or after Retry-After", async () => {
  const { exporter, received, counts, waits } = await start([
    status(502),
    (response) => response.destroy(),
    status(503),
    status(504),
    (response) => response.writeHead(429, { "retry-after": "20" }).end(),
    status(408),
  ]);
  exporter.add(spans(1));
  await exporter.flush();
  expect([received.length, counts]).toEqual([7, { exported: 1 }]);
  for (const [at, backoffMs] of [1_000, 2_000, 4_000, 8_000].entries())
    expect(Math.abs(waits[at]! / backoffMs - 1)).toBeLessThanOrEqual(0.5);
  expect(waits[4]).toBe(20_000);
});

test.each([301, 400, 401, 413, 500])("status %i drops the batch without a retry", async (code) => {
  const { exporter, received, counts, logged } = await start([status(code, { message: "why" })]);
  exporter.add(spans(2));
  await exporter.flush();
  expect([received.length, counts]).toEqual([1, { rejected: 2 }]);
  expect(logged).toEqual([expect.stringContaining(`returned ${code}: why`)]);
});

test("a partial success is counted and not retried", async () => {
  const { exporter, counts } = await start([
    status(200, { partialSuccess: { rejectedSpans: "1" } }),
  ]);
  exporter.add(spans(3));
  await exporter.flush();
  expect(counts).toEqual({ exported: 2, rejected: 1 });
});

test("a collector that never responds costs the queued batches and the spans beyond the queue", async () => {
  const settings = { batchSpansMax: 2, queuedSpansMax: 2, exportTimeoutMs: 20 };
  const { exporter, counts } = await start([() => undefined, () => undefined], settings);
  exporter.add(spans(10));
  await exporter.flush();
  expect(counts).toEqual({ "queue-full": 6, "export-failed": 4 });
});

test("an HTTPS collector is verified with the configured CA", async () => {
  const certificates = await TestCertificates.create();
  stack.defer(() => certificates.remove());
  const caFile = join(certificates.folder, "ca.pem");
  certificates.replace(caFile, certificates.authority);
  const { certificatePem: cert, keyPem: key } = await certificates.issue([], 90, ["127.0.0.1"]);
  await using server = createServer({ cert, key }, (_, response) => response.end());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  for (const [settings, fate] of [
    [{ url }, "export-failed"],
    [{ url, caFile }, "exported"],
  ] as const) {
    const { exporter, counts } = await start([], settings);
    exporter.add(spans(1));
    await exporter.stop();
    expect(counts).toEqual({ [fate]: 1 });
  }
});

/** Starts an exporter whose collector sends `replies` in order, and then 200. Retries do not wait. */
async function start(replies: Reply[], settings: Partial<ExporterSettings> = {}) {
  const received: { headers: IncomingHttpHeaders; names: unknown[] }[] = [];
  const port = await stack.http((request, response) => {
    const { headers } = request;
    const reply = replies.shift() ?? status(200);
    const respond = (body: Buffer) => {
      const text = String(headers["content-encoding"] === "gzip" ? gunzipSync(body) : body);
      const sent = JSON.parse(text).resourceSpans[0].scopeSpans[0].spans as { name: unknown }[];
      received.push({ headers, names: sent.map(({ name }) => name) });
      return reply(response);
    };
    buffer(request).then(respond, () => response.destroy());
  });
  const counts: Record<string, number> = {};
  const [waits, logged]: [number[], string[]] = [[], []];
  const exporter = new SpanExporter({
    settings: {
      url: `http://127.0.0.1:${port}/v1/traces`,
      headers: {},
      caFile: undefined,
      isGzip: false,
      resource: { "service.name": "patina" },
      timeoutMs: 60_000,
      exportTimeoutMs: 600_000,
      batchDelayMs: 600_000,
      batchSpansMax: 100,
      queuedSpansMax: 100,
      ...settings,
    },
    log: createLogger({ level: "warn", nowMs: () => 0, write: (line) => void logged.push(line) }),
    onSpans: (fate, count) => void (counts[fate] = (counts[fate] ?? 0) + count),
    wait: async (ms) => void waits.push(ms),
  });
  stack.defer(() => exporter.stop());
  return { exporter, received, counts, waits, logged };
}

function status(code: number, body: object = {}): Reply {
  return (response) => response.writeHead(code).end(JSON.stringify(body));
}

function spans(count: number): Uint8Array[] {
  return Array.from({ length: count }, (_, name) => Buffer.from(JSON.stringify({ name })));
}
