/** Tests CORS through a real data plane. The machines send CORS headers that allow every origin. */
import type { RequestListener } from "node:http";
import { afterEach, describe, expect, test } from "vitest";
import { settingsRow } from "#routing/rows-fixture.ts";
import type { TestResponse } from "../../testing/test-client.ts";
import { answererOf } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { startRoute, type Transport, TRANSPORTS } from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const UI = "https://ui.test";
const POLICY = { origins: [UI], credentials: true };
const FROM_UI = { headers: { origin: UI } };
const ALLOWED = { "allow-origin": UI, "allow-credentials": "true" };

describe.each(TRANSPORTS)("over %s", (transport) => {
  test("the policy replaces a machine's CORS headers, and every response varies by Origin", async () => {
    const route = await setUp(transport, { cors: { ...POLICY, expose_headers: ["ETag"] } });
    const allowed = await route.ask("/", FROM_UI);
    expect(corsOf(allowed)).toEqual({ ...ALLOWED, "expose-headers": "etag" });
    expect(allowed.headers.get("vary")).toBe("cookie, origin");
    for (const headers of [{}, { origin: "https://other.test" }, { origin: "null" }]) {
      const response = await route.ask("/", { headers });
      expect([answererOf(response), corsOf(response)]).toEqual(["m", {}]);
      expect(response.headers.get("vary")).toBe("cookie, origin");
    }
  });

  test("a preflight needs no password, and the 401 and 429 that follow are readable", async () => {
    const rate_limits = [{ requests: 1, window_ms: "1h" }];
    const route = await setUp(transport, { cors: POLICY, basic_auth: [], rate_limits });
    for (const status of [401, 429]) {
      const allowed = await route.ask("/", preflight());
      expect([allowed.status, answererOf(allowed)]).toEqual([204, ""]);
      expect(corsOf(allowed)).toEqual({
        ...ALLOWED,
        "allow-methods": "PUT",
        "allow-headers": "authorization,x-a",
        "max-age": "600",
      });
      const response = await route.ask("/", { headers: { origin: UI, accept: "text/html" } });
      expect(response.status).toBe(status);
      expect(corsOf(response)).toEqual({
        ...ALLOWED,
        "expose-headers": expect.stringContaining("retry-after"),
      });
    }
  });

  test("the hostname's policy also covers the app that a rule or a replay leads to", async () => {
    const routes = [{ match: { path: "/b" }, to: { app: "b" } }];
    const route = await setUp(transport, { cors: POLICY, routes });
    await route.machine("b1", machine, { app: "b" });
    const consent = { route_from: ["a"], replay_from: ["a"] };
    for (const settings of [consent, { ...consent, cors: { origins: ["*"] } }]) {
      route.configure(settings, "b");
      for (const target of ["/b", "/replay"]) {
        const response = await route.ask(target, FROM_UI);
        expect([answererOf(response), corsOf(response)]).toEqual(["b1", ALLOWED]);
      }
    }
    route.configure({ routes });
    expect(corsOf(await route.ask("/b", FROM_UI))).toEqual({ "allow-origin": "*" });
    expect((await route.ask("/b", preflight())).status).toBe(204);
  });

  test("header rules neither duplicate the CORS headers nor hide the Origin from the policy", async () => {
    const route = await setUp(transport, {
      cors: POLICY,
      request_headers: { origin: null },
      response_headers: { "access-control-allow-origin": "*", vary: "accept" },
    });
    const response = await route.ask("/", FROM_UI);
    expect(corsOf(response)).toEqual(ALLOWED);
    expect(response.headers.get("vary")).toBe("accept, cookie, origin");
    expect(corsOf(await route.ask("/", preflight()))).toMatchObject(ALLOWED);
  });

  test("a rule for OPTIONS responds to preflights before authentication, and to nothing else", async () => {
    const respond = { status: 204, headers: { "access-control-allow-origin": UI } };
    const routes = [
      { match: { method: "OPTIONS" }, respond },
      { match: { path: "/secret" }, respond: { body: "secret" } },
      { match: { path: "/machine", method: "OPTIONS" } },
    ];
    const route = await setUp(transport, { basic_auth: [], routes });
    const allowed = await route.ask("/", preflight());
    expect([allowed.status, corsOf(allowed)]).toEqual([204, { "allow-origin": UI }]);
    expect((await route.ask("/", { method: "OPTIONS", ...FROM_UI })).status).toBe(401);
    expect((await route.ask("/", { ...preflight(), method: "GET" })).status).toBe(401);
    expect((await route.ask("/secret", preflight())).status).toBe(401);
    expect((await route.ask("/machine", preflight())).status).toBe(401);
  });

  test("a preflight does not reveal the response of a rule that also matches other methods", async () => {
    const routes = [{ match: { method: ["GET", "OPTIONS"] }, respond: { body: "secret" } }];
    const route = await setUp(transport, { basic_auth: [], routes });
    expect((await route.ask("/", preflight())).status).toBe(401);
  });

  test("a rule for OPTIONS responds to a preflight that another app has routed", async () => {
    const toB = { match: { path_prefix: "/b" }, strip_prefix: true, to: { app: "b" } };
    const route = await setUp(transport, { routes: [toB] });
    await route.machine("b1", machine, { app: "b" });
    const routes = [{ match: { path: "/api", method: "OPTIONS" }, respond: { status: 204 } }];
    route.configure({ basic_auth: [], route_from: ["a"], routes }, "b");
    expect((await route.ask("/b/api", preflight())).status).toBe(204);
    expect((await route.ask("/b/other", preflight())).status).toBe(401);
  });
});

