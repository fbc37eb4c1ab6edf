/** Tests that the strictest party on a response's path decides what the edge's cache and a CDN may share. */
import { afterEach, describe, expect, test, vi } from "vitest";
import { settingsRow } from "#routing/rows-fixture.ts";
import type { TestResponse } from "../../testing/test-client.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { type Handler, outcomeOf, PUBLIC, sending, startCachedApp } from "./cache-fixture.ts";

const stack = new TestStack();
afterEach(async () => {
  vi.restoreAllMocks();
  await stack.close();
});

const PRIVATE = { "cache-control": "private" };
const FOR_CDN = { "cdn-cache-control": "max-age=600" };
const RESTRICTIONS = [
  PRIVATE,
  { "cache-control": "no-store" },
  { "cache-control": "no-cache" },
  { "cdn-cache-control": "no-store" },
];
const LIFETIMES = [PUBLIC, FOR_CDN, { "surrogate-control": "max-age=600" }];

describe.each(["HTTP/1.1", "two regions"] as const)("over %s", (transport) => {
  test.each([
    ["rule", ["first app", "rule", "app", "machine"]],
    ["split", ["first app", "app", "machine"]],
    ["replay", ["first app", "rule", "first machine", "app", "machine"]],
  ])(
    "after a %s, no party's lifetime lifts the restriction of another",
    async (way, parties) => {
      const app = await startCachedApp(stack, sending({}), { transport });
      let by: Record<string, object> = {};
      await app.route.machine(
        "b1",
        (_, response) => response.writeHead(200, { ...PUBLIC, ...by["machine"] }).end("b"),
        { app: "b" },
      );
      const observe = async (headers: typeof by) => {
        by = headers;
        const to = { app: "b" };
        app.handler = sending({ ...by["first machine"], "fly-replay": "app=b" }, 409);
        app.route.configure({
          cache: true,
          response_headers: by["first app"],
          routes: [{ response_headers: by["rule"], ...(way === "rule" && { to }) }],
          ...(way === "split" && { split: { to } }),
        });
        app.route.configure(
          { cache: true, route_from: ["a"], replay_from: ["a"], response_headers: by["app"] },
          "b",
        );
        const target = `/${encodeURIComponent(JSON.stringify(by))}`;
        const [first, second] = [await app.get({}, target), await app.get({}, target)];
        return [first.body, mayCdnReuse(first) || mayCdnReuse(second), outcomeOf(second) === "hit"];
      };
      for (const loose of parties) {
        expect
          .soft(await observe({ [loose]: PUBLIC }), loose)
          .toEqual(["b", true, way !== "replay"]);
        // A rule replaces the `Cache-Control` of its own app.
        const others = parties.filter(
          (one) => one !== loose && `${loose}, ${one}` !== "rule, first app",
        );
        const cases = others.flatMap((strict) =>
          RESTRICTIONS.flatMap((one) =>
            LIFETIMES.map((other) => ({ [strict]: one, [loose]: other })),
          ),
        );
        for (const one of cases)
          expect.soft(await observe(one), JSON.stringify(one)).toEqual(["b", false, false]);
      }
    },
    120_000,
  );

  test("only a rule that names the path loosens a machine's restriction", async () => {
    const app = await startCachedApp(stack, sending(PRIVATE), { transport });
    for (const [match, isLoosened] of [
      [{ path: "/a/b.png" }, true],
      [{ path_prefix: "/a" }, true],
      [{ path_regex: "png$" }, true],
      [{ path_prefix: "/" }, false],
      [{ path_regex: "^/.*" }, false],
      [[{ path: "/other" }, { method: "GET" }], false],
    ] as const) {
      for (const response_headers of LIFETIMES) {
        app.route.configure({ routes: [{ match, response_headers }] });
        expect([match, mayCdnReuse(await app.get({}, "/a/b.png"))]).toEqual([match, isLoosened]);
      }
    }
  });

  test("a rule that names the path does not loosen the settings of another app", async () => {
    const routes = [
      { match: { path: "/" }, to: { app: "b" }, response_headers: { ...PUBLIC, ...FOR_CDN } },
    ];
    const app = await startCachedApp(stack, sending({}), { transport, settings: { routes } });
    await app.route.machine("b1", (_, response) => response.end("b"), { app: "b" });
    app.route.configure({ route_from: ["a"], response_headers: PRIVATE }, "b");
    const response = await app.get();
    expect([response.body, mayCdnReuse(response)]).toEqual(["b", false]);
  });

  test("a rule's no-cache or cookie cancels the platform's CDN-Cache-Control", async () => {
    const proxy = { app_defaults: { response_headers: FOR_CDN } };
    const app = await startCachedApp(stack, sending({}), { transport, proxy });
    for (const response_headers of [{ "cache-control": "no-cache" }, { "set-cookie": "a=1" }]) {
      app.route.configure({ routes: [{ response_headers }] });
      expect(mayCdnReuse(await app.get())).toBe(false);
    }
  });

  test("an app's Vary adds to that of its machine", async () => {
    const settings = { response_headers: { vary: "accept" } };
    const app = await startCachedApp(stack, sending({ ...PUBLIC, vary: "cookie" }), {
      transport,
      settings,
    });
    expect(await app.bodies({ cookie: "ada" }, { cookie: "bob" })).toBe("1 2");
    expect((await app.get()).headers.get("vary")).toBe("accept, cookie");
  });

  test("a private page with CDN-Cache-Control: max-age=0 is not shared after a 304", async () => {
    const handler = validating({ ...PRIVATE, "cdn-cache-control": "max-age=0" });
    const app = await startCachedApp(stack, handler, { transport });
    expect(await app.bodies({}, {})).toBe("1 2");
  });

  test("an app's lifetime does not reach a no-cache page through a 304 without caching headers", async () => {
    const handler = validating({ "cache-control": "no-cache" });
    const app = await startCachedApp(stack, handler, {
      transport,
      settings: { response_headers: PUBLIC },
    });
    await app.get();
    app.handler = validating({});
    expect(mayCdnReuse(await app.get({ "if-none-match": '"1"' }))).toBe(false);
    expect(outcomeOf(await app.get())).not.toBe("hit");
  });

  test.each([
    ["304", validating(PRIVATE), {}],
    ["304 for a request with credentials", validating(PRIVATE), { authorization: "Bearer a" }],
    ["200", sending(PRIVATE), {}],
  ])("a private %s removes every fresh variant of a page", async (_name, handler, headers) => {
    const shared = { "cdn-cache-control": "public, max-age=600", vary: "accept" };
    const app = await startCachedApp(stack, validating(shared), { transport });
    expect(await app.bodies({}, { accept: "a" }, {})).toBe("1 2 1");
    app.handler = handler;
    expect(mayCdnReuse(await app.get({ ...headers, "cache-control": "no-cache" }))).toBe(false);
    app.handler = sending({}, 403);
    expect([(await app.get()).status, (await app.get({ accept: "a" })).status]).toEqual([403, 403]);
  });
});

