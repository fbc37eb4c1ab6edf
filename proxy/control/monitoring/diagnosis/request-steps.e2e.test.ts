/** Tests the checks of `patina explain` against servers on loopback. */
import { once } from "node:events";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { createServer as createTlsServer } from "node:tls";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import { expect, onTestFinished, test } from "vitest";
import { hostnameRow, machineRows, settingsRow } from "#routing/rows-fixture.ts";
import { outcomeOf, type RequestPlan } from "../../../data-plane/dry-run/request-plan.ts";
import { TestEdge } from "../../../testing/test-edge.ts";
import { TestStack } from "../../../testing/test-stack.ts";
import { makeCustomCertificate } from "../../../testing/custom-certificates.ts";
import { configFile } from "../../../config/config.ts";
import type { RecordedRequest } from "../../../data-plane/request-types.ts";
import { clientErrorSteps } from "./client-error-step.ts";
import { requestSteps } from "./request-steps.ts";
import type { ExplainedCandidate, ExplainedRoute } from "../../../table-builder/route-views.ts";
import type { DiagnosedEdge } from "./steps.ts";
import { probeUpstreams } from "./upstream-probe.ts";

const ROUTE: ExplainedRoute = {
  app: "shop",
  owner: { app: "shop" },
  candidates: [],
  excluded: [],
  settings: [],
  brokenRules: [],
};

const FORWARDED = outcomeOf({ kind: "machine", summary: "" });
const PLAN: RequestPlan = {
  host: "shop.test",
  hostname: "shop.test",
  scheme: "http",
  outcome: FORWARDED,
  filters: [],
  response: null,
  rule: null,
  target: "/",
  destinations: [],
  admitted: { outcome: FORWARDED, rejections: [], authRoute: null },
};

/** Returns a real data plane's prediction for the app `shop`. `rows` can add machines and other apps. */
async function planWith(
  settings: object,
  rows: Parameters<TestEdge["apply"]>[0] = machineRows("m", { app: "shop" }),
): Promise<RequestPlan> {
  const stack = new TestStack();
  onTestFinished(() => stack.close());
  const edge = await TestEdge.start(stack);
  edge.apply([hostnameRow("shop"), settingsRow(settings, "shop"), ...rows]);
  return await edge.explain("http://shop.test/");
}

async function listen(onSocket: (socket: Socket) => void): Promise<ExplainedCandidate["address"]> {
  const server = createServer((socket) => onSocket(socket.on("error", () => undefined)));
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  return { host: "127.0.0.1", port: (server.address() as AddressInfo).port };
}

function machine(
  address: ExplainedCandidate["address"],
  more: Partial<ExplainedCandidate> = {},
): ExplainedCandidate {
  return {
    machine: "m",
    address,
    node: "w",
    region: "ams",
    isRegion: false,
    isTls: false,
    avoidedFor: "",
    ...more,
  };
}

async function failuresOf(
  route: Partial<ExplainedRoute>,
  edge: Partial<DiagnosedEdge> = {},
  scheme: RequestPlan["scheme"] = "http",
): Promise<string[]> {
  const [http, addr] = (
    await Promise.all([0, 1].map(() => listen((socket) => socket.resume())))
  ).map(({ port }) => `127.0.0.1:${port}`);
  const steps = await requestSteps(
    {
      config: configFile.parse({
        proxy: { http, tls: { addr } },
        certificates: { edge_key_file: "edge.key" },
      }),
      stateFolder: "",
      log: new ConditionsFixture().log,
      findChain: () => Promise.resolve(null),
      planRequest: () => Promise.resolve(PLAN),
      queryCertificates: () => Promise.resolve([]),
      recentRequests: () => [],
      isFailing: () => false,
      hangOf: () => null,
      hasOnlyRedirected: () => false,
      hasOnlyRejected: () => false,
      rejectedProxyHeaders: () => 0,
      routeOf: () => Promise.resolve(null),
      resolve: () => Promise.resolve(["127.0.0.1"]),
      ...edge,
    },
    { ...ROUTE, plan: { ...PLAN, scheme }, ...route },
    {
      host: "shop.test",
      probe: true,
      request: { method: "GET", scheme, target: "/", clientAddress: "", headers: [] },
    },
  );
  return steps.flatMap(({ step, result, message, remedy }) =>
    result === "failed" ? `${step}: ${message}` : remedy ? `suspected ${step}: ${message}` : [],
  );
}

test("the probe connects to a machine, and sends it nothing", async () => {
  const received = Promise.withResolvers<unknown[]>();
  const address = await listen((socket) => received.resolve(socket.toArray()));
  expect(await failuresOf({ candidates: [machine(address)] })).toEqual([]);
  expect(await received.promise).toEqual([]);
});

