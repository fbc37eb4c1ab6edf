/** Tests error pages through real data planes. */
import { afterEach, expect, test } from "vitest";
import { hostnameRow, settingsRow } from "#routing/rows-fixture.ts";
import { TestEdge } from "../../testing/test-edge.ts";
import { ask, http2Client } from "../../testing/test-http2.ts";
import { startRegions } from "../../testing/test-regions.ts";
import { TestStack } from "../../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const BROWSER = { accept: "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8" };

test.each([
  [BROWSER.accept, "text/html; charset=utf-8"],
  ["application/json, text/plain, */*", "application/json"],
  ["text/html;q=0.5, application/problem+json", "application/json"],
  ["text/html;q=0, */*", "text/plain; charset=utf-8"],
  ["text/plain, text/html;q=0.1", "text/plain; charset=utf-8"],
  ["*/*", "text/plain; charset=utf-8"],
])("Accept: %s gets an error as %s, with the usual status and headers", async (accept, type) => {
  const edge = await TestEdge.start(stack);
  edge.apply([hostnameRow()]);
  const { status, headers, body } = await edge.ask("/", { headers: { accept } });
  expect({ status, ...Object.fromEntries(headers) }).toMatchObject({
    status: 503,
    "content-type": type,
    "patina-error": "ROUTE_NO_MACHINE",
    "retry-after": "1",
  });
  expect(body.includes(headers.get("x-request-id") ?? "")).toBe(!type.startsWith("text/plain"));
});

test("a JSON error over HTTP/2 includes the hint, and a gRPC call keeps its own format", async () => {
  const edge = await TestEdge.start(stack, { body_bytes_max: 2 });
  edge.apply([hostnameRow()]);
  const client = await http2Client(stack, edge);
  const post = { ":authority": "a.test", ":method": "POST", accept: "application/json" };
  const { headers, body } = await ask(client, { ...post, "content-length": 3 }, "abc");
  expect(JSON.parse(String(body))).toEqual({
    status: 413,
    code: "REQUEST_BODY_TOO_LARGE",
    message: expect.stringMatching(/ The limit is 2 bytes\.$/),
    request_id: headers["x-request-id"],
  });
  const call = await ask(client, { ...post, "content-type": "application/grpc" }, "");
  expect(call.headers).toMatchObject({ ":status": 200, "grpc-status": "14" });
});

test.each([
  [{}, "platform"],
  [{ default: "app" }, "app"],
  [{ default: "app", "5XX": "class", "404": "other" }, "class"],
  [{ "5xx": "class", "503": "status" }, "status"],
  [{ "503": "status", ROUTE_NO_MACHINE: "code" }, "code"],
])("of the pages %j, the edge uses %s", async (error_pages, body) => {
  const edge = await TestEdge.start(stack, {
    app_defaults: { error_pages: { default: "platform" } },
  });
  edge.apply([hostnameRow(), settingsRow({ error_pages })]);
  expect((await edge.ask("/", { headers: BROWSER })).body).toBe(body);
  expect((await edge.ask("/", { headers: BROWSER, host: "unknown" })).body).toBe("platform");
});

test("values from the request are escaped, and unknown placeholders stay as they are", async () => {
  const edge = await TestEdge.start(stack, {
    app_defaults: { error_pages: { default: "{{ host }} {{other}} {{reason}}" } },
  });
  const { body } = await edge.ask("/", { headers: BROWSER, host: "'$&.test" });
  expect(body).toBe("&#39;$&#38;.test {{other}} Not Found");
});

test("a machine's own error is not replaced, but an error in another region gets a page", async () => {
  const { near, far } = await startRegions(stack);
  await far.machine("m", ({ url, socket }, response) =>
    url === "/own" ? response.writeHead(500).end("own") : socket.end("no HTTP\r\n\r\n"),
  );
  for (const edge of [near, far])
    edge.apply([settingsRow({ error_pages: { "5xx": "{{code}}!" } })]);
  expect((await near.ask("/own", { headers: BROWSER })).body).toBe("own");
  expect((await near.ask("/", { headers: BROWSER, body: "x" })).body).toBe("UPSTREAM_RESPONSE!");
});
