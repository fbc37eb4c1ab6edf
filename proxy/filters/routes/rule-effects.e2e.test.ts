/** Tests the header changes, rewrites, timeouts, listeners and fixed shares of single rules. */
import type { RequestListener } from "node:http";
import { hashSync } from "bcryptjs";
import { afterEach, describe, expect, test } from "vitest";
import { rowOf } from "#routing/rows-fixture.ts";
import { answererOf, type TestEdge, type TestRequest } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import {
  startRoute,
  type TestRoute,
  type Transport,
  TRANSPORTS,
} from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const CONSENT = { route_from: ["a"] };
const TO_B = { to: { app: "b" } };
const USERS = [`ann:${hashSync("secret", 4)}`];
const ANN = `Basic ${btoa("ann:secret")}`;

describe.each(TRANSPORTS)("over %s", (transport) => {
  describe.each([
    ["its own app", {}],
    ["another app", TO_B],
  ])("a rule that leads to %s", (_name, to) => {
    const rule = { match: { path_prefix: "/in" }, ...to };

    test("sets, adds and removes request and response headers", async () => {
      const route = await setUp(transport, [
        {
          ...rule,
          request_headers: { "X-Set": "new", "x-gone": null },
          add_request_headers: { "x-add": "2" },
          response_headers: { "x-one": "new", "x-two": null },
          add_response_headers: { "x-three": "2" },
        },
      ]);
      const headers = { "x-set": "old", x_gone: "old", "x-add": "1" };
      const response = await route.ask("/in", { headers });
      const seen = JSON.parse(response.body).headers;
      expect([seen["x-set"], seen.x_gone, seen["x-add"]]).toEqual(["new", undefined, "1, 2"]);
      const values = ["x-one", "x-two", "x-three"].map((name) => response.headers.get(name));
      expect(values).toEqual(["new", undefined, "1, 2"]);
      expect((await seenAt(route, "/other", { headers })).headers).toMatchObject(headers);
    });

    test("replaces Host and the whole path, and rewrite_location reverses the host", async () => {
      const routes = [{ ...rule, upstream_host: "in.test:81", replace_path: "/new" }];
      const route = await setUp(transport, routes, {
        upstream_host: "app.test",
        rewrite_location: true,
      });
      const response = await route.ask("/in/deep?q=1");
      expect(JSON.parse(response.body)).toMatchObject({
        url: "/new?q=1",
        headers: { host: "in.test:81", "x-forwarded-host": "a.test" },
      });
      expect(response.headers.get("location")).toBe("/next");
      expect(await seenAt(route, "/x")).toMatchObject({ url: "/x", headers: { host: "app.test" } });
    });

    test("has its own timeouts, and its errors get no response headers", async () => {
      const timeouts = { response_timeout_ms: 100, response_headers: { "x-one": "new" } };
      const route = await setUp(transport, [{ ...rule, ...timeouts }]);
      const { status, headers } = await route.ask("/in/never");
      expect([status, headers.get("x-one")]).toEqual([504, undefined]);
    });

    test("can wait longer than the app", async () => {
      const timeouts = { response_timeout_ms: "1h", body_timeout_ms: "1h" };
      const ofApps = { response_timeout_ms: 100, body_timeout_ms: 100 };
      const route = await setUp(transport, [{ ...rule, ...timeouts }], ofApps);
      expect(await route.ask("/in/slow")).toMatchObject({ status: 200, body: "ab" });
    });
  });

  test("listeners match the first edge's scheme, port and address, whatever the client sends", async () => {
    const route = await setUp(transport, []);
    const { port } = route.edges[0] as TestEdge;
    const headers = { "x-forwarded-proto": "https", "x-forwarded-port": "443" };
    const cases = [
      [{ scheme: "http", port, address: "127.0.0.1" }, 200],
      [[{ port: 443 }, { address: "::ffff:127.0.0.1" }], 200],
      [{ scheme: "https" }, 404],
      [{ port: 443 }, 404],
      [{ port, address: "127.0.0.2" }, 404],
    ] as const;
    for (const [listeners, expected] of cases) {
      route.configure({ routes: [{ respond: { status: 404 } }, { listeners, ...TO_B }] });
      const { status } = await route.ask("/", { host: "a.test:443", headers });
      expect([listeners, status]).toEqual([listeners, expected]);
    }
  });

  test("a split setting sends a rule's request headers to no other app, and keeps its other changes", async () => {
    const route = await setUp(transport, []);
    const rule = {
      replace_path: "/new",
      request_headers: { "x-key": "secret" },
      response_headers: { "x-one": "new" },
    };
    for (const [app, key] of [["a", "secret"], ["b"]]) {
      route.configure({ routes: [rule], split: { to: { app } } });
      const response = await route.ask("/", { headers: { "x-key": "forged" } });
      const { url, headers } = JSON.parse(response.body);
      expect([url, headers["x-key"], response.headers.get("x-one")]).toEqual(["/new", key, "new"]);
    }
    await route.machine("c1", echo, { app: "c" });
    route.configure({ route_from: ["b"] }, "c");
    route.configure({ ...CONSENT, split: { to: { app: "c" } } }, "b");
    route.configure({ routes: [{ ...rule, ...TO_B }] });
    expect((await seenAt(route, "/")).headers).not.toHaveProperty("x-key");
  });

  test("a share of a split gets a fixed response", async () => {
    const to = [{ app: "b" }, { respond: { status: 500, body: "no" } }];
    const route = await setUp(transport, [{ to, sticky: "header:x-user" }]);
    const results = new Set<string>();
    for (let user = 0; user < 12; user += 1) {
      const response = await route.ask("/", { headers: { "x-user": `user-${user}` } });
      results.add(`${response.status} ${answererOf(response) || response.body}`);
    }
    expect([...results].toSorted()).toEqual(["200 b1", "500 no"]);
  });

  test("the cache separates rules that change a request, and applies their response headers to hits", async () => {
    const routes = ["p", "q"].map((name) => ({
      match: { headers: { "x-pick": name } },
      request_headers: { "x-set": name },
      add_response_headers: { "x-rule": name },
    }));
    const route = await setUp(transport, routes, { cache: true });
    const results: string[] = [];
    for (const name of ["p", "q", "p"]) {
      const { body, headers } = await route.ask("/", { headers: { "x-pick": name } });
      const isHit = headers.get("cache-status")?.includes("; hit");
      results.push(`${JSON.parse(body).headers["x-set"]} ${headers.get("x-rule")} ${isHit}`);
    }
    expect(results).toEqual(["p p false", "q q false", "p p true"]);
  });

  test("a rule cannot forge the identity that either app's authentication establishes", async () => {
    const rule = {
      ...TO_B,
      request_headers: { "remote-user": "root" },
      add_request_headers: { remote_user: "root" },
    };
    const route = await setUp(transport, []);
    for (const app of ["a", "b"]) {
      route.configure({ routes: [rule], ...(app === "a" && { basic_auth: USERS }) });
      route.configure({ ...CONSENT, ...(app === "b" && { basic_auth: USERS }) }, "b");
      const { headers } = await seenAt(route, "/", { headers: { authorization: ANN } });
      expect([app, headers["remote-user"], headers["remote_user"]]).toEqual([
        app,
        "ann",
        undefined,
      ]);
    }
  });
});

