import { describe, expect, test } from "vitest";
import { compareProtection, protectionDigestsOf } from "./protection-changes.ts";
import { APP_SETTINGS } from "./settings.ts";

const [ANN, BOB] = ["ann", "bob"].map((name) => `${name}:$2b$04$${name.padEnd(53, "a")}`);
const PASSWORD = { basic_auth: [ANN] };
const CHECK = { app: "auth", path: "/verify" };
const prefix = (path: string) => ({ match: { path_prefix: path } });
const BLOCK = { ...prefix("/admin"), respond: { status: 403 } };
const GATE = { ...prefix("/admin"), to: { app: "gate" } };
const EXCEPTION = prefix("/admin/login");
const IMAGES = { match: { path_regex: String.raw`\.png$` }, response_timeout_ms: 500 };
const sitePath = (path: string) => ({ ...prefix(path), to: { service: "site-path:x" } });
const routes = (...rules: object[]) => ({ routes: rules });
const NEITHER = { tightened: [], weakened: [] };

describe("compareProtection", () => {
  test.each<[string, object, object]>([
    ["basic_auth", {}, PASSWORD],
    ["basic_auth", { basic_auth: [ANN, BOB] }, PASSWORD],
    ["basic_auth", {}, { ...PASSWORD, auth_paths: ["/a"], auth_public_paths: ["/a/b"] }],
    ["forward_auth", {}, { forward_auth: CHECK }],
    ["ip_allow", {}, { ip_allow: [] }],
    ["ip_allow", { ip_allow: ["10.0.0.0/8"] }, { ip_allow: ["10.1.0.0/16"] }],
    ["ip_deny", { ip_deny: ["10.0.0.1"] }, { ip_deny: ["10.0.0.0/8"] }],
    ["auth_paths", { ...PASSWORD, auth_paths: ["/a"] }, PASSWORD],
    ["auth_paths", { ...PASSWORD, auth_paths: ["/a/b"] }, { ...PASSWORD, auth_paths: ["/a"] }],
    ["auth_public_paths", { ...PASSWORD, auth_public_paths: ["/up"] }, PASSWORD],
    ["auth_public_paths", { auth_public_paths: ["/up"] }, {}],
    ["auth_skip_networks", { ...PASSWORD, auth_skip_networks: ["10.0.0.1"] }, PASSWORD],
    ["route_from", { route_from: ["*"] }, { route_from: ["b"] }],
    ["split", {}, { split: { to: { app: "gate" } } }],
    ["routes", {}, routes(BLOCK)],
    ["routes", {}, routes(GATE)],
    ["routes", {}, routes({ ...prefix("/admin"), to: { respond: { status: 403 } } })],
    [
      "routes",
      routes({ ...GATE, to: [GATE.to, {}] }),
      routes({ ...GATE, to: [GATE.to, { weight: 0 }] }),
    ],
    ["routes", routes(GATE), routes(BLOCK)],
    ["routes", {}, routes({ match: { path: "/a" }, redirect: { path: "/login" } })],
    ["routes", routes(BLOCK, EXCEPTION), routes(BLOCK)],
    ["routes", routes(GATE, sitePath("/admin/api")), routes(GATE)],
    ["routes", routes(BLOCK, { hostnames: ["a.test"] }), routes(BLOCK)],
    ["routes", routes({ ...BLOCK, ...prefix("/admin/x") }), routes(BLOCK)],
    ["routes", routes(prefix("/admin"), BLOCK), routes(BLOCK, prefix("/admin"))],
  ])("a change of %s from %j to %j tightens, and its reverse weakens", (name, weak, strict) => {
    expect(compare(weak, strict)).toEqual({ tightened: [name], weakened: [] });
    expect(compare(strict, weak)).toEqual({ tightened: [], weakened: [name] });
  });

  test.each<[string, object, object]>([
    ["basic_auth", PASSWORD, { basic_auth: [BOB] }],
    ["forward_auth", { forward_auth: CHECK }, { forward_auth: { ...CHECK, app: "other" } }],
    ["routes", routes(GATE), routes({ ...GATE, to: { app: "other" } })],
    ["routes", routes(GATE), routes({ ...GATE, strip_prefix: true })],
  ])("a change of %s from %j to %j both tightens and weakens", (name, before, after) => {
    expect(compare(before, after)).toEqual({ tightened: [name], weakened: [name] });
  });

  test.each<[object, object]>([
    [routes(BLOCK), routes(sitePath("/api"), BLOCK)],
    [routes(BLOCK), routes(BLOCK, IMAGES)],
    [routes(BLOCK, IMAGES), routes(BLOCK, IMAGES, sitePath("/api"))],
    [routes(BLOCK), routes({ ...BLOCK, respond: { status: 404, body: "No" } })],
    [routes(BLOCK), routes(BLOCK, { hostnames: ["www.a.test"], redirect: { host: "a.test" } })],
    [
      routes({ ...BLOCK, respond: { status: 200 } }),
      routes({ ...prefix("/admin"), redirect: { path: "/" } }),
    ],
    [{}, routes({ ...prefix("/a"), to: { app: "a", service: "x" } })],
    [{ forward_auth: CHECK }, { forward_auth: { ...CHECK, timeout_ms: 900 } }],
    [{ ip_allow: ["10.0.0.0/8", "::1"] }, { ip_allow: ["::1", "10.0.0.1/8"] }],
    [PASSWORD, { ...PASSWORD, compression: true, maintenance: true, basic_auth_realm: "A" }],
  ])("a change from %j to %j neither tightens nor weakens", (before, after) => {
    expect(compare(before, after)).toEqual(NEITHER);
  });

  test("an app's own value weakens a default that it replaces, and removing it restores the default", () => {
    const defaults = APP_SETTINGS.read({ ip_allow: ["10.0.0.1"], ...routes(BLOCK) }).settings;
    const own = { ip_allow: ["10.0.0.0/8"], ...routes(sitePath("/api")) };
    const names = ["ip_allow", "routes"];
    expect(compareProtection(null, own, { defaults })).toEqual({ tightened: [], weakened: names });
    expect(compareProtection(own, null, { defaults })).toEqual({ tightened: names, weakened: [] });
  });

  test("a rule that the edge cannot read denies every request, so repairing it is a weakening", () => {
    const later = JSON.stringify({ required_regions: ["needs:future_rule"] });
    expect(compareProtection(later, "{}").weakened).toEqual(["future_rule"]);
    expect(compareProtection(PASSWORD, '{"ip_allow":7}')).toEqual({
      tightened: ["ip_allow"],
      weakened: [],
    });
  });

  test("one more path among 5,000 redirects is neither, and a change beyond the budget is both", () => {
    const redirects = (name: string) =>
      Array.from({ length: 4_999 }, (_, at) => ({
        ...prefix(`/${name}${at}`),
        redirect: { path: "/" },
      }));
    const before = routes(...redirects("a"));
    expect(compare(before, routes(sitePath("/api"), ...redirects("a")))).toEqual(NEITHER);
    expect(compare(before, routes(...redirects("b")))).toEqual({
      tightened: ["routes"],
      weakened: ["routes"],
    });
  });
});

