/** Tests `auth_skip_networks`. Clients connect through the trusted proxy 127.0.0.1 unless noted. */
import type { IncomingHttpHeaders } from "node:http";
import { afterEach, expect, test } from "vitest";
import { hostnameRow, settingsRow } from "#routing/rows-fixture.ts";
import { answererOf, TestEdge } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { startRoute, type Transport, TRANSPORTS } from "../../testing/test-transports.ts";
import { APP_SETTINGS } from "../settings.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const SKIP = { auth_skip_networks: ["192.0.2.0/24", "2001:db8::/32"] };
const BASIC = { basic_auth: [] };
/** The auth app does not exist, so every check fails. */
const FORWARD = { forward_auth: { app: "auth", path: "/", identity_headers: ["X-Role"] } };
const TRUSTING = { trusted_proxies: ["127.0.0.1"] };
const from = (address: string) => ({ headers: { "x-forwarded-for": address } });

test.each(TRANSPORTS)("over %s, only the listed clients skip either check", async (transport) => {
  const route = await setUp(transport);
  for (const auth of [BASIC, FORWARD]) {
    route.configure({ ...auth, ...SKIP });
    for (const address of ["192.0.2.1", "2001:db8::1"])
      expect(answererOf(await route.ask("/", from(address)))).toBe("m");
    for (const address of ["198.51.100.1", "192.0.2.1, 198.51.100.1", "unknown"])
      expect(answererOf(await route.ask("/", from(address)))).toMatch(/^AUTH_/);
  }
});

test.each(TRANSPORTS)(
  "over %s, a client that skips the check passes no identity or password to the machine",
  async (transport) => {
    const route = await setUp(transport);
    route.configure({ ...BASIC, ...FORWARD, ...SKIP });
    const names = ["remote-user", "remote_groups", "x-role", "authorization"];
    const forged = Object.fromEntries(names.map((name) => [name, "forged"]));
    const { body } = await route.ask("/", { headers: { ...from("192.0.2.1").headers, ...forged } });
    expect(JSON.parse(body) as IncomingHttpHeaders).toHaveProperty("host", "a.test");
    expect(body).not.toContain("forged");
  },
);

test("an untrusted client cannot name a listed address, even if only the second edge checks", async () => {
  const route = await setUp("two regions", {});
  route.edges[1]?.apply([settingsRow({ ...BASIC, ...SKIP })]);
  expect(answererOf(await route.ask("/", from("192.0.2.1")))).toBe("AUTH_REQUIRED");
});

test("an app's list does not exempt a client from the check of the app that it routes to", async () => {
  const route = await setUp("HTTP/1.1");
  route.configure({ ...BASIC, ...SKIP, routes: [{ to: { app: "b" } }] });
  route.configure({ ...BASIC, route_from: ["a"] }, "b");
  expect(answererOf(await route.ask("/", from("192.0.2.1")))).toBe("AUTH_REQUIRED");
});

test("an empty or invalid list exempts no client, and an empty list overrides the default", async () => {
  const route = await setUp("HTTP/1.1", { ...TRUSTING, app_defaults: SKIP });
  route.configure(BASIC);
  expect(answererOf(await route.ask("/", from("192.0.2.1")))).toBe("m");
  route.configure({ ...BASIC, auth_skip_networks: [] });
  expect(answererOf(await route.ask("/", from("192.0.2.1")))).toBe("AUTH_REQUIRED");
  route.configure({ ...BASIC, auth_skip_networks: ["198.51.100.1", "invalid"] });
  expect(answererOf(await route.ask("/", from("198.51.100.1")))).toBe("AUTH_REQUIRED");
});

test("the list is limited to 1,000 networks", () => {
  const all = Array.from({ length: 1_001 }, (_, at) => `10.0.${at >> 8}.${at & 255}`);
  expect(APP_SETTINGS.read({ auth_skip_networks: all.slice(1) }).problems).toEqual([]);
  expect(APP_SETTINGS.read({ auth_skip_networks: all }).problems).toHaveLength(1);
});

test.each([
  ["192.0.2.1", "192.0.2.1 is in auth_skip_networks", []],
  ["198.51.100.1", "requires a password (0 users)", []],
  ["", "requires a password (0 users)", [{ subject: "client_address" }]],
])("patina explain describes the client %j", async (client, effect, assumptions) => {
  const edge = await TestEdge.start(stack);
  edge.apply([hostnameRow(), settingsRow({ ...BASIC, ...SKIP })]);
  expect(await edge.explain("http://a.test/", { client })).toMatchObject({
    filters: [{ name: "basic auth", effect }],
    outcome: { assumptions },
  });
});

async function setUp(transport: Transport, proxy: Parameters<typeof startRoute>[2] = TRUSTING) {
  const route = await startRoute(stack, transport, proxy);
  await route.machine("m", ({ headers }, response) => response.end(JSON.stringify(headers)));
  return route;
}