test("the next app's blocking rules, rate limits and auth check see a rule's headers", async () => {
  const route = await setUp("HTTP/1.1", [
    { ...TO_B, request_headers: { authorization: "forged" } },
  ]);
  await route.machine(
    "c1",
    ({ headers }, response) =>
      void response.writeHead(headers.authorization === "real" ? 200 : 401).end(),
    { app: "c" },
  );
  route.configure({ route_from: ["b"] }, "c");
  const statusWith = async (settings: object, authorization = "real") => {
    route.configure({ ...CONSENT, ...settings }, "b");
    return (await route.ask("/", { headers: { authorization } })).status;
  };
  const block = { match: { headers: { authorization: "forged" } }, respond: { status: 403 } };
  expect(await statusWith({ routes: [block] })).toBe(403);
  expect(await statusWith({ forward_auth: { app: "c", path: "/" } })).toBe(401);
  expect(await statusWith({ basic_auth: USERS }, ANN)).toBe(401);
  const limit = { rate_limits: [{ requests: 1, window_ms: "1h", by: "header:authorization" }] };
  expect([await statusWith(limit, "1"), await statusWith(limit, "2")]).toEqual([200, 429]);
});

test("a rule cannot set the header that names the client's address", async () => {
  const proxy = { client_address_header: "cf-connecting-ip", trusted_proxies: ["192.0.2.1"] };
  const route = await setUp(
    "HTTP/1.1",
    [{ ...TO_B, request_headers: { "cf-connecting-ip": "10.0.0.1" } }],
    {},
    proxy,
  );
  expect((await seenAt(route, "/")).headers).not.toHaveProperty("cf-connecting-ip");
});

