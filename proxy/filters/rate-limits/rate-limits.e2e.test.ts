/** Tests rate limits through real data planes. Windows are a day long, so no allowance refills in a test. */
import { afterEach, expect, test } from "vitest";
import { rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { answererOf, TestEdge } from "../../testing/test-edge.ts";
import { ask, http2Client } from "../../testing/test-http2.ts";
import { startRegions } from "../../testing/test-regions.ts";
import { TestStack } from "../../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const ONE = { requests: 1, window_ms: "24h" };
const TWO = { ...ONE, requests: 2 };
const LIMITED = "RATE_LIMITED";

test("requests over HTTP/1.1 and HTTP/2 share a limit, and get 429 with its headers", async () => {
  const edge = await edgeWith([{ ...TWO, name: "daily" }]);
  const client = await http2Client(stack, edge);
  const overHttp2 = async () => (await ask(client, { ":authority": "a.test" })).headers;
  expect([(await edge.ask()).status, (await overHttp2())[":status"]]).toEqual([200, 200]);
  const { status, headers } = await edge.ask();
  const seconds = headers.get("retry-after");
  expect(Math.round(Number(seconds) / 3_600)).toBe(12);
  expect([status, headers.get("ratelimit"), headers.get("ratelimit-policy")]).toEqual([
    429,
    `"daily";r=0;t=${seconds}`,
    '"daily";q=2;w=86400',
  ]);
  expect(await overHttp2()).toMatchObject({ ":status": 429, "retry-after": expect.any(String) });
});

test.each([
  ["192.0.2.1", "192.0.2.2", "m"],
  ["192.0.2.1", "::ffff:192.0.2.1", LIMITED],
  ["2001:db8::1", "2001:db8::ffff:2", LIMITED],
  ["2001:db8::1", "2001:db8:0:1::1", "m"],
])("after a request from %s, one from %s gets %s", async (first, second, answerer) => {
  const edge = await edgeWith([ONE]);
  expect([await from(edge, first), await from(edge, second)]).toEqual(["m", answerer]);
});

test("a limit by header counts each value, and the address of a request without one", async () => {
  const edge = await edgeWith([{ ...ONE, by: "header:X-Key" }]);
  const found: string[] = [];
  for (const key of ["k1", "192.0.2.1", "", "k1", ""])
    found.push(await from(edge, "192.0.2.1", { "x-key": key }));
  expect([...found, await from(edge, "192.0.2.2")]).toEqual(["m", "m", "m", LIMITED, LIMITED, "m"]);
});

test("a throttled client does not use up the limit of the whole app", async () => {
  const edge = await edgeWith([{ ...TWO, by: "app" }, ONE]);
  const found: string[] = [];
  for (const client of [1, 1, 1, 2, 3]) found.push(await from(edge, `192.0.2.${client}`));
  expect(found).toEqual(["m", LIMITED, LIMITED, "m", LIMITED]);
});

test("a limit on a path and method covers every spelling of that path, and nothing else", async () => {
  const edge = await edgeWith([{ ...ONE, path_prefix: "/login", method: "POST" }]);
  const post = async (target: string) => answererOf(await edge.ask(target, { body: "" }));
  expect(await post("/login")).toBe("m");
  for (const target of ["/login/x", "//login?a", "/x/../%6cogin", "/login;x", "/x/..%2Flogin"])
    expect([target, await post(target)]).toEqual([target, LIMITED]);
  expect([await post("/logins"), answererOf(await edge.ask("/login"))]).toEqual(["m", "m"]);
});

test("every value of a repeated header counts, and a rejected request uses up none of them", async () => {
  const edge = await edgeWith([{ ...ONE, by: "header:X-Key" }]);
  const long = "k".repeat(2_000);
  const found: string[] = [];
  for (const keys of [
    [long],
    ["new", long],
    ["", long],
    ["new", `${long}2`],
    ["a", "b", "c", "d", "e"],
    ["a"],
  ]) {
    const names = ["x_key", "x-key", "X-Key", "X-KEY", "x-Key"];
    const headers = Object.fromEntries(keys.map((key, at) => [names[at], key]));
    found.push(answererOf(await edge.ask("/", { headers })));
  }
  expect(found).toEqual(["m", LIMITED, LIMITED, "m", "RATE_LIMIT_KEY_AMBIGUOUS", "m"]);
});

test("a limit on a path also covers a path that another app's rule has rewritten into it", async () => {
  const edge = await edgeWith([]);
  await edge.machine("b1", (_request, response) => response.end(), { app: "b" });
  edge.apply([
    settingsRow({
      routes: [{ match: { path_prefix: "/b" }, strip_prefix: true, to: { app: "b" } }],
    }),
    settingsRow({ route_from: ["a"], rate_limits: [{ ...ONE, path_prefix: "/login" }] }, "b"),
  ]);
  const found = [await edge.ask("/b/login"), await edge.ask("/b/login"), await edge.ask("/b/x")];
  expect(found.map(answererOf)).toEqual(["b1", LIMITED, "b1"]);
});

test("a platform default limits each app separately", async () => {
  const edge = await TestEdge.start(stack, { app_defaults: { rate_limits: [ONE] } });
  await edge.machine("m", (_request, response) => response.end());
  await edge.machine("b1", (_request, response) => response.end(), { app: "b" });
  expect(await edge.answerers(2)).toEqual(["m", LIMITED]);
  expect(await edge.answerers(2, { host: "b.test" })).toEqual(["b1", LIMITED]);
});

test("usage survives a change of other settings", async () => {
  const edge = await edgeWith([ONE]);
  await edge.ask();
  edge.apply([settingsRow({ via: true, rate_limits: [{ ...TWO, by: "app" }, ONE] })]);
  expect(await edge.answerers(1)).toEqual([LIMITED]);
});

test("a request counts once for each app that rules and replays lead it to", async () => {
  const edge = await TestEdge.start(stack);
  await edge.machine("m", (_request, response) => response.end());
  const toA = { "fly-replay": "app=a" };
  await edge.machine("b1", (_, response) => void response.writeHead(409, toA).end(), { app: "b" });
  const routes = [{ match: { path_prefix: "/b" }, to: { app: "b" } }];
  edge.apply([
    settingsRow({ routes, replay_from: ["b"], rate_limits: [{ ...ONE, requests: 3 }] }),
    settingsRow({ route_from: ["a"], rate_limits: [ONE] }, "b"),
  ]);
  const found: string[] = [];
  for (const target of ["/b", "/b", "/", "/"]) found.push(answererOf(await edge.ask(target)));
  expect(found).toEqual(["m", LIMITED, "m", LIMITED]);
});

test("a request from another region counts only at the first edge", async () => {
  const { near, far } = await startRegions(stack);
  await far.machine("m", (_request, response) => response.end());
  for (const edge of [near, far])
    edge.apply([settingsRow({ rate_limits: [{ ...ONE, by: "app" }] })]);
  expect([await near.answerers(2), await far.answerers(1)].flat()).toEqual(["m", LIMITED, "m"]);
});

test.each([
  [{ requests: 1 }],
  [{ ...ONE, requests: 0 }],
  [{ ...ONE, by: "cookie:x" }],
  [{ ...ONE, name: 'a"b' }],
  [{ ...ONE, burst: 31 }],
  [{ requests: 100, window_ms: "1s", burst: 10, scope: "cluster" }],
  [ONE, ONE],
])("the invalid stored limits %j deny every request", async (...limits) => {
  const edge = await edgeWith([]);
  edge.apply([
    rowOf("apps", ["a"], { id: "a", settings: JSON.stringify({ rate_limits: limits }) }),
  ]);
  expect(await edge.answerers(1)).toEqual(["ACCESS_RULE_INVALID"]);
});

test("explain lists the limits that apply to a request", async () => {
  const edge = await edgeWith([{ ...ONE, path_prefix: "/login" }, TWO]);
  expect((await edge.explain()).filters).toMatchObject([
    { name: "rate limits", effect: "limit-2 allows 2 requests in 86400 s by ip, per edge" },
  ]);
});

async function edgeWith(limits: readonly unknown[]): Promise<TestEdge> {
  const edge = await TestEdge.start(stack, { trusted_proxies: ["127.0.0.1"] });
  await edge.machine("m", (_request, response) => response.end());
  edge.apply([settingsRow({ rate_limits: limits })]);
  return edge;
}

async function from(edge: TestEdge, address: string, headers = {}): Promise<string> {
  return answererOf(await edge.ask("/", { headers: { "x-forwarded-for": address, ...headers } }));
}
