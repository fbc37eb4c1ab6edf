import { expect, test } from "vitest";
import { locateProblem } from "#model/settings/setting-shapes.ts";
import { AppRules } from "./app-rules.ts";
import { RuleRequest } from "./rule-request.ts";
import { RULE_SETTINGS } from "./rule-settings.ts";
import { Split } from "./split.ts";

const BLOCK_ADMIN = { match: { path_prefix: "/admin" }, respond: { status: 403 } };

test.each([
  ["/admin", "/admin"],
  ["/admin/", "/admin/"],
  ["/public/../admin?a=/../b", "/admin?a=/../b"],
  ["/../admin/./x/..", "/admin/"],
  ["//admin//x", "/admin/x"],
  ["/%61dmin/%7e%c3%a9\xe9", "/admin/~%C3%A9%E9"],
  ["/public/%2e%2E/admin", "/admin"],
  ["/admin%2fx", "/admin%2Fx"],
  ["/%2Fadmin", "/%2Fadmin"],
  ["/admin\\x", "/admin%5Cx"],
  ["/admin;x=1/y", "/admin;x=1/y"],
  ["/;/admin", "/;/admin"],
])("%s matches the prefix /admin and is forwarded as %s", (target, forwarded) => {
  const outcome = apply([{ match: { path_prefix: "/admin/" } }], target);
  expect(outcome).toMatchObject({ rule: 0, target: forwarded === target ? "" : forwarded });
});

test.each([
  [{ match: { path_prefix: "/api/export" } }, "/api/export", "site-path:api", "/export"],
  [{ match: { path_prefix: "/api" } }, "/api/x?q", "site-path:api", "/x?q"],
  [{ match: { path_regex: "png$" } }, "/api/a.png", "site-path:api", "/a.png"],
  [{ match: { path_regex: "png$" } }, "/a.png", "", ""],
  [{ match: { path: "/api/a" }, replace_path: "/b" }, "/api/a", "site-path:api", "/b"],
  [{ match: { path: "/api/a" }, to: { service: "web" } }, "/api/a", "web", ""],
])("with a site's path, the rule %j sends %s to the service '%s'", (own, path, service, target) => {
  const ofPath = { match: { path_prefix: "/api" }, to: { service: "site-path:api" } };
  const rules = [
    { ...own, response_timeout_ms: 500, upstream_host: "main.test" },
    { ...ofPath, strip_prefix: true, upstream_host: "api.test" },
    { upstream_host: "main.test" },
  ];
  const host = service.startsWith("site-path:") ? "api.test" : "main.test";
  expect(apply(rules, path)).toMatchObject({
    target,
    split: { destinations: [{ service }] },
    effects: { upstream: { host, responseMs: 500 } },
  });
});

test.each([
  "/admin//x",
  "/admin/%7e%c3%a9\xe9",
  "/bucket/https://a/b",
  "//a/b",
  "/a%2fb;c%2Fd",
  "/a%3bb",
])("%s is forwarded unchanged, because no spelling of it matches another rule", (target) => {
  const rules = [{ match: { path_prefix: "/admin" } }, { match: { path: "/b/c" }, respond: {} }];
  expect(apply(rules, target)).toMatchObject({ kind: "forward", target: "" });
});

test.each([
  ["//x/admin", "/x/admin"],
  ["/admin/../x", "/x"],
  ["/admin//../x", "/x"],
  ["/\\x/admin", "/%5Cx/admin"],
])("%s could reach a blocked /admin as it is written, and is forwarded as %s", (target, to) => {
  expect(apply([BLOCK_ADMIN], target)).toMatchObject({ kind: "forward", target: to });
});

test.each(["/;a%2Fb/admin", "/;a%5Cb%2Fadmin", "/admin%3Bx/y", "/%3Bx/admin", "/a/..%3B/admin"])(
  "%s is rejected if /admin is blocked, because servers disagree about its parameter",
  (target) => expect(apply([BLOCK_ADMIN], target)).toEqual({ kind: "ambiguous-path" }),
);

