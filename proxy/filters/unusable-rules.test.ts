import { expect, test } from "vitest";
import { APP_SETTINGS } from "./settings.ts";
import { describeUnusableRules } from "./unusable-rules.ts";

const BLOCK = { match: { path_prefix: "/admin" }, respond: { status: 403 } };
const CHECK = { app: "sso", path: "/check" };
const block = (match: object) => ({ routes: [{ ...BLOCK, match }] });
const limit = (fields: object) => ({ rate_limits: { requests: 1, window_ms: "1s", ...fields } });

test.each(APP_SETTINGS.names.filter((name) => APP_SETTINGS.isAccessRule(name)))(
  "%s without a value is unusable in any spelling",
  (name) => {
    for (const typed of [name, name.toUpperCase().replace("_", "-")])
      expect(describe({ [typed]: null })).toEqual([
        expect.stringContaining(`${typed}: the access rule has no value`),
      ]);
  },
);

test.each<[Record<string, unknown>, string]>([
  [block({ path: "/admin/*" }), 'path_prefix: "/admin"'],
  [block({ path_regex: "^admin" }), 'starts with "/"'],
  [block({ method: "ANY" }), "omit the method"],
  [block({ method: [] }), "omit the method"],
  [block({ headers: { "user-agent": "*bot*" } }), "headers_regex"],
  [{ routes: { ...BLOCK, hostnames: ".a.test" } }, '"**.a.test"'],
  [{ routes: { match: { path: "/a/*" }, redirect: { path: "/" } } }, "routes.0.match.0.path"],
  [{ routes: { match: { path: "/a/*" }, to: { app: "gate" } } }, "routes.0.match.0.path"],
  [{ routes: [BLOCK, { match: { path: "/admin/css/*" } }] }, "routes.1.match.0.path"],
  [{ routes: [{ ...BLOCK, respond: null }] }, "routes.0.respond: the key has no value"],
  [{ routes: [BLOCK, { hostnames: null, match: BLOCK.match }] }, "routes.1.hostnames"],
  [{ routes: [BLOCK, { match: { path: "/admin", headers: null } }] }, "routes.1.match.0.headers"],
  [{ auth_public_paths: "/static/*" }, 'the prefix "/static"'],
  [{ forward_auth: { ...CHECK, path: "/check?rd=$request_uri" } }, "forward_auth.path"],
  [limit({ path_prefix: "/login/*" }), 'path_prefix: "/login"'],
  [limit({ by: "header:$http_x_key" }), 'write "x-key"'],
  [{ basic_auth: [], auth_public_paths: "/" }, "every protected path is public"],
  [{ auth_paths: "/a,/b/c", auth_public_paths: "/a,/b" }, "every protected path is public"],
  [{ ip_allow: ["10.0.0.1", "203.0.113.5/0"] }, 'write "0.0.0.0/0"'],
  [{ auth_skip_networks: "10.0.0.1, 2001:db8::/0" }, 'write "::/0"'],
  [{ routes: [{ match: { path_prefix: "/admin/" } }, BLOCK] }, "routes.1: an earlier rule"],
  [{ route_from: "shop-*" }, "each name in full"],
])("the settings %j are unusable, and the message names the fix", (settings, fix) => {
  expect(describe(settings)).toEqual([expect.stringContaining(fix)]);
});

test.each<Record<string, unknown>>([
  { ip_allow: [], via: null, auth_paths: null },
  block({ path: "/a%2A" }),
  { auth_public_paths: "/" },
  { basic_auth: [], auth_paths: "/a,/b", auth_public_paths: "/a,/b/c" },
  { ip_allow: ["0.0.0.0/0", "::/0", "10.1.2.3/8"] },
  { routes: [BLOCK, { match: BLOCK.match }] },
  { routes: [{ match: { path_prefix: "/ADMIN" } }, BLOCK] },
  { routes: [{ match: { ...BLOCK.match, method: "GET" } }, BLOCK] },
  { routes: [{ match: BLOCK.match, hostnames: "in.test" }, BLOCK] },
  { routes: [{ match: { path_prefix: "/" } }, { respond: { status: 404 } }] },
  { routes: [{ ...BLOCK, hostnames: "later.test", to: null }] },
  { routes: [{ match: { path: "/api/*" }, to: { service: "api" } }] },
  { routes: [{ ...BLOCK, respond: { status: 403, body: "$remote_addr" } }] },
  { forward_auth: { ...CHECK, sign_in_url: "https://a.test/?rd=$request_uri" } },
  { request_headers: { "x-a": "$host" }, excluded_regions: "us-*" },
])("the settings %j have no unusable access rule", (settings) => {
  expect(describe(settings)).toEqual([]);
});

test("many other mistakes do not hide an unusable rule", () => {
  const others = Array.from({ length: 30 }, () => ({ request_headers: { "x-a": "$host" } }));
  expect(describe({ routes: [...others, { ...BLOCK, match: { path: "/*" } }] })).toHaveLength(1);
});

function describe(written: Record<string, unknown>): string[] {
  const { settings, problems } = APP_SETTINGS.read(written);
  expect(problems).toEqual([]);
  return describeUnusableRules(written, settings);
}