describe("compareProtection with the copy that was edited", () => {
  test.each<[string, object, object]>([
    ["basic_auth", PASSWORD, {}],
    ["basic_auth", PASSWORD, { basic_auth: [ANN, BOB] }],
    ["ip_deny", { ip_deny: ["10.0.0.1"] }, {}],
    ["auth_paths", PASSWORD, { ...PASSWORD, auth_paths: ["/a"] }],
    ["routes", routes(BLOCK), {}],
    ["routes", routes(GATE), {}],
    ["routes", routes(GATE), routes(GATE, EXCEPTION)],
    ["routes", routes(BLOCK, prefix("/admin")), routes(prefix("/admin"), BLOCK)],
    ["split", { split: { to: { app: "gate" } } }, {}],
  ])(
    "reports %s if the copy has missed the change to %j, but not if the edit undoes it",
    (name, stored, after) => {
      const weakenedBy = (copy: object) =>
        compareProtection({ ...stored }, { ...after }, { edited: protectionDigestsOf({ ...copy }) })
          .weakened;
      expect(weakenedBy(after)).toEqual([name]);
      expect(weakenedBy(stored)).toEqual([]);
    },
  );

  test("accepts the digests that version 0.7 has stored", () => {
    const stored = { ip_allow: ["10.0.0.1"], ...routes(BLOCK) };
    expect(compareProtection(stored, {}, { edited: DIGESTS_OF_07 }).weakened).toEqual([]);
  });
});

/** Compares the stored columns, and fails if the settings are invalid. */
function compare(before: object, after: object) {
  const [old, next] = [before, after].map((written) => {
    const { settings, problems } = APP_SETTINGS.read(written);
    expect(problems).toEqual([]);
    return APP_SETTINGS.toColumn(settings);
  });
  return compareProtection(old, next, { appId: "a" });
}

const DIGESTS_OF_07 = ["4f-Sokjgqvzc", "RzBB89Yx0_PJ", "E7qOiDQyDBSi"];