test.each([
  ["/admin/public/a%2Fb", "forward"],
  ["/admin/public%2Fa", "ambiguous-path"],
  ["/admin/public;a", "ambiguous-path"],
  ["/;/admin/public%2Fa", "ambiguous-path"],
])("with /admin/public as an exception to a block, %s leads to %s", (target, kind) => {
  const rules = [BLOCK_ADMIN, { match: { path_prefix: "/admin/public" } }];
  expect(apply(rules, target)).toMatchObject({ kind });
});

test("a path of 64 KiB is normalized completely", () => {
  const target = `/./${"\xe9a".repeat(32_000)}`;
  expect(apply([{}], target)).toMatchObject({ target: `/${"%E9a".repeat(32_000)}` });
});

test("a stored rule for a path with ..%3B stays valid", () => {
  expect(apply([{ match: { path: "/..%3B" } }], "/")).toMatchObject({ rule: -1 });
});

test.each([
  ["query", "/?a=0&a=1", {}],
  ["cookies", "/", { cookie: "a=0; a=1" }],
  ["headers", "/", { a: ["0", "1"] }],
])(
  "a repeated name in %s neither avoids a block nor earns an exception",
  (source, target, headers) => {
    const block = { respond: { status: 403 } };
    const when = (value: string) => ({ match: { [source]: { a: value } } });
    for (const value of ["0", "1"]) {
      expect(apply([{ ...when(value), ...block }], target, { headers })).toMatchObject({
        status: 403,
      });
      expect(apply([when(value), block], target, { headers })).toMatchObject({ status: 403 });
    }
    expect(apply([when("0"), {}], target, { headers })).toMatchObject({ rule: 0 });
  },
);

test("a rule that blocks GET also blocks HEAD, but a rule that routes GET does not route it", () => {
  const match = { method: "GET" };
  const blocked = apply([{ match, respond: { status: 403 } }], "/", { method: "HEAD" });
  expect(blocked).toMatchObject({ kind: "respond", status: 403 });
  expect(apply([{ match }, {}], "/", { method: "HEAD" })).toMatchObject({ rule: 1 });
});

test("a method in lower case matches a rule for that method", () => {
  expect(apply([{ match: { method: "POST" } }], "/", { method: "post" })).toMatchObject({
    rule: 0,
  });
});

test.each([
  [{ redirect: { scheme: "http" } }, "/", null],
  [{ redirect: { scheme: "https" } }, "/", "https://a.test/"],
  [{ redirect: { scheme: "http", host: "a.test", port: 80 } }, "/", null],
  [{ redirect: { scheme: "https", host: "a.test" } }, "/", "https://a.test/"],
  [{ redirect: { port: 81 } }, "/", "http://a.test:81/"],
  [{ redirect: { path: "/down" } }, "/down?q", null],
  [{ redirect: { path: "/down" } }, "/down/x", "/down"],
  [{ redirect: {}, replace_prefix: "/v2" }, "/v2/x", null],
  [{ redirect: {}, replace_prefix: "/v2" }, "/v2x", "/v2/v2x"],
  [{ redirect: {}, strip_prefix: true }, "/x", null],
  [{ match: { path_prefix: "/a" }, redirect: {}, strip_prefix: true }, "/a/a", "/a"],
])("%j redirects %s to %s, and skips a request that is at its destination", (rule, target, to) => {
  const redirected = { lines: [`location: ${to}`] };
  expect(apply([rule], target)).toMatchObject(to === null ? { rule: -1 } : redirected);
});

test("a redirect to a port skips a request whose Host has that port", () => {
  const headers = { host: "a.test:81" };
  expect(apply([{ redirect: { port: 81 } }], "/", { headers })).toMatchObject({ rule: -1 });
});

