/** Uses nghttp and h2load as clients and nghttpd as an upstream, with default and unusual HTTP/2 settings. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, type TestContext } from "vitest";
import { outputOf } from "../http2/real-clients.ts";
import { BODY, startEchoApp } from "./echo-app.ts";
import { useEdge } from "./edge.ts";
import { runH2load } from "./h2load.ts";
import { need, startServer } from "./peers.ts";

/** Options that nghttp and nghttpd both accept. */
const SETTINGS = [
  "",
  "--header-table-size=0",
  "--header-table-size=256",
  "--header-table-size=65536",
  "--encoder-header-table-size=0",
  "--window-bits=8",
  "--connection-window-bits=10",
  "--padding=255",
];
const NGHTTP_SETTINGS = [
  ...SETTINGS,
  // The table shrinks and grows again within one SETTINGS frame.
  "--header-table-size=0 --header-table-size=4096",
  "--continuation",
  "--no-content-length",
  "--expect-continue",
];
const NGHTTPD_SETTINGS = [
  ...SETTINGS,
  "--max-concurrent-streams=2",
  "--no-content-length",
  "--trailer=x-a:b",
];

const edge = useEdge();

describe.for(NGHTTP_SETTINGS)("nghttp %s", (settings) => {
  test.for(["h2", "h2c"])(
    "downloads and uploads 1 MiB intact over %s",
    async (protocol, context) => {
      const nghttp = [need("nghttp", context), "--timeout=60s", ...toFlags(settings)];
      await edge.routeTo(await startEchoApp());
      await expectIntactBodies(nghttp, protocol === "h2");
    },
  );
});

describe.for(NGHTTPD_SETTINGS)("nghttpd %s", (settings) => {
  test.for(["h2", "h2c"] as const)(
    "sends and receives 1 MiB intact over %s",
    async (protocol, context) => {
      const nghttp = [need("nghttp", context), "--timeout=60s"];
      await routeToNghttpd(context, protocol, settings);
      await expectIntactBodies(nghttp, true);
    },
  );

  test("serves 500 requests, 50 at a time", async (context) => {
    const h2load = need("h2load", context);
    await routeToNghttpd(context, "h2c", settings);
    const counts = await runH2load([h2load, "-n500", "-c1", "-m50", edge.url("/hello")]);
    expect(counts).toEqual({ succeeded: 500, serverErrors: 0, bodyBytes: 500 * "hello".length });
  });
});

describe.for([
  "-c1 -m100",
  "-c50 -m10",
  "-c1 -m1000",
  "-c4 -m10 --header-table-size=0",
  "-c4 -m10 -w12 -W14",
])("h2load %s", (settings) => {
  test("completes 2,000 POST requests of 10 kB", async (context) => {
    const h2load = [need("h2load", context), "-n2000", ...toFlags(settings)];
    await edge.routeTo(await startEchoApp());
    const counts = await runH2load([...h2load, edge.url("/echo")], BODY.subarray(0, 10_000));
    expect(counts).toEqual({ succeeded: 2_000, serverErrors: 0, bodyBytes: 2_000 * 10_000 });
  });
});

/** nghttp exits with 0 even if a request fails, so the bodies are the only evidence of success. */
async function expectIntactBodies(nghttp: readonly string[], isTls: boolean): Promise<void> {
  const downloaded = await outputOf([...nghttp, edge.url("/body", { isTls })]);
  const echoed = await outputOf([...nghttp, "--data=-", edge.url("/echo", { isTls })], {
    input: BODY,
  });
  const describeBody = (body: Buffer): string =>
    body.equals(BODY) ? "intact" : `${body.length} bytes: ${body.toString("latin1", 0, 200)}`;
  expect([describeBody(downloaded), describeBody(echoed)]).toEqual(["intact", "intact"]);
}

async function routeToNghttpd(
  context: TestContext,
  protocol: "h2" | "h2c",
  settings: string,
): Promise<void> {
  const nghttpd = need("nghttpd", context);
  const root = mkdtempSync(join(tmpdir(), "patina-nghttpd-"));
  onTestFinished(() => rmSync(root, { recursive: true, force: true }));
  writeFileSync(join(root, "body"), BODY);
  writeFileSync(join(root, "hello"), "hello");
  const flags = ["--address=127.0.0.1", `--htdocs=${root}`, "--echo-upload", ...toFlags(settings)];
  const tls = protocol === "h2" ? [edge.tls.keyFile, edge.tls.certFile] : ["--no-tls"];
  const port = await startServer((free) => [nghttpd, ...flags, free, ...tls]);
  await edge.routeTo({ port, protocol });
}

function toFlags(settings: string): string[] {
  return settings === "" ? [] : settings.split(" ");
}
