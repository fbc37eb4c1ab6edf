/** Tests the memory limit for responses that HTTP/2 and HTTP/3 clients do not read. */
import { once } from "node:events";
import type { RequestListener } from "node:http";
import { connect } from "node:http2";
import { expect, test } from "vitest";
import { ProcessLimits } from "#proxy/exchange/core/process-limits.ts";
import { UNREAD_UNIT_BYTES } from "#proxy/exchange/core/unread-responses.ts";
import { ask } from "#proxy/testing/test-http2.ts";
import { settingsRow } from "#routing/rows-fixture.ts";
import { needs } from "../../support/peer-tests.ts";
import { POLL, useHttp3Edges } from "./test-edges.ts";

const { stack, start } = await useHttp3Edges();

const BODY = Buffer.alloc(200_000, "x");
/** The smallest limit. */
const LIMIT_BYTES = 32 * 2 ** 20;
const STREAMS = 600;

async function startEdge() {
  const machine: RequestListener = (_request, response) =>
    response.setHeader("cache-control", "public, max-age=600").end(BODY);
  const proxy = { http2_window_bytes_max: 0, http2_streams_max: 1_000 };
  const started = await start({ machine, proxy });
  await started.edge.machine("other", machine, { app: "b" });
  const { total } = new ProcessLimits(started.edge.limits, {}).unread;
  return {
    ...started,
    usedBytes: () => total.count * UNREAD_UNIT_BYTES,
    droppedCount: () => started.count("patina_http_refusals_total", "HTTP2_UNREAD"),
  };
}

test.each([false, true])(
  "unread HTTP/2 responses stay within their app's share, and do not affect another app (cached: %s)",
  async (cache) => {
    const { droppedCount, edge, usedBytes } = await startEdge();
    edge.apply([settingsRow({ cache })]);
    const open = (initialWindowSize: number) => {
      const client = connect(`http://127.0.0.1:${edge.port}`, { settings: { initialWindowSize } });
      stack.defer(() => client.destroy());
      return client;
    };
    const [reading, stalled] = [open(1_000), open(0)];
    await ask(reading, { ":authority": "a.test" });
    await Promise.allSettled(
      Array.from({ length: STREAMS }, () => {
        const stream = stalled.request({ ":authority": "a.test" }).on("error", () => undefined);
        return once(stream, "response");
      }),
    );
    expect(usedBytes()).toBeLessThanOrEqual(LIMIT_BYTES / 2);
    expect(droppedCount()).toBeGreaterThan(0);
    expect((await ask(reading, { ":authority": "b.test" })).body.equals(BODY)).toBe(true);
    await expect.poll(usedBytes, POLL).toBeLessThanOrEqual((LIMIT_BYTES * 3) / 8);
    expect((await ask(reading, { ":authority": "a.test" })).body.equals(BODY)).toBe(true);
    stalled.destroy();
    await expect.poll(usedBytes, POLL).toBe(0);
  },
);

test("an HTTP/2 upload that its machine does not read counts against the limit until it is cancelled", async () => {
  const { edge, usedBytes } = await startEdge();
  await edge.machine("stuck", () => undefined, { app: "c" });
  const client = connect(`http://127.0.0.1:${edge.port}`);
  stack.defer(() => client.destroy());
  const upload = client.request({ ":authority": "c.test", ":method": "POST" });
  upload.on("error", () => undefined).write(Buffer.alloc(2 * LIMIT_BYTES));
  await expect.poll(usedBytes, POLL).toBeGreaterThan(0);
  upload.destroy();
  await expect.poll(usedBytes, POLL).toBe(0);
});

test(
  "unread HTTP/3 responses stay within their app's share, and do not affect another app",
  needs("quic-go"),
  async () => {
    const { connect, droppedCount, usedBytes } = await startEdge();
    const stalled = await connect("quic-go", { windowBytes: 1_024 });
    const streams = await Promise.all(Array.from({ length: STREAMS }, () => stalled.open()));
    await expect.poll(droppedCount, POLL).toBeGreaterThan(0);
    expect(usedBytes()).toBeLessThanOrEqual((LIMIT_BYTES * 3) / 4);
    const reading = await connect("quic-go");
    expect((await reading.fetch({ authority: "b.test" })).body.equals(BODY)).toBe(true);
    await expect.poll(droppedCount, POLL).toBeGreaterThan(streams.length / 2);
    await stalled.close();
    await expect.poll(usedBytes, POLL).toBe(0);
  },
);