test.each(["/", "/administrator", "/x/admin", "/%2561dmin", "/admin/../x", "*"])(
  "%s does not match the prefix /admin",
  (target) => {
    expect(apply([{ match: { path_prefix: "/admin" } }], target)).toMatchObject({ rule: -1 });
  },
);

test.each([
  "/a/..%2Fadmin",
  "/a/..;/admin",
  "/a\\..\\admin",
  "/%%32%65",
  "/%2",
  "/a%00",
  "/admin#",
])("%s is rejected as ambiguous", (target) => {
  expect(apply([{}], target)).toEqual({ kind: "ambiguous-path" });
});

test("a rule's path can be written with spaces and Unicode", () => {
  const rules = [{ match: { path: "/café menu@" } }];
  expect(apply(rules, "/caf%c3%a9%20menu%40")).toMatchObject({ rule: 0 });
});

test("the most specific rule wins, wherever it is in the list", () => {
  const byPrecedence = [
    { hostnames: ["A.test."] },
    { hostnames: ["other.test", "*.test"], match: { path: "/a/b" } },
    { match: { path: "/a/b" } },
    { match: { path_prefix: "/a/b" } },
    { match: { path_prefix: "/a", method: ["get", "head"] } },
    { match: { path_prefix: "/a", headers: { "X-A": "1" }, cookies: { c: "2" } } },
    { match: { path_prefix: "/a", headers: { "X-A": "1" } } },
    { match: { path_prefix: "/a", query: { q: "x y" } } },
    { match: [{ path: "/other" }, { path_prefix: "/a" }] },
    {},
  ];
  const headers = { "x-a": "1", cookie: 'b=1; c="2"; c=3' };
  for (const at of byPrecedence.keys()) {
    const rules = byPrecedence.slice(at).toReversed();
    const outcome = apply(rules, "/a/b?q=x+y&q=z", { headers });
    expect(outcome).toMatchObject({ rule: rules.length - 1 });
  }
  expect(apply([{ name: "first" }, { name: "second" }], "/")).toMatchObject({ rule: 0 });
});

test.each([
  { hostnames: ["b.test", "*.a.test"] },
  { match: { method: "POST" } },
  { match: { headers: { "x-a": "2" } } },
  { match: { cookies: { C: "2" } } },
  { match: { query: { q: "z" } } },
  { match: { path: "/a/" } },
  { redirect: { host: "a.test" } },
])("the rule %j does not match a request that lacks its condition", (rule) => {
  const headers = { "x-a": "1", cookie: "c=2" };
  expect(apply([rule], "/a?q=x&q=z", { headers })).toMatchObject({ rule: -1 });
});

// The first six are the examples of the Gateway API's ReplacePrefixMatch.
test.each([
  ["/foo/bar", "/foo", "/xyz", "/xyz/bar"],
  ["/foo/bar", "/foo/", "/xyz/", "/xyz/bar"],
  ["/foo", "/foo", "/xyz", "/xyz"],
  ["/foo/", "/foo", "/xyz", "/xyz/"],
  ["/foo/", "/foo", "/", "/"],
  ["/foo", "/foo", "/", "/"],
  ["/a?x=1", "/", "/v2", "/v2/a?x=1"],
  ["/foo/a%2Fb", "/foo", "/", "/a%2Fb"],
  ["/foo%2Fa", "/foo", "/xyz", "/xyz/a"],
])("%s with the prefix %s replaced by %s becomes %s", (target, path_prefix, replace_prefix, to) => {
  expect(apply([{ match: { path_prefix }, replace_prefix }], target)).toMatchObject({ target: to });
});

test.each([
  [{ redirect: { host: "www.a.test", status: 308 } }, 308, "http://www.a.test/old/x?q"],
  [{ redirect: { scheme: "https", port: 8443 } }, 302, "https://a.test:8443/old/x?q"],
  [{ redirect: { path: "/new" } }, 302, "/new?q"],
  [{ redirect: {}, strip_prefix: true }, 302, "/x?q"],
])("%j redirects with %i to %s", (rule, status, location) => {
  expect(apply([{ match: { path_prefix: "/old" }, ...rule }], "/old//x?q")).toMatchObject({
    status,
    lines: [`location: ${location}`],
  });
});

