/** Tests forward auth through a real data plane. The app `a` is protected by the app `auth`. */
import { once } from "node:events";
import type { IncomingHttpHeaders, IncomingMessage, RequestListener } from "node:http";
import { afterEach, expect, test } from "vitest";
import { ROOM, tableRowsOf } from "#routing/regions/global-rows.ts";
import { rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { answererOf, TestEdge } from "../../testing/test-edge.ts";
import { ask, http2Client } from "../../testing/test-http2.ts";
import { startRegions } from "../../testing/test-regions.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { APP_SETTINGS } from "../settings.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const AUTH = { app: "auth", path: "/verify" };
const SIGNED_IN = { cookie: "session=ada" };
const CONSENT = settingsRow({ route_from: ["a"] }, "auth");

test("the auth app receives the request's description, and the upstream its body and identity", async () => {
  const { edge, checks } = await setUp();
  const headers = { ...SIGNED_IN, "x-api-key": "k", "if-none-match": '"1"' };
  const response = await edge.ask("/x/../%61dmin?q=%2F", {
    host: "A.test.:81",
    headers,
    body: "hi",
  });
  expect(seenBy(response)).toMatchObject({ url: "/admin?q=%2F", body: "hi", "remote-user": "ada" });
  expect(checks.map(({ method, url }) => `${method} ${url}`)).toEqual(["GET /verify"]);
  expect(checks[0]?.headers).toMatchObject({
    cookie: "session=ada",
    "x-api-key": "k",
    "x-forwarded-method": "POST",
    "x-forwarded-proto": "http",
    "x-forwarded-host": "a.test:81",
    "x-forwarded-uri": "/admin?q=%2F",
    "x-forwarded-for": "127.0.0.1",
    "x-request-id": response.headers.get("x-request-id"),
  });
  expect(checks[0]?.headers).not.toHaveProperty("content-length");
  expect(checks[0]?.headers).not.toHaveProperty("if-none-match");
});

test("a request whose hostname moves during its check is checked by the new app's auth app", async () => {
  const { edge } = await setUp({
    auth(request, response) {
      edge.apply([rowOf("hostnames", ["a.test"], { hostname: "a.test", app_id: "b" })]);
      signIn(request, response);
    },
  });
  const checks: IncomingMessage[] = [];
  await edge.machine("m2", echo, { app: "b" });
  await edge.machine("auth2", recording(checks, signIn), { app: "other" });
  edge.apply([
    settingsRow({ forward_auth: { ...AUTH, app: "other" } }, "b"),
    settingsRow({ auth_from: ["b"] }, "other"),
  ]);
  const response = await edge.ask("/", { headers: SIGNED_IN });
  expect([response.status, response.headers.get("x-machine"), checks.length]).toEqual([
    200,
    "m2",
    1,
  ]);
});

test("a denial reaches the client with its status, cookies and body over HTTP/1.1 and HTTP/2", async () => {
  const { edge } = await setUp();
  const plain = await edge.ask();
  expect(plain).toMatchObject({ status: 302, body: "sign in" });
  expect(plain.headers.get("location")).toBe("https://login.test/");
  const client = await http2Client(stack, edge);
  const { headers, body } = await ask(client, { ":authority": "a.test" });
  expect(headers).toMatchObject({ ":status": 302, "set-cookie": ["csrf=1", "next=2"] });
  expect(String(body)).toBe("sign in");
  const allowed = await ask(
    client,
    { ":authority": "a.test", ":method": "PUT", ...SIGNED_IN },
    "hi",
  );
  expect(seenBy(allowed)).toMatchObject({ body: "hi", "remote-user": "ada" });
});

test.each(["/", "/public"])(
  "identity headers that a client sends to %s are removed",
  async (path) => {
    const forward_auth = { ...AUTH, identity_headers: ["X-Role", "X-Forwarded-User"] };
    const settings = { forward_auth, auth_public_paths: ["/public"] };
    const { edge, checks } = await setUp({ settings, proxy: { trusted_proxies: ["127.0.0.1"] } });
    const names = [
      "Remote-User",
      "remote_user",
      "X.Role",
      "X-Forwarded-User",
      "X_Auth_Request_Email",
    ];
    const forged = Object.fromEntries(names.map((name) => [name, "forged"]));
    const response = await edge.ask(path, { headers: { ...SIGNED_IN, ...forged } });
    expect(answererOf(response)).toBe("m");
    expect(response.body + JSON.stringify(checks[0]?.headers)).not.toContain("forged");
    expect(seenBy(response)).not.toHaveProperty("remote-user");
  },
);

test("even a trusted proxy cannot describe another request or skip the check", async () => {
  const { edge, checks } = await setUp({ proxy: { trusted_proxies: ["127.0.0.1"] } });
  const headers = {
    "x-forwarded-for": "192.0.2.1",
    "x-forwarded-proto": "https",
    "x-forwarded-uri": "/forged",
    "x-forwarded-host": "forged.test",
    "x-original-url": "https://forged.test/",
    "x-forwarded-authenticated": "forward;a",
    "x-forwarded-subrequest": "app=forged",
  };
  expect((await edge.ask("/", { headers })).status).toBe(302);
  expect(JSON.stringify(checks[0]?.headers)).not.toContain("forged");
  expect(checks[0]?.headers).toMatchObject({
    "x-forwarded-for": "192.0.2.1",
    "x-forwarded-proto": "https",
  });
});

test.each<[string, RequestListener]>([
  ["responds with 500", (_request, response) => response.writeHead(500).end()],
  ["closes the connection", (request) => request.socket.destroy()],
  ["sends invalid HTTP", (request) => request.socket.end("200 OK\r\n\r\n")],
  [
    "truncates a 200 response",
    (request) => request.socket.end("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nok"),
  ],
  ["sends an endless body", (_request, response) => response.write(Buffer.alloc(300_000))],
])("a request fails if the auth app %s", async (_what, auth) => {
  const { edge } = await setUp({ auth });
  expect(answererOf(await edge.ask())).toBe("AUTH_UNAVAILABLE");
});

test("a request fails if the auth app has no machine, or has not agreed to be asked", async () => {
  const { edge, checks } = await setUp();
  edge.apply([settingsRow({ route_from: ["b"] }, "auth")]);
  expect(answererOf(await edge.ask("/", { headers: SIGNED_IN }))).toBe("AUTH_FORBIDDEN");
  edge.apply([CONSENT, rowOf("machines", ["auth1"], null)]);
  expect(answererOf(await edge.ask("/", { headers: SIGNED_IN }))).toBe("AUTH_UNAVAILABLE");
  expect(checks).toEqual([]);
});

test("a check is aborted when it times out, and when the client disconnects", async () => {
  const closes: Promise<unknown>[] = [];
  const { edge } = await setUp({
    auth: (_request, response) => void closes.push(once(response, "close")),
  });
  const client = await stack.client(edge);
  client.write("GET / HTTP/1.1\r\nHost: a.test\r\n\r\n");
  await expect.poll(() => closes.length, { timeout: 10_000 }).toBe(1);
  client.socket.resetAndDestroy();
  await closes[0];
  edge.apply([settingsRow({ forward_auth: { ...AUTH, timeout_ms: 100 } })]);
  expect(answererOf(await edge.ask())).toBe("AUTH_TIMEOUT");
  await Promise.all(closes);
});

test("a path that servers resolve in different ways is rejected", async () => {
  const { edge } = await setUp();
  expect(answererOf(await edge.ask("/a/..%2Fb", { headers: SIGNED_IN }))).toBe(
    "AUTH_PATH_AMBIGUOUS",
  );
});

test("the identity and a refreshed cookie survive a rule that leads to another app", async () => {
  const routes = [{ to: { app: "b" } }, { match: { path: "/fixed" }, respond: { body: "x" } }];
  const { edge, checks } = await setUp({ settings: { forward_auth: AUTH, routes } });
  await edge.machine("b1", echo, { app: "b" });
  edge.apply([settingsRow({ route_from: ["a"] }, "b")]);
  const routed = await edge.ask("/", { headers: SIGNED_IN });
  expect([answererOf(routed), seenBy(routed)["remote-user"]]).toEqual(["b1", "ada"]);
  expect(checks).toHaveLength(1);
  for (const { headers } of [routed, await edge.ask("/fixed", { headers: SIGNED_IN })])
    expect(headers.get("set-cookie")).toBe("session=fresh");
});

test("each app of a replay is checked once, and receives the identity from its own check", async () => {
  const { edge, checks } = await setUp({
    auth: (request, response) => response.writeHead(200, { "remote-user": request.url }).end(),
    app(request, response) {
      if (request.headers["fly-replay-src"] !== undefined) return echo(request, response);
      response.writeHead(409, { "fly-replay": "app=b" }).end();
    },
  });
  const back: RequestListener = (_request, response) =>
    response.writeHead(409, { "fly-replay": "app=a" }).end();
  await edge.machine("b1", back, { app: "b" });
  edge.apply([
    settingsRow({ replay_from: ["a"], forward_auth: { ...AUTH, path: "/b" } }, "b"),
    settingsRow({ route_from: ["*"] }, "auth"),
  ]);
  expect(seenBy(await edge.ask())["remote-user"]).toBe("/verify");
  expect(checks.map(({ url }) => url)).toEqual(["/verify", "/b"]);
});

test("a platform-wide default also protects the auth app, whose redirects skip the check", async () => {
  const app_defaults = { forward_auth: AUTH, route_from: ["*"] };
  const { edge, checks } = await setUp({ settings: {}, proxy: { app_defaults } });
  const routes = [{ redirect: { host: "login.test" } }];
  edge.apply([settingsRow({ redirect_https: true, routes }, "auth")]);
  expect(answererOf(await edge.ask("/", { headers: SIGNED_IN }))).toBe("m");
  expect(checks).toHaveLength(1);
});

test("two apps that name each other as their auth app deny requests", async () => {
  const { edge, checks } = await setUp({ settings: { forward_auth: AUTH, route_from: ["auth"] } });
  edge.apply([settingsRow({ route_from: ["a"], forward_auth: { app: "a", path: "/" } }, "auth")]);
  expect(answererOf(await edge.ask("/", { headers: SIGNED_IN }))).toBe("AUTH_UNAVAILABLE");
  expect(checks).toEqual([]);
});

test("a request that is paused before its app becomes protected is checked afterwards", async () => {
  const { edge } = await setUp({ settings: { pause: true } });
  const client = await stack.client(edge);
  client.write("GET / HTTP/1.1\r\nHost: a.test\r\n\r\n");
  // The edge has read the first request by the time it responds to a later one.
  await edge.ask("/", { host: "auth.test" });
  edge.apply([settingsRow({ forward_auth: AUTH })]);
  expect((await client.response()).status).toBe(302);
});

test.each([
  ["both edges have", true],
  ["only the far edge has", false],
])("across regions, a request is checked once if %s the setting", async (_which, isKnownNear) => {
  const { near, far } = await startRegions(stack);
  const checks: IncomingMessage[] = [];
  await far.machine("m", echo);
  await far.machine("auth1", recording(checks, signIn), { app: "auth" });
  const rows = [settingsRow({ forward_auth: AUTH }), CONSENT];
  far.apply(rows);
  const where = { app_id: "auth", region: "ams", room: ROOM.some };
  near.apply(tableRowsOf(rowOf("patina_region_apps", ["auth", "ams"], where), "syd"));
  if (isKnownNear) near.apply(rows);
  const forged = { "remote-email": "forged", "x-forwarded-authenticated": "forward;a" };
  const response = await near.ask("/page", { headers: { ...SIGNED_IN, ...forged } });
  expect(seenBy(response)["remote-user"]).toBe("ada");
  expect(response.body).not.toContain("forged");
  expect(response.headers.get("set-cookie")).toBe("session=fresh");
  expect(checks.map(({ headers }) => headers["x-forwarded-uri"])).toEqual(["/page"]);
  expect(await near.ask("/", { headers: forged })).toMatchObject({ status: 302, body: "sign in" });
});

test.each([
  [{ app: "auth" }, ["path"]],
  [{ ...AUTH, path: "/a b" }, ["path"]],
  [{ ...AUTH, identity_headers: ["X-User", "Content-Length"] }, ["identity_headers", 1]],
  [{ ...AUTH, timeout_ms: "2m" }, []],
])("the setting %j is rejected at %j, and denies requests if it is stored", async (value, path) => {
  const settings = { forward_auth: value };
  expect(APP_SETTINGS.read(settings).problems).toMatchObject([{ path }]);
  const { edge } = await setUp({ settings });
  expect(answererOf(await edge.ask("/", { headers: SIGNED_IN }))).toBe("ACCESS_RULE_INVALID");
});

interface Setup {
  readonly settings?: object;
  readonly proxy?: Parameters<typeof TestEdge.start>[1];
  readonly auth?: RequestListener;
  readonly app?: RequestListener;
}

async function setUp(setup: Setup = {}) {
  const { settings = { forward_auth: AUTH }, proxy, auth = signIn, app = echo } = setup;
  const edge = await TestEdge.start(stack, proxy);
  const checks: IncomingMessage[] = [];
  await edge.machine("m", app);
  await edge.machine("auth1", recording(checks, auth), { app: "auth" });
  edge.apply([settingsRow(settings), CONSENT]);
  return { edge, checks };
}

function recording(checks: IncomingMessage[], listener: RequestListener): RequestListener {
  return (request, response) => {
    checks.push(request);
    listener(request, response);
  };
}

const signIn: RequestListener = (request, response) => {
  if (request.headers.cookie === SIGNED_IN.cookie) {
    response.writeHead(202, { "Remote-User": "ada", "Set-Cookie": "session=fresh" }).end();
    return;
  }
  response.writeEarlyHints({ link: "</style.css>; rel=preload" });
  response.writeHead(302, { location: "https://login.test/", "set-cookie": ["csrf=1", "next=2"] });
  response.write("sign ");
  response.end("in");
};

const echo: RequestListener = (request, response) => {
  void request.toArray().then((pieces) => {
    return response.end(
      JSON.stringify({ ...request.headers, url: request.url, body: pieces.join("") }),
    );
  });
};

function seenBy({ body }: { readonly body: string | Buffer }): IncomingHttpHeaders {
  return JSON.parse(String(body)) as IncomingHttpHeaders;
}
