/** Tests compression through real data planes. */
import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import {
  get,
  type IncomingMessage,
  type OutgoingHttpHeaders,
  type ServerResponse,
} from "node:http";
import { promisify } from "node:util";
import zlib from "node:zlib";
import { afterEach, expect, test } from "vitest";
import { settingsRow } from "#routing/rows-fixture.ts";
import { isInstalled } from "#tests/peers/http2/real-clients.ts";
import { TestEdge } from "../../testing/test-edge.ts";
import { ask, http2Client } from "../../testing/test-http2.ts";
import { startRegions } from "../../testing/test-regions.ts";
import { TestStack } from "../../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const PAGE = "<p>Hello, world.</p>\n".repeat(1_000);
const HTML = { "content-type": "text/html; charset=utf-8" };
/** A busy test machine must not turn compression off. */
const NO_OVERLOAD = { overload: { loop_delay_ms: 0 } };
const DECODERS = {
  zstd: zlib.createZstdDecompress,
  br: zlib.createBrotliDecompress,
  gzip: zlib.createGunzip,
};
const CODINGS = ["zstd", "br", "gzip"] as const;

test.each([
  ["gzip, deflate, br, zstd", "zstd"],
  ["GZIP;q=1, zstd;q=0.5", "gzip"],
  ["*, zstd;q=0", "br"],
  ["gzip;q=0", undefined],
  ["identity, gzip;q=0.5", undefined],
  ["deflate", undefined],
  ["", undefined],
])("Accept-Encoding: %s selects %s", async (accepted, coding) => {
  const edge = await edgeWith((response) => response.writeHead(200, HTML).end(PAGE));
  const { headers } = await edge.ask("/", { headers: { "accept-encoding": accepted } });
  expect([headers.get("content-encoding"), headers.get("vary")]).toEqual([
    coding,
    "accept-encoding",
  ]);
});

test.each(CODINGS)("%s delivers small and large bodies intact over HTTP/2", async (coding) => {
  const bodies = [PAGE, randomBytes(1_500_000).toString("hex")];
  const left = [...bodies];
  const edge = await edgeWith((response) => response.writeHead(200, HTML).end(left.shift()));
  const client = await http2Client(stack, edge);
  for (const body of bodies) {
    const response = await ask(client, { ":authority": "a.test", "accept-encoding": coding });
    const decoded = Buffer.concat(await DECODERS[coding]().end(response.body).toArray());
    expect([response.body.length < body.length, String(decoded) === body]).toEqual([true, true]);
  }
});

test.each(CODINGS)(
  "%s delivers each part of a stream before the machine sends the next",
  async (coding) => {
    const machine = Promise.withResolvers<ServerResponse>();
    const edge = await edgeWith((response) => {
      response.writeHead(200, HTML).write("first");
      machine.resolve(response);
    });
    const decoded = (await open(edge, coding)).pipe(DECODERS[coding]());
    expect(String(await once(decoded, "data"))).toBe("first");
    (await machine.promise).write("second");
    expect(String(await once(decoded, "data"))).toBe("second");
    (await machine.promise).end();
    await once(decoded, "end");
  },
);

test.runIf(isInstalled("curl"))(
  "curl decodes a response from another region (needs curl)",
  async () => {
    const { near, far } = await startRegions(stack, { near: NO_OVERLOAD, far: NO_OVERLOAD });
    await far.machine("m", (_request, response) => response.writeHead(200, HTML).end(PAGE));
    for (const edge of [near, far]) edge.apply([settingsRow({ compression: true })]);
    const url = `http://127.0.0.1:${near.port}/`;
    const args = ["-si", "--noproxy", "*", "--compressed", "-H", "Host: a.test", url];
    const { stdout } = await promisify(execFile)("curl", args);
    expect(stdout.match(/^(?:content-encoding|vary):/gm)).toHaveLength(2);
    expect(stdout.endsWith(`\r\n\r\n${PAGE}`)).toBe(true);
  },
);

test.each<[string, number, OutgoingHttpHeaders, Record<string, string>?]>([
  ["an image", 200, { "content-type": "image/png" }],
  ["an event stream", 200, { "content-type": "text/event-stream" }],
  ["an encoded body", 200, { "content-encoding": "deflate" }],
  ["a response with no-transform", 200, { "cache-control": "private, No-Transform" }],
  ["a partial response", 206, { "content-range": `bytes 0-${PAGE.length - 1}/99999` }],
  ["the response to a range request", 200, {}, { range: "bytes=0-" }],
  ["the response to a request with no-transform", 200, {}, { "cache-control": "no-transform" }],
])("%s is not compressed", async (_name, status, extra, headers = {}) => {
  const edge = await edgeWith((response) =>
    response.writeHead(status, { ...HTML, etag: '"1"', ...extra }).end(PAGE),
  );
  const response = await edge.ask("/", { headers: { "accept-encoding": "gzip", ...headers } });
  expect([response.body === PAGE, response.headers.get("etag")]).toEqual([true, '"1"']);
});

