/** Tests that a stream releases the memory that it has counted for waiting bytes, however it ends. */
import { once } from "node:events";
import { afterEach, expect, test } from "vitest";
import { settingsRow } from "#routing/rows-fixture.ts";
import { ProcessLimits } from "../exchange/core/process-limits.ts";
import { TestEdge } from "../testing/test-edge.ts";
import { http2Client } from "../testing/test-http2.ts";
import { TestStack } from "../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test("an upload that waits for a machine is released when its client ends it after an error response", async () => {
  const { edge, client, countedUnits } = await start({ queue_timeout_ms: 200 });
  const { promise: isBusy, resolve } = Promise.withResolvers<void>();
  await edge.machine("a1", () => resolve(), { app: "a", hard: 1 });
  client.request({ host: "a.test" }).on("error", () => undefined);
  await isBusy;
  const upload = client.request({ host: "a.test", ":method": "POST" });
  upload.write(Buffer.alloc(60_000));
  const [headers] = await once(upload, "response");
  expect(headers["patina-error"]).toBe("ROUTE_QUEUE_TIMEOUT");
  await once(upload.end().resume(), "close");
  await expect.poll(countedUnits).toBe(0);
});

test("an unread response is released when its request body exceeds the limit", async () => {
  const { edge, client, countedUnits } = await start({ body_bytes_max: 1_000 });
  await edge.machine("a1", (_request, response) => response.write("unread"), { app: "a" });
  await new Promise((done) => client.settings({ initialWindowSize: 0 }, done));
  const upload = client.request({ host: "a.test", ":method": "POST" });
  const closed = new Promise((done) => upload.on("error", () => undefined).on("close", done));
  upload.write("a");
  await expect.poll(countedUnits, { timeout: 20_000 }).toBeGreaterThan(0);
  upload.write(Buffer.alloc(2_000));
  await closed;
  await expect.poll(countedUnits).toBe(0);
});

async function start(settings: object) {
  const edge = await TestEdge.start(stack, { overload: { loop_delay_ms: 0 } });
  edge.apply([settingsRow({ buffer_bytes_max: 0, ...settings }, "a")]);
  const { total } = new ProcessLimits(edge.limits, {}).unread;
  return { edge, client: await http2Client(stack, edge), countedUnits: () => total.count };
}
