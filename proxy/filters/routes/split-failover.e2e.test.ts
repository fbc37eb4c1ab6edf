/** Tests what a traffic split does when one of its versions has no machine that responds. */
import type { RequestListener } from "node:http";
import { text } from "node:stream/consumers";
import { afterEach, describe, expect, test, vi } from "vitest";
import { VERSION_ROW } from "#model/rows/machine-version.ts";
import { tableRowsOf } from "#routing/regions/global-rows.ts";
import { machineRows, rowOf } from "#routing/rows-fixture.ts";
import { answererOf, type TestRequest } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { UpstreamConnection } from "../../upstream/upstream-connection.ts";
import { startRoute, type Transport, TRANSPORTS } from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(async () => {
  vi.restoreAllMocks();
  await stack.close();
});

const CANARY = [{ version: "v2" }, { version: "v1" }];

describe.each(TRANSPORTS)("over %s", (transport) => {
  test.each([
    ["a split", { split: { to: CANARY } }],
    ["a rule's split", { routes: [{ to: CANARY }] }],
    ["a split with buffered requests", { split: { to: CANARY }, buffer_bytes_max: 1_024 }],
  ])("%s sends the share of a version without machines to another", async (_name, settings) => {
    const { route, addVersion, ask } = await setUp(transport);
    await addVersion("v1");
    route.configure(settings);
    // The second request finds a pooled connection.
    for (const body of ["first", "second"])
      expect(await ask({ method: "POST", body })).toBe(`v1 ${body}`);
    await addVersion("v2");
    expect(await ask()).toBe("v2 ");
  });

  test("a split fails over if its version's machine refuses connections", async () => {
    const { route, addVersion, ask } = await setUp(transport);
    await addVersion("v1");
    route.edges.at(-1)?.apply([...machineRows("v2", { port: 1 }), versionRow("v2")]);
    route.configure({ split: { to: CANARY } });
    expect(await ask({ method: "POST", body: "order" })).toBe("v1 order");
  });
});

test.each([
  ["has an unreachable gateway", "in"],
  ["is out of service", "out"],
])("a split fails over to a local version if the other region %s", async (_name, state) => {
  const { route, addVersion, ask } = await setUp("two regions");
  await addVersion("v2");
  const near = route.edges[0]!;
  await near.machine("v1", echo, { region: "syd" });
  const rows = [
    rowOf("patina_regions", ["ams"], { region: "ams", state }),
    rowOf("patina_gateways", ["edge"], { region: "ams", state: "ready", address: "127.0.0.1:1" }),
  ];
  near.apply([versionRow("v1"), ...rows.flatMap((row) => tableRowsOf(row, "syd"))]);
  route.configure({ split: { to: CANARY } });
  expect(await ask({ method: "POST", body: "order" })).toBe("v1 order");
});

test.each([
  ["HTTP/1.1", "GET", "v1 "],
  ["HTTP/1.1", "PUT", "v1 order"],
  ["HTTP/1.1", "POST", "UPSTREAM_RESET"],
  ["two regions", "GET", "v1 "],
] as const)(
  "over %s, a %s whose host or gateway stops acknowledging packets gets %j",
  async (transport, method, expected) => {
    const { route, ask } = await setUp(transport);
    const near = route.edges[0]!;
    // Loopback never drops packets, so the machine aborts the first edge's connection as the monitor would.
    const { mock } = vi.spyOn(UpstreamConnection.prototype, "expectResponse");
    await route.machine("v2", () => (mock.contexts[0] as UpstreamConnection).abort(false));
    route.edges.at(-1)?.apply([versionRow("v2")]);
    await near.machine("v1", echo, { region: transport === "HTTP/1.1" ? "ams" : "syd" });
    near.apply([versionRow("v1")]);
    route.configure({ split: { to: CANARY } });
    expect(await ask(method === "GET" ? {} : { method, body: "order" })).toBe(expected);
  },
);

test("a split does not fail over from a version that resets its connections", async () => {
  const { route, addVersion, ask } = await setUp("HTTP/1.1");
  await addVersion("v1");
  await route.machine("v2", (request) => request.socket.destroy());
  route.edges[0]?.apply([versionRow("v2")]);
  route.configure({ split: { to: CANARY } });
  expect(await ask()).toBe("UPSTREAM_RESET");
});

test("a split fails over once, to the largest other share, and never to a share of 0", async () => {
  const { route, addVersion, ask } = await setUp("HTTP/1.1");
  const [canary, aborted] = [{ version: "v2" }, { version: "aborted", weight: 0 }];
  route.configure({ split: { to: [canary, aborted, { version: "small" }, { weight: 5 }] } });
  for (const version of ["aborted", "small"]) await addVersion(version);
  expect(await ask()).toBe("ROUTE_NO_MACHINE");
  await addVersion("unnamed");
  expect(await ask()).toBe("unnamed ");
  route.configure({ split: { to: [canary, aborted] } });
  expect(await ask()).toBe("ROUTE_NO_MACHINE");
});

test("a split does not fail over to another app, and a rule keeps its only version", async () => {
  const { route, addVersion, ask } = await setUp("HTTP/1.1");
  await addVersion("v1");
  await route.machine("b1", echo, { app: "b" });
  route.configure({ route_from: ["a"] }, "b");
  route.configure({ split: { to: [{ version: "v2" }, { app: "b" }] } });
  expect(await ask()).toBe("ROUTE_NO_MACHINE");
  route.configure({ routes: [{ to: { version: "v2" } }], split: { to: CANARY } });
  expect(await ask()).toBe("ROUTE_NO_MACHINE");
});

test("the cache does not serve a fallback's response once the chosen version has a machine", async () => {
  const { route, addVersion, ask } = await setUp("HTTP/1.1");
  await addVersion("v1");
  route.configure({ split: { to: CANARY }, cache: true });
  expect(await ask()).toBe("v1 ");
  expect((await route.ask()).headers.get("cache-status")).toContain("hit");
  await addVersion("v2");
  expect(await ask()).toBe("v2 ");
});

test("concurrent cache misses share one request to the fallback version", async () => {
  const { route, ask } = await setUp("HTTP/1.1");
  let requests = 0;
  await route.machine("v1", (request, response) => {
    requests += 1;
    echo(request, response);
  });
  route.edges
    .at(-1)
    ?.apply([versionRow("v1"), ...machineRows("v2", { port: 1 }), versionRow("v2")]);
  route.configure({ split: { to: CANARY }, cache: true });
  const responses = await Promise.all(Array.from({ length: 10 }, () => ask()));
  expect([new Set(responses), requests]).toEqual([new Set(["v1 "]), 1]);
});

/** Starts a route on which every split chooses its first destination. */
async function setUp(transport: Transport) {
  const route = await startRoute(stack, transport);
  vi.spyOn(Math, "random").mockReturnValue(0);
  return {
    route,
    addVersion: async (version: string): Promise<void> => {
      await route.machine(version, echo);
      route.edges.at(-1)?.apply([versionRow(version)]);
    },
    ask: async (request: TestRequest = {}): Promise<string> => {
      const response = await route.ask("/", request);
      return response.headers.get("patina-error") ?? `${answererOf(response)} ${response.body}`;
    },
  };
}

const echo: RequestListener = (request, response) => {
  void text(request).then((body) => response.setHeader("cache-control", "max-age=600").end(body));
};

/** Gives a machine its ID as its version. */
function versionRow(id: string) {
  return rowOf("checks", [id, VERSION_ROW.service, VERSION_ROW.name], { status: id });
}
