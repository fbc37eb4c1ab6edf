/** Tests each app setting through a real data plane with real servers. App `b` has no settings. */
import type { RequestListener, ServerResponse } from "node:http";
import { parse } from "smol-toml";
import { afterEach, expect, test } from "vitest";
import { hostnameRow, machineRows, rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { explainRoute } from "../table-builder/admin-answers.ts";
import { answererOf, TestEdge } from "../testing/test-edge.ts";
import { ask, http2Client, http2Machine } from "../testing/test-http2.ts";
import { TestStack } from "../testing/test-stack.ts";
import { examplesOf, exampleWith } from "../testing/docs-fixture.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const B = { host: "b.test" };
const TRUSTING = { trusted_proxies: ["127.0.0.1"] };
const GET = "GET / HTTP/1.1\r\nhost: a.test\r\n\r\n";
const mirror: RequestListener = (request, response) => {
  response.setHeader("X-Powered-By", "PHP").setHeader("x-frame-options", "SAMEORIGIN");
  response.end(JSON.stringify(request.headers));
};

test("an app's longer timeouts override the edge's for slow responses and idle streams", async () => {
  const edge = await TestEdge.start(stack, { response_timeout_ms: 100, body_timeout_ms: 100 });
  const asked = Promise.withResolvers<ServerResponse>();
  await edge.machine("a1", (_, response) => asked.resolve(response));
  await edge.machine("b1", () => undefined, { app: "b" });
  edge.apply([settingsRow({ body_timeout_ms: "1h", response_timeout_ms: "5m" })]);
  const client = await stack.client(edge);
  client.write(GET);
  const response = await asked.promise;
  expect(answererOf(await edge.ask("/", B))).toBe("UPSTREAM_RESPONSE_TIMEOUT");
  response.write("first");
  await client.until("first");
  expect(answererOf(await edge.ask("/", B))).toBe("UPSTREAM_RESPONSE_TIMEOUT");
  response.write("second");
  expect(await client.until("second")).toBe("\r\n6\r\nsecond");
});

test("an idle tunnel is closed after its app's timeout", async () => {
  const edge = await TestEdge.start(stack);
  const upgrade = "connection: upgrade\r\nupgrade: echo\r\n\r\n";
  const port = await stack.raw((socket) =>
    socket.once("data", () => socket.write(`HTTP/1.1 101 OK\r\n${upgrade}`)),
  );
  edge.apply([
    hostnameRow(),
    ...machineRows("a1", { port }),
    settingsRow({ tunnel_idle_timeout_ms: 100 }),
  ]);
  const client = await stack.client(edge);
  client.write(GET.slice(0, -2) + upgrade);
  expect(await client.closed()).toMatch(/^HTTP\/1.1 101/);
});

test("a changed body limit applies from the next request, and is removed when the app's settings row is deleted", async () => {
  const edge = await edgeWith({ body_bytes_max: 4 });
  expect((await edge.ask("/", { body: "12345" })).body).toMatch(/^413 .* The limit is 4 bytes/);
  edge.apply([settingsRow({ body_bytes_max: 5 })]);
  expect((await edge.ask("/", { body: "12345" })).status).toBe(200);
  edge.apply([rowOf("apps", ["a"], null)]);
  expect((await edge.ask("/", { body: "123456" })).status).toBe(200);
});

test.each([
  [{ queue_share: 0 }, "ROUTE_ALL_FULL"],
  [{ queue_timeout_ms: 100 }, "ROUTE_QUEUE_TIMEOUT"],
])(
  "with %j, a request to an app whose machines are all at their limit fails with %s",
  async (settings, code) => {
    const edge = await TestEdge.start(stack, { queue_timeout_ms: 86_400_000 });
    const asked = Promise.withResolvers<void>();
    await edge.machine("a1", () => asked.resolve(), { hard: 1 });
    edge.apply([settingsRow(settings)]);
    (await stack.client(edge)).write(GET);
    await asked.promise;
    expect(answererOf(await edge.ask())).toBe(code);
  },
);

test("with limit_by connections, an idle client keeps its slot and is served before queued clients", async () => {
  const edge = await TestEdge.start(stack, { queue_timeout_ms: 100_000 });
  await edge.machine("a1", mirror, { hard: 1 });
  edge.apply([settingsRow(exampleWith("limit_by"))]);
  const first = await http2Client(stack, edge);
  const get = async () => (await ask(first, { ":authority": "a.test" })).headers[":status"];
  expect(await Promise.all([get(), get()])).toEqual([200, 200]);
  const second = edge.ask();
  await expect
    .poll(() => edge.metrics.value("patina_http_queued_requests"), { timeout: 60_000 })
    .toBe(1);
  expect(await get()).toBe(200);
  first.destroy();
  expect(answererOf(await second)).toBe("a1");
  await expect
    .poll(() => edge.table.explain("a.test", 0).candidates[0]?.inFlight, { timeout: 60_000 })
    .toBe(0);
});

test("with limit_by connections, a client stays on its machine until the machine stops", async () => {
  const edge = await edgeWith({ limit_by: "connections" }, { regions: ["ams", "ams"] });
  const client = await stack.client(edge);
  const get = async () => {
    client.write(GET);
    return answererOf(await client.response());
  };
  const first = await get();
  expect([await get(), await get()]).toEqual([first, first]);
  edge.apply(machineRows(first, { state: "stopped" }));
  expect([first, await get()].toSorted()).toEqual(["ams0", "ams1"]);
});

test("with limit_by connections, a client follows a hostname to its new app", async () => {
  const edge = await edgeWith({ limit_by: "connections" });
  await edge.machine("b1", (_, response) => void response.end(), { app: "b" });
  const client = await stack.client(edge);
  client.write(GET);
  await client.response();
  edge.apply([
    settingsRow({ limit_by: "connections" }, "b"),
    rowOf("hostnames", ["a.test"], { hostname: "a.test", app_id: "b" }),
  ]);
  client.write(GET);
  expect(answererOf(await client.response())).toBe("b1");
});

test("with limit_by connections, all queued streams of a client proceed when it gets a slot", async () => {
  const edge = await TestEdge.start(stack, { queue_timeout_ms: 86_400_000 });
  await edge.machine("a1", (_, response) => void response.end(), { hard: 1 });
  edge.apply([settingsRow({ limit_by: "connections" })]);
  const [holder, other] = [await stack.client(edge), await stack.client(edge)];
  const client = await http2Client(stack, edge);
  const get = async () => (await ask(client, { ":authority": "a.test" })).headers[":status"];
  const queued = () =>
    expect.poll(() => edge.metrics.value("patina_http_queued_requests"), { timeout: 60_000 });
  holder.write(GET);
  await holder.response();
  const first = get();
  await queued().toBe(1);
  other.write(GET);
  await queued().toBe(2);
  const second = get();
  await queued().toBe(3);
  holder.socket.destroy();
  expect([await first, await second]).toEqual([200, 200]);
});

test("a sticky cookie binds a client to a machine, and is replaced when that machine stops", async () => {
  const edge = await edgeWith(exampleWith("sticky_cookie"), { regions: ["ams", "ams", "ams"] });
  const first = await edge.ask("/", { headers: { cookie: "route=no good" } });
  const set = first.headers.get("set-cookie") ?? "";
  expect(set).toMatch(/^route=\w+\.ams; Path=\/; HttpOnly; SameSite=Lax$/);
  const request = { headers: { cookie: `myroute=1.x; ${set.split(";")[0]}; z=1` } };
  expect(await edge.answerers(6, request)).toEqual(Array(6).fill(answererOf(first)));
  expect((await edge.ask("/", request)).headers.has("set-cookie")).toBe(false);
  edge.apply(machineRows(answererOf(first), { state: "stopped" }));
  const moved = (await edge.ask("/", request)).headers.get("set-cookie");
  expect(moved).toMatch(/^route=/);
  expect(moved).not.toBe(set);
});

test.each([
  ["https", {}, "Path=/; HttpOnly; SameSite=None; Secure"],
  ["http", {}, "Path=/; HttpOnly; SameSite=Lax"],
  ["http", { sticky_cookie: "__Host-route" }, "Path=/; HttpOnly; SameSite=Lax; Secure"],
  [
    "https",
    exampleWith("sticky_cookie_attributes"),
    "Path=/; Domain=shop.example; Max-Age=3600; SameSite=Strict",
  ],
  [
    "https",
    { sticky_cookie_attributes: "Path=/secure;Partitioned;" },
    "Path=/secure; Partitioned; Secure",
  ],
])("over %s with the settings %j, the sticky cookie has %s", async (proto, settings, expected) => {
  const edge = await TestEdge.start(stack, TRUSTING);
  await edge.machine("a1", mirror);
  edge.apply([settingsRow({ sticky_cookie: "route", ...settings })]);
  const { headers } = await edge.ask("/", { headers: { "x-forwarded-proto": proto } });
  expect(headers.get("set-cookie")?.replace(/^[^;]*; /, "")).toBe(expected);
});

test("a sticky header maps each value to one machine, and only a stopped machine's values move", async () => {
  const edge = await edgeWith(exampleWith("sticky_header"), { regions: ["ams", "ams", "syd"] });
  const tenants = Array.from({ length: 20 }, (_, at) => ({ headers: { "x-tenant": `t${at}` } }));
  const machines = async () =>
    (await Promise.all(tenants.map((one) => edge.ask("/", one)))).map(answererOf);
  const before = await machines();
  expect(new Set(before)).toEqual(new Set(["ams0", "ams1", "syd2"]));
  edge.apply(machineRows("ams0", { state: "stopped" }));
  expect(await machines()).toEqual(
    before.map((id) => (id === "ams0" ? expect.stringMatching(/ams1|syd2/) : id)),
  );
});

test("requests go to a preferred region, then to a required one, and never to another", async () => {
  const edge = await edgeWith(exampleWith("required_regions"), { regions: ["ams", "FRA", "syd"] });
  expect(answererOf(await edge.ask())).toBe("FRA1");
  edge.apply(machineRows("FRA1", { region: "fra", port: await stack.deadPort() }));
  expect(answererOf(await edge.ask())).toBe("ams0");
  edge.apply(["ams0", "FRA1"].flatMap((id) => machineRows(id, { state: "stopped" })));
  expect(answererOf(await edge.ask())).toBe("ROUTE_NO_MACHINE");
});

test.each([
  ["patina-prefer-region", "gru, SYD", "syd2"],
  ["patina-prefer-region", "fra", "ams0"],
  ["fly-force-region", "syd,ams", "syd2"],
  ["fly-force-region", "gru,any", "ams0"],
  ["patina-force-region", "fra", "ROUTE_NO_MACHINE"],
  ["fly-prefer-instance-id", "syd2", "syd2"],
  ["patina-prefer-machine", "nobody", "ams0"],
  ["Fly-Force-Instance-Id", "syd2", "syd2"],
  ["patina-force-machine", "fra1", "ROUTE_NO_MACHINE"],
])(
  "with fra excluded, a trusted client's header %s: %s leads to %s",
  async (name, value, answerer) => {
    const edge = await edgeWith(
      { excluded_regions: ["fra"] },
      { regions: ["ams", "fra", "syd"], proxy: TRUSTING },
    );
    expect(answererOf(await edge.ask("/", { headers: { [name]: value } }))).toBe(answerer);
  },
);

test("an untrusted client's header for choosing a region or machine is ignored and removed", async () => {
  const edge = await edgeWith({}, { regions: ["ams", "syd"] });
  const answer = await edge.ask("/", { headers: { "patina-force-region": "syd" } });
  expect(answererOf(answer)).toBe("ams0");
  expect(answer.body).not.toContain("force");
});

test("redirect_https redirects HTTP requests, and behind a proxy only if X-Forwarded-Proto is http", async () => {
  const edge = await edgeWith({ redirect_https: true });
  expect((await edge.ask("/a?b")).headers.get("location")).toBe("https://a.test/a?b");
  expect((await edge.ask("/.well-known/acme-challenge/x")).status).toBe(200);
  const behind = await edgeWith({ redirect_https: true }, { proxy: TRUSTING });
  const status = async (proto: string) =>
    (await behind.ask("/", { headers: { "x-forwarded-proto": proto } })).status;
  expect([await status("http"), await status("https"), (await behind.ask()).status]).toEqual([
    301, 200, 200,
  ]);
});

test.each([true, false])(
  "the app setting via = %s overrides the edge's config in both directions",
  async (via) => {
    const { body, headers } = await (await edgeWith({ via }, { proxy: { via: !via } })).ask();
    expect(["via" in JSON.parse(body), headers.has("via")]).toEqual([via, via]);
  },
);

test("an app's header rules set and remove request and response headers, in addition to the default rules", async () => {
  const { proxy } = parse(examplesOf("toml")[0] ?? "") as { proxy: object };
  const edge = await edgeWith(exampleWith("request_headers"), { proxy });
  const { body, headers } = await edge.ask("/", {
    headers: { "x-plan": "stolen", "X-USER": "stolen", X_User: "stolen" },
  });
  expect(JSON.parse(body)["x-plan"]).toBe("pro");
  expect(body).not.toContain("stolen");
  expect(
    ["x-frame-options", "x-powered-by", "x-platform"].map((name) => headers.get(name)),
  ).toEqual(["DENY", undefined, "example"]);
});

test("heads at the line limit can be converted to HTTP/2 along with all headers that the edge adds", async () => {
  const lines = (prefix: string, count: number) =>
    Object.fromEntries(Array.from({ length: count }, (_, at) => [`${prefix}-${at}`, "1"]));
  const edge = await TestEdge.start(stack, { header_lines_max: 20 });
  const { port } = await http2Machine(stack, (stream, headers) => {
    stream.respond(lines("machine", 18));
    stream.end(headers["app-31"] as string);
  });
  const added = { request_headers: lines("app", 32), response_headers: lines("app", 32) };
  edge.apply([hostnameRow(), ...machineRows("a1", { port, protocol: "h2c" }), settingsRow(added)]);
  const { headers, body } = await ask(await http2Client(stack, edge), {
    ":authority": "a.test",
    ...lines("client", 19),
  });
  expect([headers["machine-17"], headers["app-31"], String(body)]).toEqual(["1", "1", "1"]);
});

test("explain lists the settings in effect and those that are invalid", async () => {
  const settings = { ...exampleWith("required_regions"), response_headers: { a: "1\r\nb: 2" } };
  const edge = await edgeWith(settings, { regions: ["ams", "fra", "syd"] });
  expect((await edge.ask()).headers.has("b")).toBe(false);
  expect(
    explainRoute(edge.table, { kind: "explain", host: "a.test" }, 0, { via: true }),
  ).toMatchObject({
    candidates: [
      { machine: "fra1", isPreferred: true },
      { machine: "ams0", isPreferred: false },
    ],
    excluded: [{ machine: "syd2", reason: 'its region "syd" is not in required_regions' }],
    settings: [
      { name: "via", from: "proxy.app_defaults" },
      { name: "preferred_regions", from: "app" },
      { name: "required_regions" },
    ],
    ignoredSettings: [{ name: "response_headers" }],
  });
});

test("an edge that requires settings denies an app until it has them, even if they are empty", async () => {
  const proxy = { require_app_settings: true, app_defaults: { via: false } };
  const edge = await TestEdge.start(stack, proxy);
  await edge.machine("a1", mirror);
  const denied = await edge.ask();
  expect([denied.status, answererOf(denied)]).toEqual([403, "APP_SETTINGS_MISSING"]);
  expect(await edge.answerers(1, B)).toEqual(["ROUTE_NO_APP"]);
  // Sync can deliver an app's row without the settings that a later transaction has overwritten.
  edge.apply([rowOf("apps", ["a"], { id: "a", default_service: "web" })]);
  expect(await edge.answerers(1)).toEqual(["APP_SETTINGS_MISSING"]);
  edge.apply([settingsRow({})]);
  expect(await edge.answerers(1)).toEqual(["a1"]);
  edge.apply([rowOf("apps", ["a"], null)]);
  expect(await edge.answerers(1)).toEqual(["APP_SETTINGS_MISSING"]);
});

test("explain redacts the values of an app's header rules", async () => {
  const { table } = await edgeWith({ request_headers: { "x-key": "hunter2" } });
  expect(explainRoute(table, { kind: "explain", host: "a.test" }, 0)).toMatchObject({
    settings: [{ name: "request_headers", value: { "x-key": "[secret]" } }],
  });
});

/** Starts an edge with one machine per region. Each machine's ID is its region and index. */
async function edgeWith(
  settings: object,
  { regions = ["ams"], proxy = {} } = {},
): Promise<TestEdge> {
  const edge = await TestEdge.start(stack, proxy);
  for (const [at, region] of regions.entries())
    await edge.machine(`${region}${at}`, mirror, { region });
  edge.apply([settingsRow(settings)]);
  return edge;
}