test("a compressed response and its 304 have a weak ETag, and no headers about the original bytes", async () => {
  const about = { etag: '"1"', "accept-ranges": "bytes", "content-length": PAGE.length, vary: "*" };
  const statuses = [200, 304];
  const edge = await edgeWith((response) =>
    response.writeHead(statuses.shift() ?? 500, { ...HTML, ...about }).end(PAGE),
  );
  const { headers } = await open(edge, "gzip");
  expect(headers).toMatchObject({ etag: 'W/"1"', vary: "*", "transfer-encoding": "chunked" });
  expect([headers["accept-ranges"], headers["content-length"]]).toEqual([undefined, undefined]);
  const confirmed = await open(edge, "gzip", { "if-none-match": 'W/"1"' });
  expect([confirmed.statusCode, confirmed.headers.etag]).toEqual([304, 'W/"1"']);
});

test.each([
  ["a 304 without a type", 304, { vary: "Origin" }, "Origin, accept-encoding"],
  ["a 304 for HTML", 304, HTML, "accept-encoding"],
  ["a 304 for an image", 304, { "content-type": "image/png" }, undefined],
  ["a 304 with no-transform", 304, { "cache-control": "no-transform" }, undefined],
  ["a short 206", 206, { ...HTML, "content-length": 0 }, "accept-encoding"],
  ["a 206 for an image", 206, { "content-type": "image/png" }, undefined],
])("%s has the Vary header of the complete response", async (_name, status, headers, vary) => {
  const edge = await edgeWith((response) => response.writeHead(status, headers).end());
  for (const coding of ["gzip", "identity"])
    expect((await open(edge, coding)).headers.vary).toBe(vary);
});

test.each([
  ["gzip", { "if-modified-since": "Mon, 01 Jun 2026 00:00:00 GMT" }, 'W/"1"'],
  ["identity", { "if-modified-since": "Mon, 01 Jun 2026 00:00:00 GMT" }, '"1"'],
  ["gzip", { "if-none-match": '"1"' }, '"1"'],
])(
  "a 304 for a client that accepts %s and sends %j has the ETag %s",
  async (coding, sent, etag) => {
    const edge = await edgeWith((response) => response.writeHead(304, { etag: '"1"' }).end());
    expect((await open(edge, coding, sent)).headers.etag).toBe(etag);
  },
);

test("a response loses its checksums only if it is compressed", async () => {
  const names = [
    "Content-MD5",
    "Repr-Digest",
    "X-Amz-Checksum-Crc32",
    "X-Amz-Crc32",
    "X-Goog-Hash",
  ];
  const checksums = Object.fromEntries(names.map((name) => [name, "1"]));
  const edge = await edgeWith((response) =>
    response.writeHead(200, { ...HTML, ...checksums }).end(PAGE),
  );
  const receivedWith = async (coding: string): Promise<string[]> => {
    const { headers } = await open(edge, coding);
    return names.filter((name) => name.toLowerCase() in headers);
  };
  expect([await receivedWith("gzip"), await receivedWith("identity")]).toEqual([[], names]);
});

test("an ETag and Accept-Ranges from header rules are adjusted like a machine's own", async () => {
  const edge = await edgeWith((response) => response.writeHead(200, HTML).end(PAGE));
  const response_headers = { etag: '"1"', "accept-ranges": "bytes" };
  edge.apply([settingsRow({ compression: true, response_headers })]);
  const { headers } = await edge.ask("/", { headers: { "accept-encoding": "gzip" } });
  expect([headers.get("etag"), headers.has("accept-ranges")]).toEqual(['W/"1"', false]);
});

test("one app's open streams are limited, and leave capacity for another app", async () => {
  const edge = await edgeWith((response) => response.writeHead(200, HTML).write("x"));
  await edge.machine("b1", (_request, response) => response.writeHead(200, HTML).end(PAGE), {
    app: "b",
  });
  edge.apply([settingsRow({ compression: true }, "b")]);
  const responses = await Promise.all(Array.from({ length: 130 }, () => open(edge, "gzip")));
  const codingOf = ({ headers }: IncomingMessage) => headers["content-encoding"];
  expect(responses.filter(codingOf)).toHaveLength(128);
  expect(codingOf(await open(edge, "gzip", { host: "b.test" }))).toBe("gzip");
  for (const response of responses) response.socket.resetAndDestroy();
  await expect
    .poll(async () => codingOf(await open(edge, "gzip")), { timeout: 30_000 })
    .toBe("gzip");
});

test("an edge with little memory for buffers compresses fewer streams concurrently", async () => {
  const small = { buffers_bytes_max: 8 * 2 ** 20 };
  const edge = await edgeWith((response) => response.writeHead(200, HTML).write("x"), small);
  const responses = await Promise.all(Array.from({ length: 10 }, () => open(edge, "gzip")));
  expect(responses.filter(({ headers }) => headers["content-encoding"])).toHaveLength(8);
});

async function edgeWith(
  respond: (response: ServerResponse) => unknown,
  proxy = {},
): Promise<TestEdge> {
  const edge = await TestEdge.start(stack, { ...NO_OVERLOAD, ...proxy });
  await edge.machine("m", (_request, response) => respond(response));
  edge.apply([settingsRow({ compression: true })]);
  return edge;
}

async function open(edge: TestEdge, coding: string, extra = {}): Promise<IncomingMessage> {
  const headers = { host: "a.test", "accept-encoding": coding, ...extra };
  const request = get({ host: "127.0.0.1", port: edge.port, headers });
  stack.defer(() => void request.destroy());
  const [response] = (await once(request, "response")) as [IncomingMessage];
  return response;
}