test.each(["/old//evil.test", "/old/\\evil.test", "/old%2F%2Fevil.test"])(
  "a relative redirect of %s stays on the same host",
  (target) => {
    const outcome = apply(
      [{ match: { path_prefix: "/old" }, redirect: {}, strip_prefix: true }],
      target,
    );
    const [line = ""] = "lines" in outcome ? outcome.lines : [];
    expect(line).toMatch(/^location: /);
    expect(new URL(line.slice("location: ".length), "http://a.test").host).toBe("a.test");
  },
);

test.each([
  [{ match: { path: "api" } }, "1.match.0.path"],
  [{ match: [{}, { prefix: "/a" }] }, "1.match.1.prefix"],
  [{ to: [{ app: "gateways/syd" }] }, "1.to.0.app"],
  [{ to: [{ weight: 0 }] }, "1.to"],
  [{ respond: { status: 99 } }, "1.respond.status"],
  [{ respond: { headers: { "x-a": "1\r\nx-b: 2" } } }, "1.respond.headers"],
  [{ to: {}, respond: {} }, "1"],
  [{ redirect: { status: 301 } }, "1"],
  [{ match: { path: "/a" }, strip_prefix: true }, "1"],
])("the invalid rule %j is reported at %s", (rule, position) => {
  expect(RULE_SETTINGS.routes.read([{}, rule])).toBeUndefined();
  expect(locateProblem(RULE_SETTINGS.routes, [{}, rule]).path.join(".")).toBe(position);
});

test("a sticky 10% canary gets 10% of 100,000 clients, and keeps them when it grows", () => {
  const canaryAt = (weight: number): Split =>
    new Split({ to: [{ version: "v2", weight }, { weight: 100 - weight }], sticky: "cookie:id" });
  const [small, large] = [canaryAt(10), canaryAt(25)];
  const clients = Array.from({ length: 100_000 }, (_, at) =>
    requestOf("/", { headers: { cookie: `id=user-${at}` } }),
  );
  const early = clients.filter((client) => small.choose(client, 0).version === "v2");
  expect(Math.abs(early.length - 10_000)).toBeLessThan(1_000);
  expect(early.filter((client) => large.choose(client, 0.99).version !== "v2")).toEqual([]);
});

test("a traffic split divides requests by weight, and the remainder excludes the machine versions that the split names", () => {
  const split = new Split({ to: [{ version: "v2" }, { version: "v3", weight: 0 }, { weight: 9 }] });
  expect(
    [0, 0.099, 0.101, 0.999].map((random) => split.choose(requestOf("/"), random)),
  ).toMatchObject([
    { version: "v2" },
    { version: "v2" },
    { version: "", excludedVersions: ["v2", "v3"] },
    { version: "" },
  ]);
});

interface Extras {
  readonly method?: string;
  readonly headers?: Readonly<Record<string, string | readonly string[]>>;
}

function requestOf(target: string, { headers = {}, method = "GET" }: Extras = {}): RuleRequest {
  const headerValues = (name: string): string[] => [headers[name] ?? []].flat();
  const client = { scheme: "http", clientAddress: "192.0.2.1" };
  return new RuleRequest({ ...client, method, host: "a.test.", target, headerValues });
}

/**
 * Parses the rules twice, because in production the API parses them and an edge parses the result.
 */
function apply(written: readonly object[], target: string, extras: Extras = {}) {
  const rules = RULE_SETTINGS.routes.read(RULE_SETTINGS.routes.read(written));
  expect(rules).toBeDefined();
  return new AppRules(rules ?? []).apply(requestOf(target, extras));
}