test("a restriction that only the first region has applies to a machine in another region", async () => {
  const proxy = { app_defaults: { response_headers: PRIVATE } };
  const app = await startCachedApp(stack, sending(FOR_CDN), { transport: "two regions", proxy });
  app.route.edges[1]!.apply([settingsRow({ response_headers: PUBLIC })]);
  expect(mayCdnReuse(await app.get())).toBe(false);
});

test.each(["surrogate-control", "cloudflare-cdn-cache-control"])(
  "a response with a cookie has only the machine's own %s",
  async (name) => {
    const app = await startCachedApp(stack, sending({ "set-cookie": "id=1" }));
    const setting = { response_headers: { [name]: "max-age=600" } };
    for (const settings of [setting, { routes: [setting] }]) {
      app.route.configure(settings);
      expect((await app.get()).headers.has(name)).toBe(false);
    }
    app.route.configure({ response_headers: PUBLIC });
    app.handler = sending({ "set-cookie": "id=1", [name]: "max-age=5" });
    expect((await app.get()).headers.get(name)).toBe("max-age=5");
  },
);

/** Responds with one ETag for all users. */
function validating(headers: object): Handler {
  return (request, ...rest) =>
    sending({ ...headers, etag: '"1"' }, request.headers["if-none-match"] ? 304 : 200)(
      request,
      ...rest,
    );
}

function mayCdnReuse({ headers }: TestResponse): boolean {
  const policy =
    headers.get("surrogate-control") ??
    headers.get("cdn-cache-control") ??
    headers.get("cache-control") ??
    "";
  return /max-age=[1-9]/.test(policy) && !/private|no-store|no-cache/.test(policy);
}
