/** Tests that every way into the app `b` applies its blocking rules and its consent. */
import type { RequestListener } from "node:http";
import { afterEach, describe, expect, test } from "vitest";
import { rowOf, settingsRow } from "#routing/rows-fixture.ts";
import type { TestRequest } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { startRoute, type Transport, TRANSPORTS } from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const RULES = [
  { match: { path_prefix: "/admin" }, respond: { status: 403 } },
  { match: { path_prefix: "/admin/help" } },
  { match: { path: "/old" }, redirect: { path: "/new" } },
  { match: { path_prefix: "/api" }, strip_prefix: true },
  { redirect: { host: "b.test" } },
];
const OPEN_TO_A = { routes: RULES, route_from: ["a"], replay_from: ["a"] };
const TO_B = { "fly-replay": "app=b" };
const CACHED = { ...TO_B, "fly-replay-cache": "/*", "fly-replay-cache-ttl-secs": "60" };

describe.each(TRANSPORTS)("over %s", (transport) => {
  test.each([
    ["a rule", { routes: [{ to: { app: "b" } }] }, {}],
    ["a split", { split: { to: { app: "b" } } }, {}],
    ["a replay", {}, TO_B],
    ["a cached replay", {}, CACHED],
  ])("%s of another app meets the blocking rules, and no other rule", async (_way, ofA, replay) => {
    const { route, resultsOf } = await setUp(transport, replay);
    route.configure(ofA);
    route.configure(OPEN_TO_A, "b");
    const open = ["/page", "/api/x", "/admin/help"];
    expect(await resultsOf(open)).toEqual(open.map((path) => `b ${path}`));
    const blocked = ["/admin", "//%61dmin", "/x/../admin", "/;a%2Fb/admin", "/old", "/admin/../x"];
    expect(await resultsOf(blocked)).toEqual(["403", "403", "403", "400", "302", "b /x"]);
  });

  test("blocking rules see the path that another app's rule has rewritten", async () => {
    const { route, resultsOf } = await setUp(transport);
    const rule = { match: { path_prefix: "/admin" }, strip_prefix: true, to: { app: "b" } };
    route.configure({ routes: [rule] });
    route.configure(OPEN_TO_A, "b");
    expect(await resultsOf(["/admin/x", "/admin/admin"])).toEqual(["b /x", "403"]);
    expect((await route.ask("/admin/old")).headers.get("location")).toBe("/admin/new");
  });

  test("an app's own rewrites and header rules do not trigger its blocking rules", async () => {
    const { route, resultsOf } = await setUp(transport);
    const rest = { respond: { status: 404 } };
    route.configure({ routes: [{ match: { path_prefix: "/api" }, strip_prefix: true }, rest] });
    expect(await resultsOf(["/api/x", "/x"])).toEqual(["a /x", "404"]);
    const headers = { "x-key": "1" };
    route.configure({ routes: [{ match: { headers } }, rest], request_headers: { "x-key": null } });
    expect([await resultsOf(["/"], { headers }), await resultsOf(["/"])]).toEqual([
      ["a /"],
      ["404"],
    ]);
  });
});

test("another app's split cannot lead a rewritten path back past the first app's block", async () => {
  const { route, resultsOf } = await setUp("HTTP/1.1");
  const toB = { match: { path_prefix: "/b" }, strip_prefix: true, to: { app: "b" } };
  route.configure({ routes: [toB, ...RULES.slice(0, 1)], route_from: ["b"] });
  route.configure({ route_from: ["a"], split: { to: { app: "a" } } }, "b");
  expect(await resultsOf(["/b/x", "/b/admin"])).toEqual(["a /x", "403"]);
});

test("a gateway applies blocking rules that the first edge has not received", async () => {
  const { route, resultsOf } = await setUp("two regions");
  route.edges[1]?.apply([settingsRow({ routes: RULES.slice(0, 2) })]);
  expect(await resultsOf(["/admin", "/admin/help"])).toEqual(["403", "a /admin/help"]);
  route.configure({ routes: [{ to: { app: "b" } }] });
  route.configure({ route_from: ["a"] }, "b");
  route.edges[1]?.apply([settingsRow(OPEN_TO_A, "b")]);
  expect(await resultsOf(["/admin", "/x"])).toEqual(["403", "b /x"]);
});