test("a rule's short timeout ejects no machine", async () => {
  const routes = [{ match: { path: "/in/never" }, ...TO_B, response_timeout_ms: 100 }];
  const route = await setUp(
    "HTTP/1.1",
    routes,
    {},
    { outliers: { consecutive_failures: 1, ejected_share_max: 1 } },
  );
  for (const id of ["b2", "b3"]) await route.machine(id, echo, { app: "b" });
  await Promise.all([1, 2, 3].map(() => route.ask("/in/never")));
  const { table } = route.edges[0] as TestEdge;
  const { candidates } = table.explain("b.test", 0);
  expect(candidates.map(({ avoidedFor }) => avoidedFor)).toEqual(["", "", ""]);
});

test("a replay to another app leaves the rule's Host behind", async () => {
  const route = await setUp("HTTP/1.1", [{ upstream_host: "in.test" }]);
  route.configure({ replay_from: ["a"] }, "b");
  await route.machine(
    "a1",
    (_, response) => void response.writeHead(409, { "fly-replay": "app=b" }).end(),
  );
  expect((await seenAt(route, "/")).headers["host"]).toBe("a.test");
});

describe.each(TRANSPORTS)("over %s, after a replay", (transport) => {
  const changes = {
    request_headers: { authorization: "secret" },
    add_request_headers: { "x-add": "2" },
  };

  test.each([{ replace_path: "/new" }, { strip_prefix: true }])(
    "another app and its auth check receive neither the headers of a rule nor its %j",
    async (rewrite) => {
      const route = await setUp(transport, [
        { match: { path_prefix: "/in" }, ...changes, ...rewrite },
      ]);
      const checked: unknown[] = [];
      await route.machine("a1", replayingTo("b"));
      await route.machine(
        "c1",
        ({ headers }, response) => void response.end(String(checked.push(headers.authorization))),
        { app: "c" },
      );
      route.configure({ route_from: ["b"] }, "c");
      route.configure({ replay_from: ["a"], forward_auth: { app: "c", path: "/" } }, "b");
      const { url, headers } = await seenAt(route, "/in/x?q", { headers: { "x-add": "1" } });
      expect([url, headers["x-add"], checked]).toEqual(["/in/x?q", "1", [undefined]]);
      expect(Object.keys(headers).join()).not.toMatch(/authorization|prefix/);
    },
  );

  test("the rule's destination receives its path and headers again", async () => {
    const route = await setUp(transport, [
      { match: { path_prefix: "/in" }, ...changes, strip_prefix: true },
    ]);
    await route.machine("a1", (request, response) =>
      (request.headers["fly-replay-src"] === undefined ? replayingTo("b") : echo)(
        request,
        response,
      ),
    );
    await route.machine("b1", replayingTo("a"), { app: "b" });
    route.configure({ replay_from: ["a"] }, "b");
    expect(await seenAt(route, "/in/x", { headers: { "x-add": "1" } })).toMatchObject({
      url: "/x",
      headers: { authorization: "secret", "x-add": "1, 2", "x-forwarded-prefix": "/in" },
    });
  });
});

