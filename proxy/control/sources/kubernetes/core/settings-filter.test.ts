import { expect, test } from "vitest";
import { grant, ruleTo, settingsOf, TranslatorFixture } from "../translator-fixture.ts";
import { SETTINGS_KEY } from "./resources.ts";

const HASH = `$2y$10$${"a".repeat(53)}`;
const FILTER = { type: "ExtensionRef", extensionRef: { group: "", kind: "ConfigMap", name: "s" } };
const OWN_APP = "a.web.80:settings.a.s";

function routed(
  text: string | undefined,
  filters: readonly object[] = [FILTER],
): TranslatorFixture {
  return new TranslatorFixture(settingsOf({ body_bytes_max: 1_000 }))
    .gateway("infra/main")
    .services("a/web", "a/sso", "b/sso")
    .put("ConfigMap a/s", { data: text === undefined ? {} : { [SETTINGS_KEY]: text } })
    .route("a/shop", ["shop.test"], [ruleTo("web"), ruleTo("web", "/admin", { filters })]);
}

function settingsIn(cluster: TranslatorFixture): unknown {
  cluster.settle();
  return cluster.outputs.get(`apps/k8s:service:${OWN_APP}`)?.body["settings"];
}

test("a ConfigMap's settings apply only to the rule that names it, and follow its changes", () => {
  const cluster = routed("cache: true\nip_allow: [192.0.2.0/24]");
  expect(settingsIn(cluster)).toMatchObject({ cache: true, ip_allow: ["192.0.2.0/24"] });
  const routes = ["a.web.80", OWN_APP].map((key) => ({ to: [{ app: `k8s:service:${key}` }] }));
  expect(cluster.outputs.get("apps/k8s:host:shop.test")?.body["settings"]).toMatchObject({
    routes: [...routes, { name: "k8s:not-found", respond: { status: 404 } }],
  });
  expect(cluster.translator.problems()).toEqual([]);
  cluster.put("ConfigMap a/s", { data: { [SETTINGS_KEY]: "body_bytes_max: 1MiB" } });
  expect(settingsIn(cluster)).toEqual({ body_bytes_max: 1_000, route_from: ["k8s:*"] });
  expect(cluster.delete("ConfigMap a/s").request("http://shop.test/admin")).toBe(500);
  expect(cluster.conditions("HTTPRoute a/shop")).toContain("ResolvedRefs=False/InvalidSettings");
});

test("basic_auth reads its users from a Secret", () => {
  const cluster = routed("basic_auth: {secret: users}");
  expect(cluster.request("http://shop.test/admin")).toBe(500);
  cluster.put("PasswordSecret a/users", { data: { auth: `ada:${HASH}` } });
  expect(settingsIn(cluster)).toMatchObject({ basic_auth: [`ada:${HASH}`] });
});

test("forward_auth reaches another namespace's Service only with a ReferenceGrant", () => {
  const cluster = routed("forward_auth: {url: 'http://sso.b.svc/check', identity_headers: x-user}");
  expect(cluster.request("http://shop.test/admin")).toBe(500);
  cluster.put("ReferenceGrant b/g", grant("HTTPRoute", "a", "Service"));
  const { forward_auth: auth } = settingsIn(cluster) as { forward_auth: { app: string } };
  expect(auth).toMatchObject({ path: "/check", identity_headers: ["x-user"] });
  expect(cluster.outputs.get(`apps/${auth.app}`)?.body["name"]).toBe("b/sso:80");
});

test.each<[string | undefined, string, object[]?]>([
  [undefined, "lacks the key"],
  ["# basic_auth: []", "one YAML mapping"],
  ["cache: true\n---\nip_deny: 192.0.2.1", "not valid YAML"],
  ["cache: [", "YAML"],
  ["ip_allow: &a 192.0.2.1\nip_deny: *a", "not valid YAML"],
  ["ip_allow:", "ip_allow has no value"],
  ["ip_alow: 192.0.2.1", "ip_alow is invalid"],
  ["upstream_host: other.test", "cannot set upstream_host"],
  ["upstream_tls: {server_name: other.test}", "cannot set upstream_tls"],
  ["forwardAuth: {app: other, path: /}", "cannot set forward_auth"],
  ["forward_auth: {url: 'http://sso.a.svc/', app: other}", "url instead of app"],
  ["forward_auth: {url: 'http://192.0.2.9/'}", "auth_destinations"],
  ["cache: true", "only one ConfigMap", [FILTER, FILTER]],
  ["cache: true", "not supported", [{ ...FILTER, extensionRef: { kind: "Other", name: "s" } }]],
])("the settings %j lead to 500, and the problem mentions %j", (text, reason, filters) => {
  const cluster = routed(text, filters);
  expect(cluster.request("http://shop.test/admin")).toBe(500);
  expect(cluster.request("http://shop.test/")).toBe("a.web");
  expect(cluster.translator.problems().join()).toContain(reason);
});

test("a value in another proxy's syntax causes an Event on the route", () => {
  const { warnings } = routed("auth_public_paths: /static/*").settle();
  expect(warnings.get("HTTPRoute a/shop")?.messages).toEqual([
    expect.stringContaining('the prefix "/static"'),
  ]);
});
