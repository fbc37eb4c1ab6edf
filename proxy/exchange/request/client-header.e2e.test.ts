/** Tests `proxy.client_address_header`. Clients connect through the trusted proxy 127.0.0.1 unless noted. */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import type { IncomingHttpHeaders, RequestListener } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, expect, test } from "vitest";
import { settingsRow } from "#routing/rows-fixture.ts";
import { proxySection } from "../../config/config.ts";
import { answererOf } from "../../testing/test-edge.ts";
import { startRegions } from "../../testing/test-regions.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { startRoute, type Transport, TRANSPORTS } from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const HEADER = { client_address_header: "CF-Connecting-IP" };
const BEHIND_CDN = { ...HEADER, trusted_proxies: ["127.0.0.1"] };
const OFFICE = { ip_allow: ["192.0.2.0/24"] };
const from = (address: string, more = {}) => ({
  headers: { "cf-connecting-ip": address, ...more },
});

test.each(TRANSPORTS)(
  "over %s, IP rules, rate limits, the auth app and the machine use the address in the header",
  async (transport) => {
    const route = await setUp(transport);
    const checked: unknown[] = [];
    const auth: RequestListener = ({ headers }, response) => {
      checked.push(headers["x-forwarded-for"], headers["x-real-ip"]);
      response.end();
    };
    await route.machine("auth1", auth, { app: "auth" });
    route.configure({ ...OFFICE, route_from: ["a"] }, "auth");
    const rate_limits = [{ requests: 1, window_ms: "1h" }];
    route.configure({ ...OFFICE, rate_limits, forward_auth: { app: "auth", path: "/" } });
    const response = await route.ask("/", from("192.0.2.1", { "x-forwarded-for": "198.51.100.1" }));
    expect(seenBy(response)).toMatchObject({
      "x-forwarded-for": "192.0.2.1, 127.0.0.1",
      "cf-connecting-ip": "192.0.2.1",
    });
    expect(checked).toEqual(["192.0.2.1", "192.0.2.1"]);
    expect(answererOf(await route.ask("/", from("192.0.2.1")))).toBe("RATE_LIMITED");
    expect(answererOf(await route.ask("/", from("192.0.2.2")))).toBe("m");
    const outsider = from("198.51.100.1", { "x-forwarded-for": "192.0.2.3" });
    expect(answererOf(await route.ask("/", outsider))).toBe("IP_DENIED");
  },
);

test.each([
  [{ "CF-Connecting-IP": "2001:DB8::1" }, "2001:db8::1"],
  [{ "cf-connecting-ip": "[2001:db8::1]:443" }, "2001:db8::1"],
  [{ "cf-connecting-ip": "::ffff:192.0.2.1" }, "192.0.2.1"],
  [{ "cf-connecting-ip": "192.0.2.1", forwarded: "for=198.51.100.1" }, "192.0.2.1"],
  [{ "cf-connecting-ip": "192.0.2.1", cf_connecting_ip: "198.51.100.1" }, "192.0.2.1"],
  [{ "x-forwarded-for": "192.0.2.1", cf_connecting_ip: "198.51.100.1" }, "192.0.2.1"],
  [{ "cf-connecting-ip": "192.0.2.1, 192.0.2.2" }, "unknown"],
  [{ "cf-connecting-ip": "192.0.2.1", "CF-Connecting-IP": "192.0.2.2" }, "unknown"],
  [{ "cf-connecting-ip": "", "x-forwarded-for": "192.0.2.1" }, "unknown"],
])("with the headers %j, the client is %s", async (headers, client) => {
  const route = await setUp("HTTP/1.1");
  const seen = seenBy(await route.ask("/", { headers }));
  expect(seen["x-forwarded-for"]).toBe(`${client}, 127.0.0.1`);
  expect(seen).not.toHaveProperty("cf_connecting_ip");
  route.configure({ ip_deny: ["198.51.100.1"] });
  const answerer = answererOf(await route.ask("/", { headers }));
  expect(answerer).toBe(client === "unknown" ? "IP_DENIED" : "m");
});

