/** Tests `auth_paths` with both kinds of authentication. */
import { afterEach, expect, test } from "vitest";
import { hostnameRow, settingsRow } from "#routing/rows-fixture.ts";
import { answererOf, TestEdge } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { startRoute, type Transport, TRANSPORTS } from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const BASIC = { basic_auth: [], auth_paths: ["/admin"] };
/** The auth app does not exist, so every check fails. */
const FORWARD = { forward_auth: { app: "auth", path: "/" }, auth_paths: ["/admin"] };
const REWRITES = [
  { match: { path_prefix: "/v1" }, strip_prefix: true },
  { match: { path_prefix: "/v2" }, strip_prefix: true, to: { service: "web" } },
  { match: { path_regex: "^/go-(.*)" }, rewrite_path: "/$1" },
];

test.each(TRANSPORTS)("over %s, only auth_paths need authentication", async (transport) => {
  const route = await setUp(transport);
  for (const auth of [BASIC, FORWARD]) {
    route.configure({ ...auth, auth_public_paths: ["/admin/health"], routes: REWRITES });
    for (const path of ["/", "/administrator", "/admin/health", "/v1/a", "/v2/a", "/go-a"])
      expect([path, answererOf(await route.ask(path))]).toEqual([path, "m"]);
    const spellings = ["/admin", "/Admin/a", "/a/../admin", "/admin/health/../a", "//a/admin"];
    for (const path of [...spellings, "/v1/admin", "/v2/%61dmin", "/go-admin"])
      expect([path, answererOf(await route.ask(path))]).toEqual([
        path,
        expect.stringMatching(/^AUTH_/),
      ]);
  }
});

test("a request outside auth_paths cannot name a user or another path in a header", async () => {
  const route = await setUp("HTTP/1.1");
  route.configure(FORWARD);
  const names = ["remote-user", "x-original-url", "x_rewrite_url"];
  const headers = Object.fromEntries(names.map((name) => [name, "forged"]));
  const { body } = await route.ask("/", { headers });
  expect(JSON.parse(body)).toHaveProperty("host", "a.test");
  expect(body).not.toContain("forged");
});

test("auth_paths covers the path to which another app's rule rewrites a request", async () => {
  const route = await setUp("HTTP/1.1");
  await route.machine("b1", (_request, response) => response.end(), { app: "b" });
  route.configure({ routes: [{ ...REWRITES[0], to: { app: "b" } }] });
  route.configure({ ...BASIC, route_from: ["a"] }, "b");
  expect(answererOf(await route.ask("/v1/a"))).toBe("b1");
  expect(answererOf(await route.ask("/v1/admin"))).toBe("AUTH_REQUIRED");
});

test("an edge that cannot read auth_paths authenticates every path", async () => {
  const route = await setUp("HTTP/1.1");
  route.edges[0]?.apply([settingsRow({ ...BASIC, auth_paths: [] })]);
  expect(answererOf(await route.ask("/"))).toBe("AUTH_REQUIRED");
});

test.each([
  ["/a", "the path is not in auth_paths"],
  ["/v1/admin", "requires a password (0 users)"],
])("patina explain describes basic auth for %s as: %s", async (target, effect) => {
  const edge = await TestEdge.start(stack);
  const settings = { ...BASIC, routes: [{ match: [{ path_prefix: "/v1" }], strip_prefix: true }] };
  edge.apply([hostnameRow(), settingsRow(settings)]);
  expect((await edge.explain(`http://a.test${target}`)).filters).toMatchObject([
    { name: "basic auth", effect },
  ]);
});

async function setUp(transport: Transport) {
  const route = await startRoute(stack, transport);
  await route.machine("m", ({ headers }, response) => response.end(JSON.stringify(headers)));
  return route;
}