test("a rule's Vary separates the entries of another app, and its lifetime extends none", async () => {
  const response = {
    add_response_headers: { vary: "cookie" },
    response_headers: { "cache-control": "max-age=999" },
  };
  const route = await setUp("two regions", [{ ...TO_B, ...response }], { cache: true });
  const results: unknown[] = [];
  for (const cookie of ["ann", "bob", "ann"]) {
    const { body, headers } = await route.ask("/", { headers: { cookie } });
    const ttl = /ttl=(\d+)/.exec(headers.get("cache-status") ?? "")?.[1];
    results.push(JSON.parse(body).headers.cookie, ttl === undefined ? "miss" : Number(ttl) <= 60);
  }
  expect(results).toEqual(["ann", "miss", "bob", "miss", "ann", true]);
  await route.ask("/user");
  expect((await route.ask("/user")).headers.get("cache-status")).not.toContain("; hit");
});

test.each([
  [{ scheme: "https" }, 400, undefined],
  [{ port: 8443 }, 400, undefined],
  [{ host: "www.test" }, 302, "http://www.test/x"],
  [{ path: "/y" }, 302, "/y"],
])("without Host, the redirect %j responds with %i", async (redirect, status, location) => {
  const route = await setUp("HTTP/1.1", [{ redirect }]);
  const edge = route.edges[0] as TestEdge;
  edge.apply([rowOf("hostnames", ["*"], { app_id: "a" })]);
  const client = await stack.client(edge);
  client.write("GET /x HTTP/1.0\r\n\r\n");
  const response = await client.response();
  expect([response.status, response.headers.get("location")]).toEqual([status, location]);
});

test.each([
  [{ response_headers: { "cache-control": "private" } }, "/a"],
  [{ replace_path: "/user" }, "/a.json"],
])("with the rule %j, the cache does not store %s", async (rule, path) => {
  const cache = { default_lifetimes: [{ extensions: ["json"], ttl_ms: "1h" }] };
  const route = await setUp("HTTP/1.1", [rule], { cache });
  await route.ask(path);
  expect((await route.ask(path)).headers.get("cache-status")).not.toContain("; hit");
});

test("redirects and fixed responses get the rule's response headers", async () => {
  const response_headers = { "x-one": "new" };
  const route = await setUp("HTTP/1.1", [
    { match: { path: "/a" }, redirect: { path: "/b" }, response_headers },
    { to: { respond: { headers: { "x-one": "old" } } }, response_headers },
  ]);
  for (const path of ["/a", "/b"]) expect((await route.ask(path)).headers.get("x-one")).toBe("new");
});

test("behind a load balancer, listeners match the destination in its PROXY header", async () => {
  const routes = [{ listeners: { address: "198.51.100.7", port: 81 }, respond: { status: 418 } }];
  const route = await setUp("HTTP/1.1", routes, {}, { proxy_protocol_from: ["127.0.0.1"] });
  const client = await stack.client(route.edges[0] as TestEdge);
  client.write(
    "PROXY TCP4 192.0.2.1 198.51.100.7 5000 81\r\nGET / HTTP/1.1\r\nhost: a.test\r\n\r\n",
  );
  expect((await client.response()).status).toBe(418);
});

async function setUp(
  transport: Transport,
  routes: object[],
  ofBoth: object = {},
  proxy: Parameters<typeof startRoute>[2] = {},
) {
  const route = await startRoute(stack, transport, { overload: { loop_delay_ms: 0 }, ...proxy });
  for (const app of ["a", "b"]) await route.machine(`${app}1`, echo, { app });
  route.configure({ routes, ...ofBoth });
  route.configure({ ...CONSENT, ...ofBoth }, "b");
  return route;
}

async function seenAt(route: TestRoute, target: string, request?: TestRequest) {
  const { body } = await route.ask(target, request);
  return JSON.parse(body) as { url: string; headers: Record<string, string> };
}

function replayingTo(app: string): RequestListener {
  return (_, response) => void response.writeHead(409, { "fly-replay": `app=${app}` }).end();
}

const echo: RequestListener = ({ url, headers }, response) => {
  if (url === "/in/never") return;
  if (url === "/in/slow") {
    setTimeout(() => response.write("a"), 400);
    return void setTimeout(() => response.end("b"), 800);
  }
  response.writeHead(200, {
    "content-type": "application/json",
    ...(url !== "/user" && { "cache-control": "max-age=60" }),
    location: `http://${headers.host}/next`,
    "x-one": "old",
    "x-two": "old",
    "x-three": "1",
  });
  response.end(JSON.stringify({ url, headers }));
};
