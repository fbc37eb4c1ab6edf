/** Tests routing rules through real data planes. Each machine responds with the target that it received. */
import type { RequestListener } from "node:http";
import { constants } from "node:http2";
import { afterEach, expect, test } from "vitest";
import { VERSION_ROW } from "#model/rows/machine-version.ts";
import { ROOM, tableRowsOf } from "#routing/regions/global-rows.ts";
import { rowOf, settingsRow } from "#routing/rows-fixture.ts";
import type { RowChange } from "#routing/types.ts";
import { answererOf, TestEdge } from "../../testing/test-edge.ts";
import { ask, http2Client } from "../../testing/test-http2.ts";
import { startRegions } from "../../testing/test-regions.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { explainRoute } from "../../table-builder/admin-answers.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const ROUTES = [
  { match: { path_prefix: "/b" }, to: { app: "b" }, replace_prefix: "/in" },
  { match: { path_prefix: "/admin" }, to: { service: "admin" }, strip_prefix: true },
  { match: { path_prefix: "/missing" }, to: { app: "b", service: "missing" } },
  { match: { path_prefix: "/private" }, to: { app: "private" } },
  { match: { path_prefix: "/new" }, to: { version: "v2" } },
  { match: { path_regex: "(?i)^/files(.*)" }, to: { app: "b" }, rewrite_path: "/in/$1" },
  { match: { path_regex: "^(/costly.*)" }, rewrite_path: "/$1".repeat(9) },
  { match: { path_regex: "/slow.{400}(ab)+!" }, replace_path: "/found" },
];
const SETTINGS = [
  settingsRow({ routes: ROUTES, split: { to: [{ version: "v2", weight: 0 }, {}] } }),
  settingsRow({ route_from: ["a"] }, "b"),
];
const CASES = [
  ["/x/../plain?q", "old /plain?q"],
  ["//%62/x?q", "b1 /in/x?q"],
  ["/admin/users", "admin /users"],
  ["/new", "new /new"],
  ["/missing", "ROUTE_NO_MACHINE"],
  ["/private", "RULE_FORBIDDEN"],
  ["/x/..%2Fadmin", "RULE_PATH_AMBIGUOUS"],
  ["/Files/a%0d%0a%3Fb?q", "b1 /in/a%0D%0A%3Fb?q"],
  ["/files../x", "RULE_PATH_AMBIGUOUS"],
  ["/costly".repeat(1_100), "RULE_TOO_COSTLY"],
  [`${"/slow".repeat(1_100)}ab!`, "old /found"],
] as const;

test("rules select the app, service, version and path over HTTP/1.1 and HTTP/2", async () => {
  const edge = await platform(await TestEdge.start(stack));
  const client = await http2Client(stack, edge);
  for (const [target, result] of CASES) {
    expect(await resultOf(edge, target)).toBe(result);
    const { headers, body } = await ask(client, { ":authority": "a.test", ":path": target });
    expect(headers["patina-error"] ?? `${String(headers["x-machine"])} ${String(body)}`).toBe(
      result,
    );
  }
});

test("the edge keeps serving after clients cancel requests that wait for their expressions", async () => {
  const edge = await platform(await TestEdge.start(stack));
  const byCookie = { match: { cookies_regex: { p: "b$" } }, replace_path: "/cookie" };
  edge.apply([settingsRow({ routes: [{ match: { path_regex: "b$" } }, byCookie] })]);
  const client = await http2Client(stack, edge);
  const head = { ":authority": "a.test", ":path": `${"/a".repeat(3_500)}%2Fc;d`, cookie: "p=b" };
  const first = ask(client, head);
  const waiting = Array.from({ length: 30 }, () => client.request(head));
  await first;
  for (const stream of waiting) stream.close(constants.NGHTTP2_CANCEL);
  expect(String((await ask(client, head)).body)).toBe("/cookie");
});

