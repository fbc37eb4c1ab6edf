/** Checks that one Ingress cannot bypass the protection of another for the same host. */
import { rootCertificates } from "node:tls";
import { describe, expect, test } from "vitest";
import { settingsOf, TranslatorFixture } from "../../translator-fixture.ts";

const URL = "https://shop.test/";
const OFFICE = { "whitelist-source-range": "10.0.0.0/8" };
const REGEX = { "use-regex": "true" };
const PREFIXED = { "rewrite-target": "/$2", "x-forwarded-prefix": "/api/admin" };
const HTTPS = { "backend-protocol": "HTTPS" };
const VERIFIED = {
  ...HTTPS,
  "proxy-ssl-verify": "on",
  "proxy-ssl-secret": "a/ca",
  "proxy-ssl-name": "pod.test",
};
const SPECIFIC = "ImplementationSpecific";

function createCluster({ isOn = true } = {}): TranslatorFixture {
  const cluster = new TranslatorFixture(settingsOf({ nginx_annotations: isOn }));
  cluster.passwords("a/ca", { "ca.crt": rootCertificates[0] ?? "" });
  return cluster.services("a/web", "a/admin", "a/next");
}

describe.each(["older", "newer"])("if the protected Ingress is %s", (age) => {
  function clusterWith(
    [path, annotations]: [string, object],
    other: [paths: string[], annotations?: object, spec?: object],
    isOn = true,
  ): TranslatorFixture {
    const cluster = createCluster({ isOn });
    const steps = [
      () => cluster.nginx("a/admin", "shop.test", [path], annotations),
      () => cluster.nginx("a/shop", "shop.test", ...other),
    ];
    for (const step of age === "older" ? steps : steps.toReversed()) step().settle();
    return cluster;
  }

  test.each([
    ["/api/admin admin", OFFICE, "/api/.*", "api/admin.json"],
    ["/api/admin admin Exact", OFFICE, "/api/.*", "api/admin/x"],
    ["/api/v[12]/admin admin", OFFICE, "/api/.*", "api/v1/admin"],
    ["/api/v2 admin", OFFICE, "/api/.*", "api/v2/x"],
    ["/api/v. admin", { ...OFFICE, ...REGEX }, "/api/.*", "api/v2/x"],
    ["/api/login admin", { "limit-rps": "1" }, "/api/.*", "API/login"],
    ["/api/admin(/|$)(.*) admin", { ...OFFICE, ...PREFIXED }, "/api(/|$)(.*)", "api/admin/x"],
  ])("%s with %j wins over the expression %s for /%s", (path, annotations, rival, sent) => {
    const cluster = clusterWith([path, annotations], [[`${rival} web`], REGEX]);
    expect([sent, "api/x"].map((one) => cluster.request(URL + one))).toEqual(["a.admin", "a.web"]);
  });

  test("its prefix wins over a longer expression whose Ingress lacks use-regex", () => {
    const cluster = clusterWith(["/api admin", OFFICE], [[`/(.*) web ${SPECIFIC}`]]);
    expect(["api/x", "x"].map((one) => cluster.request(URL + one))).toEqual(["a.admin", "a.web"]);
  });

  test("its expression wins over a shorter Exact path, but not over a longer one", () => {
    const cluster = clusterWith(
      ["/(admin|ops)/.* admin", { ...OFFICE, ...REGEX }],
      [["/ops/x web Exact", "/ops/public/status web Exact"]],
    );
    const sent = ["ops/x", "ops/public/status", "ops/public/status/x"];
    expect(sent.map((one) => cluster.request(URL + one))).toEqual(["a.admin", "a.web", "a.admin"]);
  });

  test.each([{ "limit-rps": "5" }, VERIFIED])(
    "its use-regex does not widen an open path with %j",
    (annotations) => {
      const cluster = clusterWith(
        ["/ admin", { ...OFFICE, ...REGEX }],
        [["/login web Exact"], annotations],
      );
      const sent = ["login", "LOGIN", "logins"];
      expect(sent.map((one) => cluster.request(URL + one))).toEqual([
        "a.web",
        "a.admin",
        "a.admin",
      ]);
    },
  );

  test("its use-regex also enables another Ingress's lookahead", () => {
    const cluster = clusterWith(
      ["/ admin", { ...OFFICE, ...REGEX }],
      [[`/((?!ops).*) web ${SPECIFIC}`]],
    );
    expect(["ops", "x"].map((one) => cluster.request(URL + one))).toEqual(["a.admin", "a.web"]);
  });

  test("a path with x-forwarded-prefix sends its prefix and ignores case", () => {
    const cluster = clusterWith(
      ["/api/admin(/|$)(.*) admin", { ...OFFICE, ...PREFIXED }],
      [["/ web", "/shop(/|$)(.*) web"], REGEX],
    );
    expect(JSON.stringify(cluster.settingsAt(`${URL}api/admin/x`))).toContain(
      '"x-forwarded-prefix":"/api/admin"',
    );
    expect(cluster.request(`${URL}API/admin/x`)).toBe("a.admin");
  });

  test("without nginx_annotations, an expression of the type Prefix is still protected", () => {
    const cluster = clusterWith(["/admin/.* admin", { ...OFFICE, ...REGEX }], [["/ web"]], false);
    expect(cluster.settingsAt(`${URL}admin/x`)).toHaveProperty("ip_allow");
  });

  test("a rewrite-target that equals its path does not turn the path into an expression", () => {
    const cluster = clusterWith(["/api admin", OFFICE], [["/ web"], { "rewrite-target": "/" }]);
    expect(cluster.request(`${URL}api-docs`)).toBe("a.web");
  });

  test("/admin/ wins over /admin", () => {
    const cluster = clusterWith(
      [`/admin/ admin ${SPECIFIC}`, OFFICE],
      [[`/admin web ${SPECIFIC}`]],
    );
    expect(cluster.request(`${URL}admin/x`)).toBe("a.admin");
  });

  test("/ wins over another Ingress's default backend until it is deleted", () => {
    const defaultBackend = { service: { name: "web", port: { number: 80 } } };
    const cluster = clusterWith(["/ admin", OFFICE], [["/x web"], {}, { defaultBackend }]);
    expect(cluster.request(URL)).toBe("a.admin");
    expect(cluster.delete("Ingress a/admin").request(URL)).toBe("a.web");
  });

  test("the older Ingress for / wins, although one has rewrite-target", () => {
    const cluster = clusterWith(["/ admin", OFFICE], [["/ web"], { "rewrite-target": "/x" }]);
    expect(cluster.request(URL)).toBe(age === "older" ? "a.admin" : "a.web");
  });

  test("its paths apply to another Ingress's server-alias until the alias is removed", () => {
    const cluster = clusterWith(
      ["/admin admin", OFFICE],
      [["/ web"], { "server-alias": "old.test" }],
    );
    expect(cluster.settingsAt("https://old.test/admin")).toHaveProperty("ip_allow");
    expect(cluster.request("https://old.test/")).toBe("a.web");
    expect(cluster.translator.problems()).toEqual([]);
    expect(cluster.nginx("a/shop", "shop.test", ["/ web"]).published("hostnames")).toEqual([
      "shop.test",
    ]);
  });

  test.each([
    [{ "ssl-passthrough": "true" }, {}, 500],
    [{ "ssl-passthrough": "false" }, {}, "a.web"],
    [{ "proxy-ssl-verify": "on" }, { "backend-protocol": "HTTPS" }, 500],
    [{ "proxy-ssl-verify": "off" }, { "backend-protocol": "HTTPS" }, "a.web"],
    [{ "proxy-ssl-verify": "on" }, {}, "a.web"],
  ])("%j gives another Ingress with %j the result %s", (annotations, others, expected) => {
    const cluster = clusterWith(["/ admin", annotations], [["/api web"], others]);
    expect(cluster.request(`${URL}api`)).toBe(expected);
  });
});

