/** Tests that no client receives a response that was meant for another user, target or app. */
import { hashSync } from "bcryptjs";
import { afterEach, describe, expect, test, vi } from "vitest";
import { VERSION_ROW } from "#model/rows/machine-version.ts";
import { hostnameRow, rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { AppPolicies } from "../../exchange/app-policy.ts";
import { FilteredResponse } from "../../exchange/views/response-view.ts";
import { TestStack } from "../../testing/test-stack.ts";
import {
  FRESH,
  type Handler,
  outcomeOf,
  PUBLIC,
  purge,
  sending,
  startCachedApp,
  until,
  usedStores,
} from "./cache-fixture.ts";
import { PurgeOutbox } from "./purge-channel.ts";

const stack = new TestStack();
afterEach(async () => {
  vi.restoreAllMocks();
  await stack.close();
});

const BASIC = { basic_auth: ["ada", "bob"].map((name) => `${name}:${hashSync("secret", 4)}`) };
const FORWARD = { forward_auth: { app: "auth", path: "/" } };
const as = (name: string) => ({ authorization: `Basic ${btoa(`${name}:secret`)}`, cookie: name });
const echoing =
  (name: string, headers: object): Handler =>
  (request, response) =>
    response.writeHead(200, { ...headers }).end(String(request.headers[name] ?? "none"));

/** Also starts an auth app, which admits any client with a cookie and has the cache turned on itself. */
async function startProtectedApp(...options: Parameters<typeof startCachedApp>) {
  const app = await startCachedApp(...options);
  await app.route.machine(
    "auth1",
    ({ headers: { cookie } }, response) => {
      const user = { "remote-user": cookie ?? "", "set-cookie": cookie === "ada" ? "ada=1" : [] };
      response.writeHead(cookie === undefined ? 401 : 200, { ...PUBLIC, ...user }).end("denied");
    },
    { app: "auth" },
  );
  app.route.configure({ cache: true, route_from: ["a"] }, "auth");
  return app;
}

describe.each(["HTTP/1.1", "two regions"] as const)("over %s", (transport) => {
  describe.each([
    ["basic auth", BASIC],
    ["forward auth", FORWARD],
  ])("with %s", (_name, settings) => {
    test("users share only public responses, and every hit is authenticated", async () => {
      const app = await startProtectedApp(stack, echoing("remote-user", FRESH), {
        transport,
        settings,
      });
      const withoutPassword = (name: string) =>
        settings === FORWARD ? { cookie: name } : as(name);
      const [ada, bob] = [withoutPassword("ada"), withoutPassword("bob")];
      expect(await app.bodies(ada, bob, ada)).toBe("ada bob ada");
      app.handler = echoing("remote-user", PUBLIC);
      await app.get(ada);
      const hit = await app.get(bob);
      expect([outcomeOf(hit), hit.headers.has("set-cookie")]).toEqual(["hit", false]);
      expect((await app.get(ada)).headers.has("set-cookie")).toBe(settings === FORWARD);
      expect((await app.get()).status).toBe(401);
    });

    test("Vary matches the identity that the edge has set, not one that the client claims", async () => {
      const handler = echoing("remote-user", { ...PUBLIC, vary: "Remote-User" });
      const app = await startProtectedApp(stack, handler, { transport, settings });
      const forged = { ...as("bob"), "remote-user": "ada" };
      expect(await app.bodies(as("ada"), forged, as("ada"), as("bob"))).toBe("ada bob ada bob");
      expect(app.received).toHaveLength(2);
    });

    test("Vary separates users by credentials that the machine does not receive", async () => {
      const vary = settings === BASIC ? "Authorization" : "Cookie";
      const app = await startProtectedApp(stack, echoing("remote-user", { ...PUBLIC, vary }), {
        transport,
        settings: { ...settings, request_headers: { cookie: null } },
      });
      expect(await app.bodies(as("ada"), as("bob"), as("ada"))).toBe("ada bob ada");
      expect(app.received).toHaveLength(2);
    });

    test("a public path is cached like that of an app without authentication", async () => {
      const options = { transport, settings: { ...settings, auth_public_paths: ["/"] } };
      const app = await startProtectedApp(stack, sending(FRESH), options);
      expect(await app.bodies({}, {})).toBe("1 1");
    });
  });

  test.each([
    ["private", { "cache-control": "private" }, 200, {}],
    ["no-store", { "cache-control": "no-store" }, 200, { "cdn-cache-control": "max-age=600" }],
    ["a cookie", { "set-cookie": "session=1" }, 200, { "set-cookie": null }],
    ["Vary: *", { vary: "*" }, 200, { vary: "accept" }],
    ["an error status", {}, 400, {}],
    ["no-cache", { "cache-control": "no-cache" }, 200, {}],
  ])(
    "a header rule cannot make a response with %s cacheable",
    async (_name, headers, status, rules) => {
      const settings = { response_headers: { ...FRESH, ...rules } };
      const app = await startCachedApp(stack, sending(headers, status), { transport, settings });
      expect(await app.bodies({}, {})).toBe("1 2");
      app.handler = sending({});
      expect(await app.bodies({}, {})).toBe("3 3");
    },
  );

  test("a sticky cookie and CORS headers are never replayed to another client", async () => {
    const settings = {
      sticky_cookie: "s",
      cors: { origins: ["https://x.test", "https://y.test"] },
    };
    const app = await startCachedApp(stack, sending(FRESH), { transport, settings });
    expect((await app.get({ origin: "https://x.test" })).headers.has("set-cookie")).toBe(true);
    for (const origin of ["https://y.test", undefined, "https://x.test"]) {
      const request = origin === undefined ? {} : { origin };
      // A gateway adds `Vary: Origin`, so the first edge has an entry for each origin.
      if (transport === "two regions") await app.get(request);
      const hit = await app.get(request);
      const seen = [hit.headers.get("access-control-allow-origin"), hit.headers.has("set-cookie")];
      expect([outcomeOf(hit), ...seen]).toEqual(["hit", origin, false]);
    }
    app.handler = sending({ ...FRESH, "set-cookie": "s=own" });
    await app.get({}, "/own");
    expect(outcomeOf(await app.get({}, "/own"))).toBe("fwd=uri-miss");
  });

  test("each version of a split has its own entry, also for a session that stays on its machine", async () => {
    const split = { to: [{ version: "v2", weight: 50 }, { weight: 50 }] };
    const app = await startCachedApp(stack, sending(FRESH), {
      transport,
      settings: { split, sticky_cookie: "s" },
      proxy: { trusted_proxies: ["127.0.0.1"] },
    });
    await app.route.machine("v2", (_request, response) => response.writeHead(200, FRESH).end("v2"));
    const key = ["v2", VERSION_ROW.service, VERSION_ROW.name];
    app.route.edges.at(-1)?.apply([rowOf("checks", key, { status: "v2" })]);
    const visitors = Array.from({ length: 20 }, (_, at) => ({ "x-forwarded-for": `10.0.0.${at}` }));
    const first = await app.bodies(...visitors);
    expect(new Set(first.split(" "))).toEqual(new Set(["v2", "1"]));
    // These hits have set no cookie, so only the address keeps each visitor on its version.
    expect(await app.bodies(...visitors)).toBe(first);
    const [onNew = {}, onOld = {}] = ["v2", "1"].map(
      (one) => visitors[first.split(" ").indexOf(one)],
    );
    const cookie = (await app.get(onNew, "/start")).headers.get("set-cookie")?.split(";")[0] ?? "";
    expect(await app.bodies({ ...onOld, cookie }, onOld, onNew)).toBe("v2 1 v2");
    // Another machine responds for a session whose own is unavailable, which must not be stored.
    expect(await app.bodies({ ...onOld, cookie: "s=1." }, { ...onOld, cookie: "s=1." })).toBe(
      "2 3",
    );
  });

  test("a response of another app belongs to that app, which decides on caching and can purge it", async () => {
    const settings = { routes: [{ match: { headers: { "x-to": "b" } }, to: { app: "b" } }] };
    const app = await startCachedApp(stack, sending(FRESH), { transport, settings });
    let count = 0;
    await app.route.machine(
      "b1",
      (_request, response) => response.writeHead(200, FRESH).end(`b${(count += 1)}`),
      { app: "b" },
    );
    const toB = { "x-to": "b" };
    app.route.configure({ route_from: ["a"] }, "b");
    expect(await app.bodies(toB, toB, {})).toBe("b1 b2 1");
    app.route.configure({ route_from: ["a"], cache: true }, "b");
    expect(await app.bodies(toB, toB, {})).toBe("b3 b3 1");
    purge("url", "a.test/", "b");
    expect(await app.bodies(toB, {})).toBe("b4 1");
    app.route.configure({ cache: true }, "b");
    expect((await app.get(toB)).headers.get("patina-error")).toBe("RULE_FORBIDDEN");
  });

  test("a replayed response is not stored, because the replaying machine decides for each client", async () => {
    const app = await startCachedApp(
      stack,
      ({ headers }, response) => {
        if (headers["fly-replay-src"] !== undefined) response.writeHead(200, PUBLIC).end("secret");
        else if (headers.cookie === undefined) response.writeHead(403).end("denied");
        else response.writeHead(409, { ...PUBLIC, "fly-replay": "state=ok" }).end();
      },
      { transport },
    );
    expect(await app.bodies({ cookie: "ada" }, {})).toBe("secret denied");
  });
});

test("a gateway stores nothing", async () => {
  const app = await startCachedApp(stack, sending(PUBLIC), { transport: "two regions" });
  await app.get();
  expect(outcomeOf(await app.route.edges[1]!.ask())).toBe("fwd=uri-miss; stored");
});

test.each([true, false])(
  "an outdated first edge does not store what a gateway with cache = %s has authenticated",
  async (cache) => {
    const app = await startProtectedApp(stack, sending(PUBLIC), { transport: "two regions" });
    app.route.edges[1]!.apply([settingsRow({ cache, ...FORWARD })]);
    expect((await app.get({ cookie: "bob" })).status).toBe(200);
    expect((await app.get()).status).toBe(401);
  },
);

describe("with a gateway whose state differs from the first edge's", () => {
  const transport = "two regions";

  test.each([
    ["other settings", settingsRow({ cache: true, response_headers: { "x-old": "1" } })],
    ["no cache, like an older version", settingsRow({})],
    [
      "another service",
      rowOf("hostnames", ["a.test"], { hostname: "a.test", app_id: "a", service: "web" }),
    ],
  ])("nothing is stored while the gateway has %s", async (_name, row) => {
    const app = await startCachedApp(stack, sending(FRESH), { transport });
    app.route.edges[1]!.apply([row]);
    expect(await app.bodies({}, {})).toBe("1 2");
    app.route.edges[1]!.apply([settingsRow({ cache: true }), hostnameRow()]);
    expect(await app.bodies({}, {})).toBe("3 3");
  });

  test.each([true, false])(
    "the hostname's previous app with cache = %s cannot forge a proof",
    async (cache) => {
      const app = await startCachedApp(stack, sending(FRESH), { transport });
      const added = vi.spyOn(FilteredResponse.prototype, "addHeader");
      expect((await app.get({}, "/own")).headers.get("x-request-id")).not.toContain("cacheable");
      const proof = added.mock.calls.find(([name]) => name === "x-request-id")![1];
      const forged = { ...FRESH, "x-request-id": proof, x_request_id: proof };
      await app.route.machine(
        "b1",
        (_request, response) => response.writeHead(200, forged).end("b"),
        { app: "b" },
      );
      app.route.configure({ cache }, "b");
      app.route.edges[1]!.apply([
        rowOf("hostnames", ["a.test"], { hostname: "a.test", app_id: "b" }),
      ]);
      expect(await app.bodies({})).toBe("b");
      app.route.edges[1]!.apply([hostnameRow()]);
      expect(await app.bodies({}, {})).toBe("2 2");
    },
  );

  test("a 304 does not renew an entry", async () => {
    const app = await startCachedApp(
      stack,
      (request, response, count) => {
        const isConditional = request.headers["if-none-match"] !== undefined;
        const headers = { ...FRESH, etag: '"v"', age: isConditional ? "0" : "600" };
        sending(headers, isConditional ? 304 : 200)(request, response, count);
      },
      { transport },
    );
    await app.get();
    app.route.edges[1]!.apply([settingsRow({ cache: true, via: false })]);
    expect(await app.bodies({})).toBe("3");
  });
});

test("a response that was not compressed because of overload is not stored", async () => {
  const app = await startCachedApp(stack, sending({ ...FRESH, "content-type": "text/plain" }), {
    settings: { compression: true },
  });
  const gzip = { "accept-encoding": "gzip" };
  const load = vi.spyOn(AppPolicies.prototype, "isOverloaded", "get").mockReturnValue(true);
  expect(await app.bodies(gzip)).toBe("1");
  load.mockRestore();
  expect((await app.get(gzip)).headers.get("content-encoding")).toBe("gzip");
});

test("a request with Authorization neither stores nor uses a response that is not public", async () => {
  const app = await startCachedApp(stack, sending(FRESH));
  expect(await app.bodies(as("ada"), {}, as("ada"), {})).toBe("1 2 3 2");
  app.handler = sending({ "cache-control": "s-maxage=600" });
  expect(await app.bodies(as("ada"), as("bob"))).toBe("4 4");
});

test("a background refresh keeps the request's identity and path, and is not authenticated again", async () => {
  const stale = { "cache-control": "s-maxage=600, stale-while-revalidate=600", age: "600" };
  const routes = [{ match: { path_prefix: "/old" }, replace_prefix: "/new" }];
  const app = await startProtectedApp(stack, sending(stale), { settings: { ...BASIC, routes } });
  await app.get(as("ada"), "/old/x");
  app.handler = sending(FRESH);
  await app.get(as("bob"), "/old/x");
  await until(() => app.received.length === 2);
  const { url, headers } = app.received[1]!;
  expect([url, headers["remote-user"], headers.authorization]).toEqual([
    "/new/x",
    "bob",
    undefined,
  ]);
  expect((await app.get(as("ada"), "/old/x")).body).not.toBe("2");
});

describe.each([
  ["a client", []],
  ["a trusted proxy", ["127.0.0.1"]],
])("%s cannot poison an entry", (_name, trusted_proxies) => {
  /** Describes everything that the machine received, except for what differs between all requests. */
  const reflecting: Handler = ({ headers }, response) => {
    const { "x-request-id": _id, "x-forwarded-for": _client, ...others } = headers;
    response.writeHead(200, { ...FRESH, vary: "accept-language" }).end(JSON.stringify(others));
  };

  test("with a header that the machine sees differently", async () => {
    const app = await startCachedApp(stack, reflecting, { proxy: { trusted_proxies } });
    const honest = { "accept-language": "de" };
    const { body: expected } = await app.get(honest);
    const attempts: Record<string, string>[] = [
      { host: "a.test:1" },
      { host: "A.test" },
      { host: "a.test." },
      { "x-forwarded-host": "evil.test" },
      { "x-forwarded-proto": "https" },
      { "x-forwarded-port": "1" },
      { "x-forwarded-prefix": "/evil" },
      { "x-forwarded-ssl": "on" },
      { "fly-forwarded-port": "1" },
      { forwarded: "for=192.0.2.1;host=evil.test" },
      { "client-cert": ":ZXZpbA==:" },
      { "x-original-url": "/evil" },
      { x_original_url: "/evil" },
      { "x-http-method-override": "DELETE" },
      { "patina-prefer-region": "ams" },
      { connection: "accept-language" },
      { connection: "upgrade", upgrade: "evil" },
    ];
    const requests = [...attempts.map((one) => ({ ...honest, ...one })), { accept_language: "de" }];
    for (const [index, headers] of requests.entries()) {
      await app.get(headers, `/${index}`);
      expect([headers, (await app.get(honest, `/${index}`)).body]).toEqual([headers, expected]);
    }
  });

  test("with the body of a GET, or with an absolute target", async () => {
    const app = await startCachedApp(stack, sending(FRESH), { proxy: { trusted_proxies } });
    const client = await stack.client(app.route.edges[0]!);
    for (const request of [
      "GET / HTTP/1.1\r\nhost: a.test\r\ncontent-length: 1\r\n\r\nx",
      "GET / HTTP/1.1\r\nhost: a.test\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n",
      "GET http://a.test:1/ HTTP/1.1\r\nhost: a.test\r\n\r\n",
    ]) {
      client.write(request);
      await client.response();
    }
    expect(await app.bodies({}, {})).toBe("4 4");
  });
});

test.each([
  ["x-user", "X_USER"],
  ["_user", "-User"],
])("Vary: %s also separates requests by %s", async (vary, written) => {
  const app = await startCachedApp(stack, sending({ ...FRESH, vary }));
  expect(await app.bodies({ [written]: "ada" }, {}, { [written]: "ada" })).toBe("1 2 1");
});

test("the clients of a trusted proxy share entries", async () => {
  const app = await startCachedApp(stack, sending(FRESH), {
    proxy: { trusted_proxies: ["127.0.0.1"] },
  });
  const from = (address: string) => ({
    "x-forwarded-for": address,
    forwarded: `for=${address};proto=https`,
  });
  expect(await app.bodies(from("192.0.2.1"), from("192.0.2.2"))).toBe("1 1");
});

test("compressed entries follow the client's Accept-Encoding, even if a rule removes it", async () => {
  const settings = { compression: true, request_headers: { "accept-encoding": null } };
  const app = await startCachedApp(stack, sending({ ...FRESH, "content-type": "text/plain" }), {
    settings,
  });
  expect((await app.get({ "accept-encoding": "gzip" })).headers.has("content-encoding")).toBe(true);
  expect(await app.bodies({})).toBe("2");
});

test("an empty Range does not store an uncompressed response for other clients", async () => {
  const app = await startCachedApp(stack, sending({ ...FRESH, "content-type": "text/plain" }), {
    settings: { compression: true },
  });
  const gzip = { "accept-encoding": "gzip" };
  await app.get({ ...gzip, range: "" });
  expect((await app.get(gzip)).headers.get("content-encoding")).toBe("gzip");
});

describe("when the routing table changes", () => {
  test("an app that turns the cache off and on again starts empty", async () => {
    const app = await startCachedApp(stack, sending(FRESH));
    await app.get();
    for (const cache of [false, true]) app.route.configure({ cache });
    expect(await app.bodies({}, {})).toBe("2 2");
  });

  test.each([
    ["a.test", "3 b2"],
    ["*.test", "3 b2"],
    ["*", "3 b2"],
    ["*.a.test", "1 b1"],
  ])(
    "dropping %s affects only its responses, also in another app and in flight",
    async (pattern, after) => {
      const settings = { routes: [{ match: { headers: { "x-to": "b" } }, to: { app: "b" } }] };
      const app = await startCachedApp(stack, sending(FRESH), { settings });
      let count = 0;
      await app.route.machine(
        "b1",
        (_request, response) => response.writeHead(200, FRESH).end(`b${(count += 1)}`),
        { app: "b" },
      );
      app.route.configure({ route_from: ["a"], cache: true }, "b");
      expect(await app.bodies({}, { "x-to": "b" })).toBe("1 b1");
      const held = app.hold();
      const early = app.get({}, "/late");
      await until(() => held.length === 1);
      new PurgeOutbox(usedStores()[0]?.shared.table.memory).dropHostname(pattern);
      app.handler = sending(FRESH);
      held[0]?.();
      await early;
      expect(await app.bodies({}, { "x-to": "b" })).toBe(after);
      expect(outcomeOf(await app.get({}, "/late")) === "hit").toBe(after === "1 b1");
    },
  );

  test("a hostname that moves to another app serves none of the old app's responses", async () => {
    const app = await startCachedApp(stack, sending(FRESH));
    await app.route.machine("b1", (_request, response) => response.writeHead(200, FRESH).end("b"), {
      app: "b",
    });
    app.route.configure({ cache: true }, "b");
    await app.get();
    const held = app.hold();
    const early = app.get({}, "/late");
    await until(() => held.length === 1);
    app.route.edges[0]?.apply([
      rowOf("hostnames", ["a.test"], { hostname: "a.test", app_id: "b" }),
    ]);
    held[0]?.();
    await early;
    expect([(await app.get()).body, (await app.get({}, "/late")).body]).toEqual(["b", "b"]);
  });

  test.each([
    [
      "hostname",
      rowOf("hostnames", ["a.test"], { hostname: "a.test", app_id: "a", service: "other" }),
    ],
    [
      "default",
      rowOf("apps", ["a"], { id: "a", default_service: "other", settings: '{"cache":true}' }),
    ],
  ])("a new service in the %s makes the entries of the old one unreachable", async (_name, row) => {
    const app = await startCachedApp(stack, sending(FRESH));
    await app.get();
    app.route.edges[0]?.apply([row]);
    expect(outcomeOf(await app.get())).not.toBe("hit");
  });

  test("an app that is deleted and recreated with the same settings starts empty", async () => {
    const app = await startCachedApp(stack, sending(FRESH));
    const edge = app.route.edges[0]!;
    await app.get();
    edge.apply([rowOf("apps", ["a"], null), rowOf("hostnames", ["a.test"], null)]);
    edge.apply([settingsRow({ cache: true }), hostnameRow()]);
    expect(await app.bodies({}, {})).toBe("2 2");
  });

  test("new settings purge the app, including a response that is being fetched", async () => {
    const app = await startCachedApp(stack, sending(FRESH));
    await app.get();
    const held = app.hold();
    const early = app.get({}, "/late");
    await until(() => held.length === 1);
    app.route.configure({ cache: true, response_headers: { "x-new": "1" } });
    app.handler = sending(FRESH);
    held[0]?.();
    await early;
    for (const target of ["/late", "/"])
      expect((await app.get({}, target)).headers.get("x-new")).toBe("1");
  });
});