test("another region's edge follows the first edge's choice, and does not apply the rules again", async () => {
  const { near, far } = await startRegions(stack);
  await platform(far);
  const b = rowOf("patina_region_apps", ["b", "ams"], { room: ROOM.some });
  near.apply([...tableRowsOf(b, "syd"), ...SETTINGS]);
  for (const [target, result] of CASES) expect(await resultOf(near, target)).toBe(result);
  expect(await resultOf(near, "/admin/b")).toBe("admin /b");
});

test("a client cannot choose a route with the header that edges use", async () => {
  const edge = await platform(await TestEdge.start(stack));
  const headers = { "patina-route": "app=private;service=;version=" };
  expect(answererOf(await edge.ask("/", { headers }))).toBe("old");
  expect(answererOf(await edge.ask("/", { headers, host: "b.test" }))).toBe("b1");
});

test.each(["a", "b"])("a routed request must pass the IP rules of %s", async (app) => {
  const edge = await platform(await TestEdge.start(stack));
  edge.apply([settingsRow({ routes: ROUTES, route_from: ["a"], ip_deny: ["127.0.0.1"] }, app)]);
  expect(await resultOf(edge, "/b")).toBe("IP_DENIED");
  expect(await resultOf(edge, "/missing")).toBe("IP_DENIED");
});

test("the target app's split applies, and apps that split to each other do not loop", async () => {
  const edge = await platform(await TestEdge.start(stack));
  edge.apply([
    settingsRow({ routes: ROUTES, route_from: ["b"], split: { to: { app: "b" } } }),
    settingsRow({ route_from: ["a"], split: { to: { app: "a", version: "v2" } } }, "b"),
  ]);
  expect([await resultOf(edge, "/"), await resultOf(edge, "/b")]).toEqual(["b1 /", "new /in"]);
});

test("a split sends requests to both sides, and follows a machine's new version", async () => {
  const edge = await platform(await TestEdge.start(stack));
  const split = { to: [{ version: "v2" }, {}], sticky: "header:X-User" };
  edge.apply([settingsRow({ split, preferred_regions: ["ams"] })]);
  const sides = new Set<string>();
  for (let user = 0; user < 10; user += 1) {
    const answerers = await edge.answerers(3, { headers: { "x-user": String(user) } });
    sides.add([...new Set(answerers)].join());
  }
  expect([...sides].toSorted()).toEqual(["new", "old"]);
  edge.apply([...SETTINGS, versionRow("old", "v2"), versionRow("new", "v3")]);
  expect([await resultOf(edge, "/"), await resultOf(edge, "/new")]).toEqual(["new /", "old /new"]);
});

test("a replay within the app keeps the rule's service and path", async () => {
  const edge = await platform(await TestEdge.start(stack));
  const headers = { "x-replay": "region=ams" };
  const response = await edge.ask("/admin/users", { headers });
  expect([answererOf(response), response.body]).toEqual(["admin", "/users replayed"]);
});

test("a replay back to the hostname's app gets the client's path, and not the rewritten one", async () => {
  const edge = await platform(await TestEdge.start(stack));
  const response = await edge.ask("/b//x", { headers: { "x-replay": "app=a" } });
  expect(response.body).toBe("/b/x replayed");
});

test("a fixed response has its headers and body, and a 204 has no length", async () => {
  const edge = await TestEdge.start(stack);
  await edge.machine("m", echo);
  const routes = [
    { respond: { status: 410, body: "Adiós", headers: { "Content-Type": "text/html" } } },
    { match: { method: "OPTIONS" }, respond: { status: 204 } },
  ];
  edge.apply([settingsRow({ routes })]);
  const client = await http2Client(stack, edge);
  const gone = await ask(client, { ":authority": "a.test" });
  expect([gone.headers["content-type"], String(gone.body)]).toEqual(["text/html", "Adiós"]);
  const empty = await ask(client, { ":authority": "a.test", ":method": "OPTIONS" });
  expect([empty.headers[":status"], empty.headers["content-length"]]).toEqual([204, undefined]);
});

