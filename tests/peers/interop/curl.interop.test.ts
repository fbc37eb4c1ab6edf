/** Uses curl as a client, including uploads that are rejected before they finish. */
import { describe, expect, test, type TestContext } from "vitest";
import { outputOf } from "../http2/real-clients.ts";
import { BODY, startEchoApp } from "./echo-app.ts";
import { useEdge } from "./edge.ts";
import { need, startServer } from "./peers.ts";

/** Larger than the flow-control windows, so that the response arrives while curl is still sending. */
const UPLOAD = Buffer.alloc(8_000_000);
/** Whether curl loses an early response depends on timing, so each upload is repeated. */
const UPLOAD_COUNT = 5;
/** Ignores the user's .curlrc and proxy settings. */
const CURL_FLAGS = ["--disable", "-sS", "--noproxy", "*", "--max-time", "60"];

const edge = useEdge();

describe.for([
  { flag: "--http2", isTls: true, version: "2" },
  { flag: "--http2-prior-knowledge", isTls: false, version: "2" },
  { flag: "--http1.1", isTls: true, version: "1.1" },
])("curl $flag", ({ flag, isTls, version }) => {
  const curl = (context: TestContext, path: string): string[] => [
    need("curl", context),
    ...CURL_FLAGS,
    "--cacert",
    edge.tls.caFile,
    flag,
    edge.url(path, { isTls }),
  ];

  async function expectRejected(
    command: readonly string[],
    status: number,
    text: string,
  ): Promise<void> {
    // Without "Expect:", curl sends a large HTTP/1.1 body only after 100 Continue.
    const flags = [
      "--data-binary",
      "@-",
      "-H",
      "Expect:",
      "-w",
      "\\nHTTP/%{http_version} %{http_code}",
    ];
    for (let count = 0; count < UPLOAD_COUNT; count++) {
      const output = String(await outputOf([...command, ...flags], { input: UPLOAD }));
      expect(output.split("\n").at(-1)).toBe(`HTTP/${version} ${status}`);
      expect(output).toContain(text);
    }
  }

  test.for([
    { length: "with", flags: ["--data-binary", "@-"] },
    { length: "without", flags: ["-X", "POST", "-T", "-"] },
  ])("uploads and downloads 1 MiB intact $length a content-length", async ({ flags }, context) => {
    await edge.routeTo(await startEchoApp());
    const echoed = await outputOf([...curl(context, "/echo"), ...flags], { input: BODY });
    expect(echoed.equals(BODY)).toBe(true);
  });

  test("shows an HTTP/1.1 upstream's 401 during an upload", async (context) => {
    await edge.routeTo(await startEchoApp());
    await expectRejected(curl(context, "/unauthorized"), 401, "log in first");
  });

  test("shows an HTTP/2 upstream's 401 during an upload", async (context) => {
    const goPeer = need("go-peer", context);
    const port = await startServer((free) => [goPeer, "http-server", `-port=${free}`]);
    await edge.routeTo({ port, protocol: "h2c" });
    await expectRejected(curl(context, "/unauthorized"), 401, "log in first");
  });

  test("shows the edge's 404 during an upload to an unknown host", async (context) => {
    await expectRejected([...curl(context, "/"), "-H", "Host: unknown.test"], 404, "ROUTE_NO_APP");
  });

  test("shows the edge's 413 during an upload that is too large", async (context) => {
    await edge.routeTo({ ...(await startEchoApp()), settings: { body_bytes_max: "1MB" } });
    await expectRejected(curl(context, "/echo"), 413, "413");
  });
});

test("curl --http1.0 gets a response over TLS", async (context) => {
  const flags = [...CURL_FLAGS, "--http1.0", "--cacert", edge.tls.caFile];
  const curl = need("curl", context);
  await edge.routeTo(await startEchoApp());
  expect(String(await outputOf([curl, ...flags, edge.url("/")]))).toBe("hello");
});