test("a preflight from another origin gets 403, and any other OPTIONS request reaches the machine", async () => {
  const route = await setUp("HTTP/1.1", { cors: POLICY });
  const denied = await route.ask("/", preflight({ origin: "https://other.test" }));
  expect([denied.status, answererOf(denied), corsOf(denied)]).toEqual([403, "CORS_DENIED", {}]);
  expect(answererOf(await route.ask("/", { method: "OPTIONS", ...FROM_UI }))).toBe("m");
});

test("a preflight lists the configured methods and headers instead of the requested ones", async () => {
  const cors = { origins: ["null"], methods: ["get", "post"], headers: [], max_age_ms: "1h" };
  const route = await setUp("HTTP/1.1", { cors });
  expect(corsOf(await route.ask("/", preflight({ origin: "null" })))).toEqual({
    "allow-origin": "null",
    "allow-methods": "GET, POST",
    "max-age": "3600",
  });
});

test("a preflight's malformed method and header names are not repeated", async () => {
  const route = await setUp("HTTP/1.1", { cors: POLICY });
  const headers = { "access-control-request-method": "A B", "access-control-request-headers": "<" };
  expect(corsOf(await route.ask("/", preflight(headers)))).toEqual({
    ...ALLOWED,
    "max-age": "600",
  });
});

test("with the origin *, every response has the same header and does not vary by Origin", async () => {
  const route = await setUp("HTTP/1.1", { cors: { origins: ["*"] } });
  for (const request of [{}, FROM_UI]) {
    const response = await route.ask("/", request);
    expect(corsOf(response)).toEqual({ "allow-origin": "*" });
    expect(response.headers.get("vary")).toBe("cookie");
  }
});

test.each([
  ["IP_DENIED", { ip_allow: [] }],
  ["ACCESS_RULE_INVALID", { ip_allow: "invalid" }],
  ["REQUEST_BODY_TOO_LARGE", { body_bytes_max: 1 }],
  ["ROUTE_NO_MACHINE", { required_regions: ["nowhere"] }],
])("the error %s has the CORS headers", async (code, settings) => {
  const route = await setUp("HTTP/1.1", { cors: POLICY, ...settings });
  const response = await route.ask("/", { ...FROM_UI, body: "body" });
  expect(answererOf(response)).toBe(code);
  expect(corsOf(response)).toMatchObject(ALLOWED);
  expect(response.headers.get("vary")).toBe("origin");
});

test("the platform's default policy applies until an app turns it off", async () => {
  const route = await startRoute(stack, "HTTP/1.1", { app_defaults: { cors: POLICY } });
  await route.machine("m", machine);
  expect(corsOf(await route.ask("/", FROM_UI))).toEqual(ALLOWED);
  route.configure({ cors: false });
  expect(corsOf(await route.ask("/", FROM_UI))).toEqual({ "allow-origin": "*", "max-age": "1" });
});

test("the second edge applies the policy if the first edge has not received it", async () => {
  const route = await setUp("two regions", {});
  route.edges[1]?.apply([settingsRow({ cors: POLICY, basic_auth: [] })]);
  expect((await route.ask("/", preflight())).status).toBe(204);
  expect(corsOf(await route.ask("/", FROM_UI))).toMatchObject(ALLOWED);
});

async function setUp(transport: Transport, settings: object) {
  const route = await startRoute(stack, transport);
  await route.machine("m", machine);
  route.configure(settings);
  return route;
}

const machine: RequestListener = ({ url, headers }, response) => {
  if (url === "/replay" && headers["fly-replay-src"] === undefined)
    response.setHeader("fly-replay", "app=b");
  const own = { "Access-Control-Allow-Origin": "*", "Access-Control-Max-Age": "1" };
  response.writeHead(200, { ...own, Vary: "cookie" }).end();
};

function preflight(headers: Record<string, string> = {}) {
  const requested = {
    "access-control-request-method": "PUT",
    "access-control-request-headers": "authorization,x-a",
  };
  return { method: "OPTIONS", headers: { origin: UI, ...requested, ...headers } };
}

/** Returns the `Access-Control-*` headers by the rest of their name. */
function corsOf({ headers }: TestResponse): Record<string, string> {
  const prefix = "access-control-";
  const entries = [...headers].filter(([name]) => name.startsWith(prefix));
  return Object.fromEntries(entries.map(([name, value]) => [name.slice(prefix.length), value]));
}