test("explain names the rule, the filters and the machines of the destination", async () => {
  const edge = await platform(await TestEdge.start(stack));
  edge.apply([settingsRow({ route_from: ["a"], ip_allow: ["192.0.2.0/24"] }, "b")]);
  const explain = async (target: string): Promise<unknown> => {
    const plan = await edge.explain(`http://a.test${target}`, { client: "::1" });
    return explainRoute(edge.table, { kind: "explain", host: "a.test", plan }, 0);
  };
  expect(await explain("/b/x")).toMatchObject({
    app: "b",
    candidates: [{ machine: "b1" }],
    plan: {
      rule: { index: 0 },
      target: "/in/x",
      filters: [{ app: "b", name: "IP rules", effect: "denies ::1 with 403" }],
    },
  });
  expect(await explain("/")).toMatchObject({
    candidates: [{ machine: "old" }],
    plan: { rule: null },
  });
  expect(await explain("/private")).toMatchObject({
    plan: { destinations: [{ isForbidden: true }] },
  });
});

test("explain shows a rule's request headers only to the blocking rules of the app that the rule names", async () => {
  const edge = await platform(await TestEdge.start(stack));
  const block = { match: { headers: { "x-key": "1" } }, respond: { status: 403 } };
  edge.apply([settingsRow({ route_from: ["a"], routes: [block] }, "b")]);
  const explain = async (settings: object): Promise<number | null> => {
    edge.apply([settingsRow(settings)]);
    return (await edge.explain()).outcome.status;
  };
  const rule = { request_headers: { "x-key": "1" } };
  const toB = { to: { app: "b" } };
  expect(await explain({ routes: [{ ...rule, ...toB }] })).toBe(403);
  expect(await explain({ routes: [rule], split: toB })).toBeNull();
});

const echo: RequestListener = ({ url, headers }, response) => {
  if (headers["fly-replay-src"] !== undefined) return void response.end(`${url} replayed`);
  if (headers["x-replay"] !== undefined) response.setHeader("fly-replay", headers["x-replay"]);
  response.end(url);
};

/** The app `a` has the machines `old` and `new`, and `old` also has the service `admin`. */
async function platform(edge: TestEdge): Promise<TestEdge> {
  await edge.machine("old", echo);
  await edge.machine("new", echo);
  await edge.machine("b1", echo, { app: "b" });
  await edge.machine("private", echo, { app: "private" });
  const port = await stack.http((request, response) => {
    echo(request, response.setHeader("x-machine", "admin"));
  });
  const admin = { address: `127.0.0.1:${port}`, protocol: "http" };
  edge.apply([rowOf("services", ["old", "admin"], admin), versionRow("new", "v2"), ...SETTINGS]);
  return edge;
}

function versionRow(machine: string, status: string): RowChange {
  return rowOf("checks", [machine, VERSION_ROW.service, VERSION_ROW.name], { status });
}

async function resultOf(edge: TestEdge, target: string): Promise<string> {
  const response = await edge.ask(target);
  return response.headers.get("patina-error") ?? `${answererOf(response)} ${response.body}`;
}

test.each([
  ["no settings", {}, "RULE_FORBIDDEN"],
  ["a split", { split: { to: [{}] } }, "RULE_FORBIDDEN"],
  ["a rule", { routes: [{ match: { path: "/x" }, redirect: { path: "/y" } }] }, "RULE_FORBIDDEN"],
  ["auth_from", { auth_from: ["a"] }, "RULE_FORBIDDEN"],
  ["its own route_from", { route_from: ["a"] }, "b1 /named"],
])(
  "with a default route_from, a rule names a service only with the app's own consent (%s)",
  async (_name, own, result) => {
    const edge = await platform(
      await TestEdge.start(stack, { app_defaults: { route_from: ["*"] } }),
    );
    const routes = [
      { match: { path: "/named" }, to: { app: "b", service: "web" } },
      { to: { app: "b" } },
    ];
    edge.apply([settingsRow({ routes }), settingsRow(own, "b")]);
    expect([await resultOf(edge, "/"), await resultOf(edge, "/named")]).toEqual(["b1 /", result]);
    expect((await edge.explain("http://a.test/named")).destinations).toMatchObject([
      { isForbidden: result === "RULE_FORBIDDEN" },
    ]);
  },
);
