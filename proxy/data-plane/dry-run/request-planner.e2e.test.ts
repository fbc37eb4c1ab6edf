/** Tests that a dry run has no effects, keeps secrets, and names what its outcome depends on. */
import { rmSync } from "node:fs";
import { hashSync } from "bcryptjs";
import { afterAll, afterEach, expect, test } from "vitest";
import { VERSION_ROW } from "#model/rows/machine-version.ts";
import { hostnameRow, machineRows, rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { makeCustomCertificate } from "../../testing/custom-certificates.ts";
import { TestCertificates } from "../../testing/test-certificates.ts";
import { answererOf, TestEdge } from "../../testing/test-edge.ts";
import { startRegions } from "../../testing/test-regions.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { claimRow, ONE_PORT } from "../../testing/test-tcp.ts";
import { ThreadBus } from "../../threads/thread-bus.ts";
import { NAME_UNMATCHED } from "../certificate-reports.ts";
import type { RequestPlan } from "./request-plan.ts";

const stack = new TestStack();
const certificates = await TestCertificates.create();
const TLS = { addr: "127.0.0.1:0", certificates: [await certificates.write("a", ["a.test"])] };
const USERS = { basic_auth: [`ada:${hashSync("secret", 4)}`] };
afterEach(() => stack.close());
afterAll(() => rmSync(certificates.folder, { recursive: true }));

test("a dry run sends no request, and changes no metric, usage, rate limit or cache", async () => {
  const edge = await TestEdge.start(stack);
  const paths: (string | undefined)[] = [];
  for (const app of ["a", "auth"]) {
    await edge.machine(
      app,
      ({ url }, response) => {
        paths.push(url);
        response.writeHead(200, { "cache-control": "public, max-age=60" }).end();
      },
      { app },
    );
  }
  const limit = { rate_limits: [{ requests: 1, window_ms: "1h" }] };
  edge.apply([
    settingsRow({ ...limit, cache: true, forward_auth: { app: "auth", path: "/check" } }),
    settingsRow({ ...limit, auth_from: ["a"] }, "auth"),
  ]);
  const counters = () => buffersIn([edge.metrics.plan, edge.usage, edge.limits, edge.outputs]);
  const before = counters();
  for (const url of ["http://a.test/", "http://a.test/", "http://unknown.test/", "http://a b/"])
    await edge.explain(url, { client: "127.0.0.1" });
  expect(before.length).toBeGreaterThanOrEqual(3);
  expect(counters().map((bytes, at) => bytes.equals(before[at]!))).not.toContain(false);
  expect(paths).toEqual([]);
  expect((await edge.ask()).headers.get("cache-status")).toContain("fwd=uri-miss");
  expect(paths).toEqual(["/check", "/"]);
  expect((await edge.explain("a.test", { client: "127.0.0.1" })).outcome).toMatchObject({
    status: 429,
    assumptions: [{ subject: "load" }],
  });
});

test("the check of an app that is its own auth app counts against its rate limit, as in a real request", async () => {
  const limits = [{ requests: 1, window_ms: "1h" }];
  const edge = await edgeWith({ rate_limits: limits, forward_auth: { app: "a", path: "/check" } });
  expect([(await edge.explain()).outcome.status, (await edge.ask()).status]).toEqual([429, 429]);
});

test("a dry run names the next machine without taking its turn, and depends on load", async () => {
  const edge = await TestEdge.start(stack);
  for (const id of ["m1", "m2"]) await edge.machine(id, (_request, response) => response.end());
  await edge.answerers(1);
  const [first, second] = [await edge.explain(), await edge.explain()];
  expect(first.outcome.assumptions).toMatchObject([{ subject: "load" }]);
  expect([second.outcome.machine, ...(await edge.answerers(1))]).toEqual([
    first.outcome.machine,
    first.outcome.machine,
  ]);
});

test("a dry run names the machine that a request would start, and does not start it", async () => {
  const edge = await TestEdge.start(stack);
  const machine = machineRows("m", { state: "stopped", node: "worker" });
  edge.apply([hostnameRow(), settingsRow({ auto_start_machines: true }), ...machine]);
  expect((await edge.explain()).outcome).toMatchObject({
    machine: "m",
    summary: expect.stringContaining("starts the machine m"),
  });
  expect(edge.wakes).toEqual([]);
});

test("a request for machines at their hard limit is predicted to time out, depending on load", async () => {
  const edge = await TestEdge.start(stack);
  const arrived = Promise.withResolvers<() => void>();
  await edge.machine("m", (_request, response) => arrived.resolve(() => response.end()), {
    hard: 1,
  });
  const first = edge.ask();
  const finish = await arrived.promise;
  expect((await edge.explain()).outcome).toMatchObject({
    error: "ROUTE_QUEUE_TIMEOUT",
    assumptions: [{ subject: "load" }],
  });
  finish();
  await first;
});

test("a dry run serves a stale response without refreshing it, and hides its headers", async () => {
  const edge = await TestEdge.start(stack);
  let fetches = 0;
  await edge.machine("m", (_request, response) => {
    fetches += 1;
    const control = "max-age=1, stale-while-revalidate=600";
    response.writeHead(203, { "cache-control": control, age: "5", "x-key": "hunter2" }).end("text");
  });
  edge.apply([settingsRow({ cache: true })]);
  await edge.ask();
  const plan = await edge.explain();
  expect(plan).toMatchObject({
    outcome: { status: 203, filter: "cache" },
    filters: [{ effect: expect.stringContaining("hit, stale") }],
  });
  expect(JSON.stringify(plan)).not.toContain("hunter2");
  await edge.ask("/other");
  expect(fetches).toBe(2);
});

test("a right password, a wrong one and an unknown user get the same prediction", async () => {
  const edge = await edgeWith(USERS);
  const headerOf = (credentials: string) => `Basic ${btoa(credentials)}`;
  // The edge now remembers the right password.
  await edge.ask("/", { headers: { authorization: headerOf("ada:secret") } });
  const plans: RequestPlan[] = [await edge.explain("http://ada:secret@a.test/")];
  for (const credentials of ["ada:secret", "ada:wrong", "eve\n:secret"])
    plans.push(
      await edge.explain("a.test", { header: [`Authorization: ${headerOf(credentials)}`] }),
    );
  expect(new Set(plans.map((plan) => JSON.stringify(plan))).size).toBe(1);
  expect(plans[0]?.outcome).toMatchObject({ machine: "m", assumptions: [{ subject: "password" }] });
});

test("a rejected request ends with its status, and still shows the route behind the rejection", async () => {
  const edge = await edgeWith({ ...USERS, routes: [{ to: { app: "b" }, replace_path: "/in" }] });
  edge.apply([...machineRows("b1", { app: "b" }), settingsRow({ route_from: ["a"] }, "b")]);
  expect(await edge.explain()).toMatchObject({
    outcome: { status: 401, filter: "basic auth", machine: null },
    response: {
      lines: ["patina-error: AUTH_REQUIRED", expect.stringContaining("www-authenticate")],
    },
    rule: { index: 0 },
    target: "/in",
    destinations: [{ app: "b" }],
    admitted: { outcome: { machine: "b1" } },
  });
});

test("nested splits list each destination with its share, and the outcome follows the largest", async () => {
  const to = [{ weight: 1, respond: { status: 500 } }, { weight: 3, app: "b" }, { app: "private" }];
  const edge = await edgeWith({ routes: [{ to }] });
  const split = { to: [{ version: "v1" }, { version: "v2", weight: 2 }] };
  edge.apply([
    ...machineRows("b2", { app: "b" }),
    rowOf("checks", ["b2", VERSION_ROW.service, VERSION_ROW.name], { status: "v2" }),
    settingsRow({ route_from: ["a"], split }, "b"),
  ]);
  expect(await edge.explain()).toMatchObject({
    outcome: { machine: "b2", assumptions: [{ subject: "chance" }] },
    destinations: [
      { app: "b", version: "v2", share: expect.closeTo(0.4) },
      { app: "private", share: 0.2, isForbidden: true },
      { app: "b", version: "v1", share: expect.closeTo(0.2) },
    ],
  });
});

test.each([
  [{ ip_deny: ["10.0.0.0/8"] }, "client_address"],
  [{ split: { to: [{}, { version: "v2" }], sticky: "ip" } }, "client_address"],
  [{ pause: true }, "pause"],
  [{ forward_auth: { app: "a", path: "/check" } }, "auth_server"],
])("with the settings %j, the outcome depends on %s", async (settings, subject) => {
  const edge = await edgeWith(settings);
  expect((await edge.explain()).outcome.assumptions).toMatchObject([{ subject }]);
});

test.each([
  ["GET", [], "add an Origin header to check an origin"],
  ["GET", ["Origin: https://other.test"], "does not allow https://other.test"],
  [
    "OPTIONS",
    ["Origin: https://ui.test", "Access-Control-Request-Method: PUT"],
    "allows https://ui.test, and responds to the preflight with 204",
  ],
])("a dry run describes the CORS policy for %s with %j", async (request, header, effect) => {
  const edge = await edgeWith({ cors: { origins: ["https://ui.test"] } });
  expect((await edge.explain("a.test", { request, header })).filters).toMatchObject([{ effect }]);
});

test("a dry run describes the client certificate rule of the request's hostname", async () => {
  const { pem: ca } = await makeCustomCertificate({ subject: "CN=Root", caDepth: 1 });
  const edge = await edgeWith({ client_certificates: { ca, hostnames: "a.test" } }, { tls: TLS });
  edge.apply([rowOf("hostnames", ["b.test"], { hostname: "b.test", app_id: "a" })]);
  const effectOf = async (url: string) => (await edge.explain(url)).filters[0]?.effect;
  expect(await effectOf("https://a.test")).toBe("requires a valid certificate");
  expect(await effectOf("http://a.test")).toBe("denies plain HTTP with 403");
  expect(await effectOf("http://b.test")).toBe("admits a client without a certificate");
});

test("another name's certificate fails the handshake, and the dry run does not report the name", async () => {
  const edge = await edgeWith({}, { tls: TLS });
  edge.apply([hostnameRow("b")]);
  using bus = new ThreadBus({ replica: { node: "edge" } });
  const reported = new Promise((resolve) => bus.subscribe(NAME_UNMATCHED, resolve));
  expect((await edge.explain("https://b.test/")).outcome.kind).toBe("handshake_failure");
  expect((await edge.explain("https://a.test/")).outcome.kind).toBe("machine");
  bus.publish(NAME_UNMATCHED, "end of the test");
  expect(await reported).toBe("end of the test");
});

test.each([
  ["has a certificate", "a.test", { tls: TLS }, {}, "https"],
  ["has no certificate", "b.test", { tls: TLS }, {}, "https"],
  ["has tls: off", "b.test", { tls: TLS }, { redirect_https: false }, "http"],
  ["is exempt from HTTPS", "b.test", { tls: { ...TLS, redirect_http: "public" } }, {}, "http"],
  ["is on an edge without HTTPS", "a.test", {}, {}, "http"],
] as const)(
  "a hostname that %s gets the scheme that it is served with",
  async (_title, host, proxy, settings, scheme) => {
    const edge = await edgeWith({}, proxy as Parameters<typeof edgeWith>[1]);
    edge.apply([hostnameRow("b"), settingsRow(settings, "b")]);
    expect((await edge.explain(host)).scheme).toBe(scheme);
  },
);

test("a URL with the port of the other scheme's listener fails, whereas an unknown port may be forwarded", async () => {
  const edge = await edgeWith({}, { tls: TLS });
  const [http, https] = [edge.port, edge.portByListener.get("HTTPS")];
  const outcomeOf = async (url: string) => (await edge.explain(url)).outcome;
  expect((await outcomeOf(`https://a.test:${http}/`)).summary).toMatch(
    /fails.* plain HTTP on port/,
  );
  expect((await outcomeOf(`http://a.test:${https}/`)).summary).toMatch(/fails.* HTTPS on port/);
  for (const url of [`http://a.test:${http}/`, `https://a.test:${https}/`, "https://a.test:1/"])
    expect((await outcomeOf(url)).kind).toBe("machine");
});

test("HTTPS to an edge without that listener fails, unless a proxy in front can terminate TLS", async () => {
  const kindOf = async (proxy: Parameters<typeof edgeWith>[1]) =>
    (await (await edgeWith({ redirect_https: true }, proxy)).explain("https://a.test/")).outcome
      .kind;
  expect(await kindOf({})).toBe("no_connection");
  expect(await kindOf({ trusted_proxies: ["10.0.0.1"] })).toBe("machine");
});

test("a TCP connection is predicted with the filters that apply to TCP", async () => {
  const edge = await TestEdge.start(stack, ONE_PORT);
  const port = edge.portByListener.get("TCP");
  edge.apply([claimRow(`:${port}`), claimRow(":1"), ...machineRows("m", { protocol: "tcp" })]);
  const outcomeWith = async (settings: object, claim = `:${port}`) => {
    edge.apply([settingsRow(settings)]);
    return (await edge.explain(claim, { client: "192.0.2.1" })).outcome;
  };
  expect(await outcomeWith({ redirect_https: true })).toMatchObject({ machine: "m" });
  expect(await outcomeWith({ ip_allow: [] })).toMatchObject({ error: "IP_DENIED", status: null });
  expect(await outcomeWith(USERS)).toMatchObject({ kind: "no_connection", error: "TCP_DENIED" });
  expect((await outcomeWith({}, ":1")).summary).toContain("proxy.tcp.ports");
});

test("a request for an app in another region ends with that region", async () => {
  const { near, far } = await startRegions(stack);
  await far.machine("m", (_request, response) => response.end());
  expect(answererOf(await near.ask())).toBe("m");
  expect((await near.explain()).outcome).toMatchObject({
    kind: "region",
    assumptions: [{ subject: "other_region" }],
  });
});

async function edgeWith(
  settings: object,
  proxy: Parameters<typeof TestEdge.start>[1] = {},
): Promise<TestEdge> {
  const edge = await TestEdge.start(stack, proxy);
  await edge.machine("m", (_request, response) => response.end());
  edge.apply([settingsRow(settings)]);
  return edge;
}

/** Copies all shared memory that a value refers to. */
function buffersIn(value: unknown): Buffer[] {
  if (value instanceof SharedArrayBuffer) return [Buffer.from(new Uint8Array(value))];
  return typeof value === "object" && value !== null ? Object.values(value).flatMap(buffersIn) : [];
}