test("the probe names a machine that is published as HTTPS but responds in plain HTTP", async () => {
  const address = await listen((socket) => socket.resume().end("HTTP/1.1 400 Bad Request\r\n\r\n"));
  expect(await failuresOf({ candidates: [machine(address, { isTls: true })] })).toEqual([
    expect.stringMatching(/^machine: .*TLS handshake failed/),
  ]);
});

test("the probe does not connect where the request would not go", async () => {
  let connections = 0;
  const address = await listen((socket) => {
    connections += 1;
    socket.destroy();
  });
  const candidates = [machine(address, { isTls: true })];
  for (const rule of [{ respond: { status: 404 } }, { to: { app: "bank" } }])
    await failuresOf({ candidates, plan: await planWith({ routes: [rule] }) });
  await failuresOf({
    candidates: ["denied", "hostDown"].map((avoidedFor) =>
      machine(address, { avoidedFor, isTls: true }),
    ),
  });
  expect(connections).toBe(0);
});

test("failures are listed in the order in which a client meets them, also after a redirect to HTTPS", async () => {
  const status = JSON.stringify({ at: 1, state: "waiting-for-dns", reason: "no record" });
  const found = await failuresOf(
    { plan: await planWith({ redirect_https: true }, []) },
    {
      resolve: () => Promise.reject(Object.assign(new Error("not found"), { code: "ENOTFOUND" })),
      queryCertificates: () => Promise.resolve([["status", status, "shop.test"]]),
    },
  );
  expect(found).toEqual([
    "dns: shop.test has no A or AAAA record",
    "certificate: shop.test has no certificate, so every handshake fails; ACME order: waiting-for-dns (no record)",
    "route: the app shop has no machines",
  ]);
});

test("a hostname with TLS passthrough needs no certificate", async () => {
  const candidates = [machine(await listen((socket) => socket.resume()))];
  expect(await failuresOf({ candidates }, {}, "tcp")).toEqual([]);
});

test("a published hostname's certificate step omits the failed order of its wildcard", async () => {
  const candidates = [machine(await listen((socket) => socket.resume()))];
  const status = JSON.stringify({ at: 1, state: "waiting-for-dns", reason: "no record" });
  const ofWildcard = [
    ["hostname", "*.test", "*.test"],
    ["status", status, "*.test"],
  ];
  const check = (rows: string[][]) =>
    failuresOf({ candidates }, { queryCertificates: () => Promise.resolve(rows) }, "https");
  expect(await check(ofWildcard)).toEqual([expect.stringContaining("no record")]);
  expect(await check([["hostname", "shop.test", "shop.test"], ...ofWildcard])).toEqual([
    "certificate: shop.test has no certificate, so every handshake fails",
  ]);
});

test("the probe names a listener that is bound to another loopback address", async () => {
  const { port } = await listen((socket) => socket.resume());
  expect(await failuresOf({ candidates: [machine({ host: "127.0.0.2", port })] })).toEqual([
    expect.stringContaining(`connection refused, but a process listens on 127.0.0.1:${port}`),
  ]);
});

test.each([
  ["shop", /^access: forward auth: m at .*TLS handshake failed/],
  ["other", /^access: .* does not accept checks from shop/],
])("the probe tests an auth app only with its consent (auth_from = %s)", async (allowed, text) => {
  const address = await listen((socket) => socket.resume().end("HTTP/1.1 400 Bad Request\r\n"));
  const auth: ExplainedRoute = { ...ROUTE, candidates: [machine(address, { isTls: true })] };
  const plan = await planWith({ forward_auth: { app: "sso", path: "/" } }, [
    ...machineRows("m", { app: "shop" }),
    ...machineRows("sso-1", { app: "sso" }),
    settingsRow({ auth_from: [allowed] }, "sso"),
  ]);
  const found = await failuresOf(
    { candidates: [machine(await listen((socket) => socket.resume()))], plan },
    { routeOf: () => Promise.resolve(auth) },
  );
  expect(found).toEqual([expect.stringMatching(text)]);
});

test("a foreign DNS address and an app that only redirects are possible causes, not failures", async () => {
  const candidates = [machine(await listen((socket) => socket.resume()))];
  const edge = { hasOnlyRedirected: () => true, resolve: () => Promise.resolve(["203.0.113.9"]) };
  expect(await failuresOf({ candidates }, edge)).toEqual([
    expect.stringMatching(/^suspected dns/),
    expect.stringMatching(/^suspected requests: .*redirect loop/),
  ]);
});

test("redirects to HTTPS without a certificate are not reported as a loop", async () => {
  const candidates = [machine(await listen((socket) => socket.resume()))];
  expect(await failuresOf({ candidates }, { hasOnlyRedirected: () => true }, "https")).toEqual([
    expect.stringMatching(/^certificate: /),
  ]);
});

