/** Tests deep wildcards and the catch-all, on one edge and between regions. */
import type { RequestListener } from "node:http";
import { afterEach, describe, expect, test } from "vitest";
import { rowOf } from "#routing/rows-fixture.ts";
import { answererOf, type TestEdge } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { startRoute, type Transport, TRANSPORTS } from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const APP_BY_HOSTNAME = {
  "www.x.test": "exact",
  "*.x.test": "one",
  "**.x.test": "deep",
  "**.eu.x.test": "deeper",
  "*": "rest",
};

describe.each(TRANSPORTS)("over %s", (transport) => {
  test("the most specific hostname receives a request", async () => {
    const route = await setUp(transport);
    for (const edge of route.edges) publish(edge, APP_BY_HOSTNAME);
    const cases = {
      "www.x.test": "exact",
      "eu.x.test": "one",
      "a.www.x.test": "deep",
      "A.B.X.test.:8080": "deep",
      [`${"a.".repeat(120)}x.test`]: "deep",
      "a.eu.x.test": "deeper",
      "a.b.eu.x.test": "deeper",
      "x.test": "rest",
      "ax.test": "rest",
      localhost: "rest",
      "192.0.2.1": "rest",
      "[2001:db8::1]:80": "rest",
      "www.x.test...": "ROUTE_NO_APP",
      "a..x.test": "ROUTE_NO_APP",
    };
    for (const [host, app] of Object.entries(cases))
      expect([host, answererOf(await route.ask("/", { host }))]).toEqual([host, app]);
  });
});

test("the catch-all receives a request without Host, and claims no TCP port", async () => {
  const [edge] = (await setUp("HTTP/1.1")).edges as [TestEdge];
  publish(edge, { "*": "rest" });
  const client = await stack.client(edge);
  client.write("GET / HTTP/1.0\r\n\r\n");
  expect(answererOf(await client.response())).toBe("rest");
  expect(edge.table.routeOf(":5432")).toBeNull();
});

test("a new hostname takes over from the catch-all, and returns to it when removed", async () => {
  const [edge] = (await setUp("HTTP/1.1")).edges as [TestEdge];
  const ask = () => edge.answerers(3, { host: "a.b.x.test" });
  publish(edge, { "*": "rest" });
  expect(await ask()).toEqual(["rest", "rest", "rest"]);
  publish(edge, { "**.x.test": "deep" });
  expect(await ask()).toEqual(["deep", "deep", "deep"]);
  edge.apply([rowOf("hostnames", ["**.x.test"], null)]);
  expect(await ask()).toEqual(["rest", "rest", "rest"]);
});

test.each(["*", "**.test"])(
  "a gateway that lacks a hostname does not pass the request to the app of %s",
  async (pattern) => {
    const [near, far] = (await setUp("two regions")).edges as [TestEdge, TestEdge];
    publish(near, { "www.x.test": "exact" });
    publish(far, { [pattern]: "rest" });
    const headers = { "patina-route": "host;app=deep&service=" };
    expect(answererOf(await near.ask("/", { host: "www.x.test", headers }))).toBe("ROUTE_NO_APP");
  },
);

test("a gateway with another catch-all serves the app that the first edge has found", async () => {
  const [near, far] = (await setUp("two regions")).edges as [TestEdge, TestEdge];
  publish(near, { "*": "one" });
  publish(far, { "*": "rest" });
  const response = await near.ask("/", { host: "any.test", body: "the body" });
  expect([answererOf(response), response.body]).toEqual(["one", "any.test the body"]);
});

test.each(TRANSPORTS)("over %s, a cached catch-all has one entry per host", async (transport) => {
  const route = await setUp(transport);
  for (const edge of route.edges) publish(edge, { "*": "rest" });
  route.configure({ cache: true }, "rest");
  const seen: string[] = [];
  for (const host of ["p.test", "q.test", "p.test"]) {
    const { body, headers } = await route.ask("/", { host });
    seen.push(`${body}${headers.get("cache-status")?.includes("; hit")}`);
  }
  expect(seen).toEqual(["p.test false", "q.test false", "p.test true"]);
});

async function setUp(transport: Transport) {
  const route = await startRoute(stack, transport);
  for (const app of Object.values(APP_BY_HOSTNAME)) await route.machine(app, echo, { app });
  return route;
}

const echo: RequestListener = (request, response) => {
  response.setHeader("cache-control", "max-age=60").write(`${request.headers.host} `);
  request.pipe(response);
};

function publish(edge: TestEdge, appByHostname: Readonly<Record<string, string>>): void {
  const entries = Object.entries(appByHostname);
  edge.apply(
    entries.map(([hostname, app_id]) => rowOf("hostnames", [hostname], { hostname, app_id })),
  );
}