test.each([
  ["X-Real-IP", "192.0.2.1", "for=192.0.2.1,"],
  ["CloudFront-Viewer-Address", "192.0.2.1:443", "for=192.0.2.1,"],
  ["CloudFront-Viewer-Address", "2001:db8::1:443", 'for="[2001:db8::1]",'],
])("%s: %s starts the Forwarded header with %s", async (name, value, start) => {
  const proxy = { ...BEHIND_CDN, client_address_header: name, forwarded_header: true };
  const route = await setUp("HTTP/1.1", proxy);
  const seen = seenBy(await route.ask("/", { headers: { [name]: value } }));
  expect([seen.forwarded?.split(" ", 1)[0], seen[name.toLowerCase()]]).toEqual([start, value]);
});

test("an untrusted client's header is ignored, and reaches neither the auth app nor the machine", async () => {
  const route = await setUp("two regions", HEADER);
  const checks: IncomingHttpHeaders[] = [];
  const auth: RequestListener = ({ headers }, response) => response.end(void checks.push(headers));
  await route.machine("auth1", auth, { app: "auth" });
  route.configure({ route_from: ["a"] }, "auth");
  route.configure({ ip_allow: ["127.0.0.1"], forward_auth: { app: "auth", path: "/" } });
  const response = await route.ask("/", from("192.0.2.1"));
  expect([answererOf(response), checks.length]).toEqual(["m", 1]);
  expect(response.body + JSON.stringify(checks)).not.toContain("192.0.2.1");
});

test("a header rule cannot choose the address that the second edge checks", async () => {
  const route = await setUp("two regions");
  route.configure({ request_headers: { "cf-connecting-ip": "192.0.2.1" } });
  route.edges[1]?.apply([settingsRow({ basic_auth: [], auth_skip_networks: ["192.0.2.1"] })]);
  expect(answererOf(await route.ask("/", from("198.51.100.1")))).toBe("AUTH_REQUIRED");
  expect(answererOf(await route.ask("/", from("192.0.2.1")))).toBe("m");
});

test("both edges check and log the client, even if the second has no proxy settings", async () => {
  const directory = mkdtempSync(join(tmpdir(), "patina-client-header-"));
  stack.defer(() => rmSync(directory, { recursive: true }));
  const [nearLog, farLog] = [join(directory, "near.log"), join(directory, "far.log")];
  const { near, far } = await startRegions(stack, {
    near: { ...BEHIND_CDN, access_log: nearLog },
    far: { access_log: farLog, access_log_format: "common" },
  });
  await far.machine("m", echo);
  far.apply([settingsRow(OFFICE)]);
  expect(answererOf(await near.ask("/", from("192.0.2.1")))).toBe("m");
  const read = (path: string) => expect.poll(() => readFileSync(path, "utf8"), { timeout: 30_000 });
  await read(nearLog).toContain('"client":"192.0.2.1","peer":"127.0.0.1",');
  await read(farLog).toMatch(/^192\.0\.2\.1 - - /);
});

test.each(["X-Forwarded-For", "Forwarded", "Host", "Client IP", ""])(
  "the config rejects the header name %j",
  (name) => {
    expect(proxySection.safeParse({ client_address_header: name }).success).toBe(false);
  },
);

async function setUp(transport: Transport, proxy: Parameters<typeof startRoute>[2] = BEHIND_CDN) {
  const route = await startRoute(stack, transport, proxy);
  await route.machine("m", echo);
  return route;
}

const echo: RequestListener = ({ headers }, response) => response.end(JSON.stringify(headers));

function seenBy({ body }: { readonly body: string }): IncomingHttpHeaders {
  return JSON.parse(body) as IncomingHttpHeaders;
}