test("a gateway does not redirect to HTTPS when a trusted proxy has named no scheme", async () => {
  const { route, resultsOf } = await setUp("two regions", {}, { trusted_proxies: ["127.0.0.1"] });
  route.configure({ routes: [{ match: { path: "/pay" }, redirect: { scheme: "https" } }] });
  const plain = { headers: { "x-forwarded-proto": "http" } };
  expect([await resultsOf(["/pay"]), await resultsOf(["/pay"], plain)]).toEqual([
    ["a /pay"],
    ["302"],
  ]);
});

test("steering headers neither skip a block nor reach another app's machine", async () => {
  const { route, resultsOf } = await setUp("HTTP/1.1", {}, { trusted_proxies: ["127.0.0.1"] });
  route.configure({ routes: RULES.slice(0, 1) });
  const force = (id: string) =>
    resultsOf(["/", "/admin"], { headers: { "patina-force-machine": id } });
  expect([await force("a1"), await force("b1")]).toEqual([
    ["a /", "403"],
    ["503", "403"],
  ]);
});

describe("an auth app", () => {
  const routes = [
    { match: { path_prefix: "/web" }, to: { app: "b" } },
    { match: { path_prefix: "/private" }, to: { app: "b", service: "private" } },
    { match: { path_prefix: "/split" }, to: { service: "private" } },
  ];

  test.each([
    [{ auth_from: ["a"] }, ["a /", "502", "502"]],
    [{ route_from: ["a"] }, ["a /", "b /web", "502"]],
    [{ auth_from: ["a"], route_from: ["a"] }, ["a /", "b /web", "private /private"]],
    [{ auth_from: ["c"], route_from: ["a"] }, ["502", "502", "502"]],
  ])("with %j responds to its user's check and rules with %j", async (ofB, results) => {
    const { route, resultsOf } = await setUp("HTTP/1.1");
    route.configure({ forward_auth: { app: "b", path: "/verify" }, routes });
    route.configure(ofB, "b");
    expect(await resultsOf(["/", "/web", "/private"])).toEqual(results);
  });

  test("does not open another service to a rule and a split that name it together", async () => {
    const { route, resultsOf } = await setUp("HTTP/1.1");
    const split = { to: { app: "b" } };
    route.configure({ forward_auth: { app: "b", path: "/verify" }, routes, split });
    route.configure({ route_from: ["a"] }, "b");
    expect(await resultsOf(["/split"])).toEqual(["502"]);
  });

  test("with only auth_from can be checked at a named service", async () => {
    const { route, resultsOf } = await setUp("HTTP/1.1");
    route.configure({ forward_auth: { app: "b", service: "private", path: "/verify" } });
    route.configure({ auth_from: ["a"] }, "b");
    expect(await resultsOf(["/"])).toEqual(["a /"]);
  });

  test.each([
    ["auth_from", { respond: { status: 200 } }, "503"],
    ["auth_from", { hostnames: ["b.test"], respond: { status: 404 } }, "a /"],
    ["route_from", { respond: { status: 404 } }, "a /"],
  ])("with %s and the rule %j leads a check to %s", async (consent, rule, result) => {
    const { route, resultsOf } = await setUp("HTTP/1.1");
    route.configure({ forward_auth: { app: "b", path: "/verify" } });
    route.configure({ [consent]: ["a"], routes: [rule] }, "b");
    expect(await resultsOf(["/"])).toEqual([result]);
  });
});

/** The machine of `a` responds with the headers `replay`. The machine of `b` has a second service. */
async function setUp(transport: Transport, replay = {}, proxy = {}) {
  const route = await startRoute(stack, transport, proxy);
  await route.machine("a1", echo("a", replay));
  await route.machine("b1", echo("b"), { app: "b" });
  const service = { address: `127.0.0.1:${await stack.http(echo("private"))}`, protocol: "http" };
  route.edges.at(-1)?.apply([rowOf("services", ["b1", "private"], service)]);
  async function resultsOf(targets: readonly string[], request?: TestRequest): Promise<string[]> {
    const results: string[] = [];
    for (const target of targets) {
      const { status, body } = await route.ask(target, request);
      results.push(status === 200 ? body : String(status));
    }
    return results;
  }
  return { route, resultsOf };
}

function echo(name: string, headers = {}): RequestListener {
  return ({ url }, response) => void response.writeHead(200, headers).end(`${name} ${url}`);
}
