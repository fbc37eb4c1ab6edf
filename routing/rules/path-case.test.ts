import { expect, test } from "vitest";
import { KUBERNETES_FALLBACK } from "#model/rows/kubernetes-ids.ts";
import { AppRules } from "./app-rules.ts";
import { findOpenings } from "./opened-rules.ts";
import { RuleRequest } from "./rule-request.ts";
import { type Rule, RULE_SETTINGS } from "./rule-settings.ts";

const deny = (match: object, status = 403) => ({ match, respond: { status } });
const ADMIN = { path_prefix: "/admin" };

test.each<[object, string]>([
  [ADMIN, "/ADMIN"],
  [ADMIN, "/aDmin/x"],
  [ADMIN, "/%41dmin"],
  [ADMIN, "//ADMIN;a/x"],
  [ADMIN, "/x/../ADMIN%2Fy"],
  [ADMIN, "/adm%C4%B1n"],
  [{ path_prefix: "/Admin" }, "/admin"],
  [{ path_prefix: "/bücher" }, "/B%C3%9CCHER/a"],
  [{ path: "/admin" }, "/ADMIN"],
  [{ path_regex: "^/admin(/|$)" }, "/ADMIN"],
  [{ path_regex: "^/Admin$" }, "/aDMIN"],
  [{ path_regex: String.raw`^/[a-z]+\.php$` }, "/A.PHP"],
  [{ path_regex: "^/[^a-z]" }, "/A"],
])("a rule that denies %j also denies %s", (match, target) => {
  expect(apply([deny(match)], target)).toMatchObject({ kind: "respond", status: 403 });
});

test.each<[object, string]>([
  [deny(ADMIN), "/ADMINS"],
  [deny({ path: "/admin" }), "/ADMIN/x"],
  [deny({ path_regex: "[A-Z]" }), "/admin"],
  [deny({ path_regex: "^/[^a-z]" }), "/admin"],
  [deny({ headers_regex: { "x-a": "^yes$" } }), "/"],
  [deny(ADMIN, 399), "/ADMIN"],
  [{ match: ADMIN, redirect: { path: "/login" } }, "/ADMIN"],
  [{ match: ADMIN, to: { service: "admin" } }, "/ADMIN"],
  [{ match: ADMIN, to: [{ service: "admin" }, { respond: { status: 503 } }] }, "/ADMIN"],
  [{ match: { path_regex: "^/admin" }, to: { service: "admin" } }, "/ADMIN"],
])("the rule %j does not match %s", (rule, target) => {
  expect(apply([rule], target)).toMatchObject({ kind: "forward", rule: -1 });
});

test("a rule whose shares all respond with an error ignores case", () => {
  const rule = { match: ADMIN, to: { respond: { status: 400 } } };
  expect(apply([rule], "/ADMIN")).toMatchObject({ rule: 0 });
});

test.each([{ path_prefix: "/admin/public" }, { path_regex: "^/admin/public" }])(
  "the exception %j to a denied prefix applies only in its own case",
  (match) => {
    const rules = [deny(ADMIN), { match }];
    expect(apply(rules, "/admin/public")).toMatchObject({ kind: "forward", rule: 1 });
    for (const target of ["/ADMIN/public", "/admin/PUBLIC"])
      expect(apply(rules, target)).toMatchObject({ kind: "respond", rule: 0 });
  },
);

test("a forwarding rule keeps its case if a denying rule has the same expression", () => {
  const match = { path_regex: "^/a$" };
  const rules = [deny({ ...match, method: "POST" }), { match }];
  expect(apply(rules, "/A")).toMatchObject({ rule: -1 });
  expect(apply(rules, "/A", "POST")).toMatchObject({ rule: 0 });
});

test("a path that a server could read as a denied one in another case is rejected", () => {
  expect(apply([deny({ path_prefix: "/a/b" })], "/A;x%2Fy/B").kind).toBe("ambiguous-path");
});

test.each([ADMIN, { path_regex: "^/admin" }])(
  "a Kubernetes route keeps the case of %j",
  (match) => {
    const rules = [deny(match, 500), {}, { name: KUBERNETES_FALLBACK, respond: { status: 404 } }];
    expect(apply(rules, "/admin")).toMatchObject({ status: 500 });
    expect(apply(rules, "/ADMIN")).toMatchObject({ kind: "forward", rule: 1 });
  },
);

test.each<[string, object[], boolean]>([
  ["another spelling", [deny({ path_prefix: "/Admin" })], false],
  ["another error status", [deny(ADMIN, 404)], false],
  ["a status below 400", [deny(ADMIN, 200)], true],
  ["a redirect", [{ match: ADMIN, redirect: { path: "/login" } }], true],
  ["an exception in another case", [deny(ADMIN), { match: { path: "/ADMIN/x" } }], true],
])("findOpenings compares a denied prefix with %s", (_name, after, isOpened) => {
  const openings = findOpenings({ routes: read([deny(ADMIN)]) }, { routes: read(after) }, "a");
  expect(openings.next().done).toBe(!isOpened);
});

function apply(rules: readonly object[], target: string, method = "GET") {
  const headerValues = (name: string) => (name === "x-a" ? ["YES"] : []);
  const facts = { method, host: "a.test", target, scheme: "http", clientAddress: "", headerValues };
  return new AppRules(read(rules)).apply(new RuleRequest(facts));
}

function read(written: readonly object[]): readonly Rule[] {
  const rules = RULE_SETTINGS.routes.read(written);
  expect(rules).toBeDefined();
  return rules ?? [];
}