test("a server-alias shares its host's redirect to HTTPS if a certificate covers it", () => {
  const tls = [{ hosts: ["shop.test"], secretName: "tls" }];
  const cluster = createCluster()
    .put("Secret a/tls", { data: { names: "shop.test old.test" } })
    .nginx("a/shop", "shop.test", ["/ web"], { "server-alias": "old.test,plain.test" }, { tls })
    .nginx("a/api", "shop.test", ["/api next"], {}, { tls });
  const urls = ["old.test/", "old.test/api", "plain.test/api"];
  expect(urls.map((one) => cluster.request(`http://${one}`))).toEqual([308, 308, "a.next"]);
  expect(cluster.translator.problems()).toEqual([]);
});

test.each([VERIFIED, { ...VERIFIED, canary: "true" }])(
  "auth-url is refused while its checks would bypass another Ingress's %j",
  (annotations) => {
    const cluster = createCluster()
      .nginx("a/check", "login.test", ["/check admin"], HTTPS)
      .nginx("a/shop", "shop.test", ["/ web"], { "auth-url": "https://login.test/check" });
    expect(cluster.request(URL)).toBe("a.web");
    expect(cluster.nginx("a/login", "login.test", ["/ admin"], annotations).request(URL)).toBe(500);
    expect(cluster.delete("Ingress a/login").request(URL)).toBe("a.web");
  },
);
