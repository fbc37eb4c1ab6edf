/** Tests how long an HTTP/2 client may pause a download or read it slowly. The tests advance the engine's clock. */
import { once } from "node:events";
import { constants } from "node:http2";
import { afterEach, expect, test } from "vitest";
import { http2Client } from "../testing/test-http2.ts";
import { TestStack } from "../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const SITE = { limit_profile: "relaxed" };

test.each([
  [{}, 55, "complete"],
  [{}, 65, "reset"],
  [{ body_timeout_ms: "10m" }, 590, "complete"],
  [SITE, 590, "complete"],
  [SITE, 610, "reset"],
  [{ ...SITE, body_timeout_ms: "1m" }, 65, "reset"],
])("a download with %j that is paused for %i s is %s", async (settings, seconds, outcome) => {
  const download = await startDownload(settings, { isComplete: false });
  await download.wait(seconds);
  expect(await download.finish()).toBe(outcome);
});

test("the app's timeout applies to the end of a response that the machine has finished", async () => {
  const download = await startDownload(SITE, { isComplete: true });
  await download.wait(590);
  expect(await download.finish()).toBe("complete");
});

test.each([
  [{ body_timeout_ms: "10m" }, "reset"],
  [SITE, "complete"],
])("a download with %j that is read below the minimum rate is %s", async (settings, outcome) => {
  const download = await startDownload(settings, { isComplete: false });
  for (let round = 0; round < 12 && !download.stream.closed; round += 1) {
    await download.wait(20);
    await download.readSome();
  }
  expect(await download.finish()).toBe(outcome);
});

/** Starts a response of which the client's flow-control window admits all but `STEP_BYTES`. */
async function startDownload(settings: object, { isComplete }: { readonly isComplete: boolean }) {
  const { promise: asked, resolve } = Promise.withResolvers<NodeJS.WritableStream>();
  const port = await stack.http((_request, response) => resolve(response));
  const proxy = await stack.proxy({ ports: [port], config: { app_defaults: { ...settings } } });
  const client = await http2Client(stack, proxy);
  let windowBytes = 0;
  // Unlike a WINDOW_UPDATE, which Node sends by itself, this setting grants an exact number of bytes.
  const setWindow = (bytes: number) =>
    new Promise((done) => client.settings({ initialWindowSize: (windowBytes = bytes) }, done));
  const settle = async (): Promise<void> => {
    for (let pings = 0; pings < 3; pings += 1) await new Promise((done) => client.ping(done));
  };
  await setWindow(0);
  const stream = client.request({ ":path": "/" }).on("error", () => undefined);
  const closed = new Promise((done) => stream.on("close", done));
  const machine = await asked;
  const step = Buffer.alloc(STEP_BYTES);
  if (isComplete) machine.end(step);
  else machine.write(step);
  await once(stream, "response");
  await settle();
  let clockMs = performance.now();
  return {
    stream,
    async wait(seconds: number): Promise<void> {
      for (let second = 0; second < seconds; second += 1) proxy.engine.tick((clockMs += 1_000));
      await settle();
    },
    async readSome(): Promise<void> {
      await setWindow(windowBytes + STEP_BYTES);
      machine.write(step);
      await settle();
    },
    async finish(): Promise<string> {
      await setWindow(65_535);
      if (!isComplete) machine.end();
      stream.resume();
      await closed;
      return stream.rstCode === constants.NGHTTP2_NO_ERROR ? "complete" : "reset";
    },
  };
}

const STEP_BYTES = 100;