function afterFailure(error: string, status = 502): Partial<DiagnosedEdge> {
  const time = new Date().toISOString();
  const request = {
    app: "shop",
    kind: "failed",
    time,
    status,
    error,
    cause: null,
    attempts: [{ machine: "m" }],
  };
  return {
    recentRequests: () => [request as unknown as RecordedRequest],
    isFailing: () => status >= 500,
  };
}

test.each([
  ["a reset", afterFailure("UPSTREAM_RESET")],
  ["only 4xx responses", { hasOnlyRejected: () => true }],
])("after %s, the probe names a TLS server that is published as HTTP", async (_title, edge) => {
  const server = createTlsServer();
  const candidates = [machine(await listen((socket) => server.emit("connection", socket)))];
  expect((await failuresOf({ candidates }, edge))[0]).toMatch(/^machine: .*expects TLS/);
});

test("the probe names Patina's settings for a certificate that no trusted CA has signed", async () => {
  const { pem: cert, keyPem: key } = await makeCustomCertificate({ subject: "CN=nas.test" });
  const server = createTlsServer({ cert, key });
  const address = await listen((socket) => server.emit("connection", socket));
  const edge = { config: configFile.parse({}) } as DiagnosedEdge;
  const route = { ...ROUTE, candidates: [machine(address, { isTls: true })] };
  expect(await probeUpstreams(edge, route)).toMatchObject([
    {
      message: expect.stringMatching(/handshake failed: self-signed certificate$/),
      remedy: expect.stringContaining("fingerprint"),
    },
  ]);
});

test.each(["UPSTREAM_RESET", "UPSTREAM_RESPONSE"])(
  "after %s, the probe names the listening process",
  async (error) => {
    const candidates = [machine(await listen((socket) => socket.resume().end("-ERR unknown\r\n")))];
    const [first] = await failuresOf({ candidates }, afterFailure(error));
    expect(first).toMatch(new RegExp(`^machine: .*does not speak HTTP.*PID ${process.pid}\\)`));
  },
);

test.each(["UPSTREAM_CONNECT", "HTTPS_NOT_READY", "ROUTE_NO_MACHINE"])(
  "an earlier %s is not a failure once its cause is fixed",
  async (error) => {
    const candidates = [machine(await listen((socket) => socket.resume()))];
    expect(await failuresOf({ candidates }, afterFailure(error))).toEqual([]);
  },
);

test.each([
  ["timeouts", afterFailure("UPSTREAM_RESPONSE_TIMEOUT", 504), /^requests: .*504/],
  ["a hang", { hangOf: () => "no response from m" }, /^requests: no response from m/],
])("a successful probe does not hide %s", async (_title, edge, text) => {
  const candidates = [machine(await listen((socket) => socket.resume()))];
  expect(await failuresOf({ candidates }, edge)).toContainEqual(expect.stringMatching(text));
});

test("a rejection by the edge is a possible cause", async () => {
  const candidates = [machine(await listen((socket) => socket.resume()))];
  expect(await failuresOf({ candidates }, afterFailure("REQUEST_BODY_TOO_LARGE", 413))).toEqual([
    expect.stringMatching(/^suspected requests: .*413/),
  ]);
});

test.each([
  ["/api/users", /^If .*strip_prefix/],
  ["/users", /^Add inner.test to the app's allowed hosts/],
])("an app with only 4xx responses that receives %s gets a matching fix", async (target, fix) => {
  const value = [{ match: [{ path_prefix: "/api" }], upstream_host: "inner.test" }];
  const plan = { ...PLAN, rule: { index: 0, name: null }, target };
  const [step] = await clientErrorSteps(
    { hasOnlyRejected: () => true } as unknown as DiagnosedEdge,
    { ...ROUTE, plan, settings: [{ name: "routes", value, from: "app" }] },
    {
      host: "shop.test",
      request: {
        method: "GET",
        scheme: "http",
        target: "/api/users",
        clientAddress: "",
        headers: [],
      },
    },
  );
  expect(step?.message).toContain(`Host inner.test and the path ${target}`);
  expect(step?.remedy).toMatch(fix);
});

test("the fix for a machine at the edge's own listener is to publish the app's address", async () => {
  const excluded = [{ machine: "m", reason: '"127.0.0.1:80" is this edge\'s own HTTP listener' }];
  const edge = { recentRequests: () => [] } as unknown as DiagnosedEdge;
  const [step] = await requestSteps(edge, { ...ROUTE, excluded }, { host: ":5432" });
  expect(step?.remedy).toMatch(/^Publish the address/);
});
