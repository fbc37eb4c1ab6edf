/** Tests the host and prefix that a machine receives, and the `Location` that it returns. */
import type { RequestListener } from "node:http";
import { createServer } from "node:http2";
import type { AddressInfo } from "node:net";
import { once } from "node:events";
import { afterEach, describe, expect, test } from "vitest";
import { rowOf } from "#routing/rows-fixture.ts";
import { TestStack } from "../../testing/test-stack.ts";
import {
  startRoute,
  type TestRoute,
  type Transport,
  TRANSPORTS,
} from "../../testing/test-transports.ts";
import { APP_SETTINGS } from "../settings.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const HOST = "inner.test:81";
const routes = [
  { match: { path_prefix: "/tool" }, strip_prefix: true },
  { match: { path_prefix: "/v1" }, replace_prefix: "/in" },
  { match: { path_prefix: "/b" }, strip_prefix: true, to: { app: "b" } },
];

describe.each(TRANSPORTS)("over %s", (transport) => {
  test("a machine receives the stripped prefix, and never a client's", async () => {
    const route = await setUp(transport, { routes });
    const headers = { "x-forwarded-prefix": "/forged" };
    const prefixes: unknown[] = [];
    for (const target of ["/tool/x", "//%74ool", "/b/x", "/v1/x", "/x"])
      prefixes.push(JSON.parse((await route.ask(target, { headers })).body).prefix);
    expect(prefixes).toEqual(["/tool", "/tool", "/b", undefined, undefined]);
  });

  test("upstream_host replaces Host on new and pooled connections, for its own app only", async () => {
    const route = await setUp(transport, { routes, upstream_host: HOST });
    for (const body of ["first", "\r\nhost: body", "x".repeat(50_000)]) {
      const seen: unknown = JSON.parse((await route.ask("/", { body })).body);
      expect(seen).toEqual({ hosts: [HOST], forwardedHost: "a.test", body });
    }
    expect(JSON.parse((await route.ask("/b")).body)).toMatchObject({ hosts: ["a.test"] });
  });

  test("rewrite_location maps a machine's own URLs to the client's, and no others", async () => {
    const route = await setUp(transport, { routes, upstream_host: HOST, rewrite_location: true });
    const cases = [
      ["/tool/", "/login?next=/a#b", "/tool/login?next=/a#b"],
      ["/tool/", "https://A.test:8443/login", "https://A.test:8443/tool/login"],
      ["/tool/", `http://${HOST}?a`, "/tool/?a"],
      ["/x", `http://${HOST}/login`, "/login"],
      ["/v1/x", "/in/y", "/v1/y"],
      ["/b/x", "/y", "/b/y"],
      ...["login", "?a", "//other.test/x", "https://a.test@other.test/"].map((url) => [
        "/tool/",
        url,
        url,
      ]),
      ...["/inner", `http://${HOST}//other.test`].map((url) => ["/v1/x", url, url]),
    ];
    for (const [target = "", sent = "", expected] of cases)
      expect([sent, await locationOf(route, target, sent)]).toEqual([sent, expected]);
  });
});

test.each([
  [
    "in.test",
    ["http://in.test:80", "HTTPS://In.Test.:443", "http://in.test:", "//in.test:443"],
    ["http://in.test:443", "http://in.test:8080"],
  ],
  ["in.test:80", ["http://in.test", "//in.test", "https://in.test:080"], ["https://in.test"]],
  ["[::1]:443", ["https://[::1]"], ["http://[::1]", "https://a@[::1]"]],
])(
  "rewrite_location for %s treats a default port like an absent one",
  async (host, same, other) => {
    const route = await setUp("HTTP/1.1", { upstream_host: host, rewrite_location: true });
    for (const origin of [...same, ...other]) {
      const expected = same.includes(origin) ? "/login" : `${origin}/login`;
      expect([origin, await locationOf(route, "/", `${origin}/login`)]).toEqual([origin, expected]);
    }
  },
);

test("the redirect of an origin in a site's paths to its own name leads back to the site", async () => {
  const service = "site-path:blog";
  const rule = { match: { path_prefix: "/blog" }, to: { service }, upstream_host: HOST };
  const route = await setUp("HTTP/1.1", { routes: [rule] });
  const port = await stack.http((_, response) => {
    response.writeHead(301, { location: `https://${HOST}/blog/` }).end();
  });
  const row = { machine_id: "a1", name: service, address: `127.0.0.1:${port}`, protocol: "http" };
  route.edges[0]?.apply([rowOf("services", ["a1", service], row)]);
  expect((await route.ask("/blog")).headers.get("location")).toBe("/blog/");
});

test("without rewrite_location, Location is unchanged", async () => {
  const route = await setUp("HTTP/1.1", { routes, upstream_host: HOST });
  expect(await locationOf(route, "/tool/", "/login")).toBe("/login");
});

test("the stripped prefix is appended to a trusted proxy's", async () => {
  const route = await setUp("HTTP/1.1", { routes }, { trusted_proxies: ["127.0.0.1"] });
  const { body } = await route.ask("/tool/x", { headers: { "x-forwarded-prefix": "/outer/" } });
  expect(JSON.parse(body)).toMatchObject({ prefix: "/outer/tool" });
});

test("a client's X_Forwarded_Prefix does not become the prefix behind a trusted proxy", async () => {
  const route = await setUp("HTTP/1.1", { routes }, { trusted_proxies: ["127.0.0.1"] });
  const { body } = await route.ask("/tool/x", { headers: { X_Forwarded_Prefix: "//other.test" } });
  expect(JSON.parse(body)).toMatchObject({ prefix: "/tool" });
});

test("a replay that restores the client's path removes the prefix", async () => {
  const route = await setUp("HTTP/1.1", { routes });
  const back = { "fly-replay": "app=a" };
  await route.machine("b1", (_, response) => void response.writeHead(409, back).end(), {
    app: "b",
  });
  expect(JSON.parse((await route.ask("/b/x")).body)).toEqual({
    hosts: ["a.test"],
    forwardedHost: "a.test",
    body: "",
  });
});

test("a machine that speaks HTTP/2 receives upstream_host as its authority", async () => {
  const route = await setUp("HTTP/1.1", { upstream_host: HOST });
  const server = createServer((request, response) => void response.end(request.authority));
  server.on("session", (session) => stack.defer(() => session.destroy()));
  stack.defer(() => void server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  route.edges[0]?.apply([rowOf("services", ["a1", "web"], { address, protocol: "h2c" })]);
  expect((await route.ask("/", { body: "x" })).body).toBe(HOST);
});

test.each(["a b", "a.test/x", "a.test\r\nx: y", "user@a.test"])(
  "upstream_host cannot be %j",
  (host) => {
    expect(APP_SETTINGS.read({ upstream_host: host }).problems).toHaveLength(1);
  },
);

async function setUp(transport: Transport, settings: object, proxy = {}): Promise<TestRoute> {
  const route = await startRoute(stack, transport, proxy);
  await route.machine("a1", echo);
  await route.machine("b1", echo, { app: "b" });
  route.configure(settings);
  route.configure({ route_from: ["a"], rewrite_location: true }, "b");
  return route;
}

async function locationOf(route: TestRoute, target: string, sent: string) {
  return (await route.ask(target, { headers: { "x-location": sent } })).headers.get("location");
}

const echo: RequestListener = (request, response) => {
  const {
    "x-forwarded-prefix": prefix,
    "x-forwarded-host": forwardedHost,
    "x-location": location,
  } = request.headers;
  if (location !== undefined) response.setHeader("Location", location);
  const hosts = request.headersDistinct["host"];
  void request
    .toArray()
    .then((pieces) =>
      response.end(JSON.stringify({ hosts, forwardedHost, prefix, body: pieces.join("") })),
    );
};
