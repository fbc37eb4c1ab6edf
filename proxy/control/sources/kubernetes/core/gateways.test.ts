import { expect, test } from "vitest";
import { CONTROLLER, ruleTo, settingsOf, TranslatorFixture } from "../translator-fixture.ts";

test("a listener that is invalid for a while keeps its hostname, even across a restart", () => {
  const cluster = new TranslatorFixture().services("a/web", "b/web");
  cluster.gateway("b/g", [{ hostname: "b.test" }]).gateway("a/g", [{ hostname: "shop.test" }]);
  for (const own of ["a", "b"]) cluster.route(`${own}/r`, [], [ruleTo("web")], `${own}/g`).settle();
  cluster.gateway("b/g", [{ hostname: "shop.test" }]).settle();
  cluster.gateway("a/g", [{ hostname: "shop.test", port: 8080 }]);
  expect(cluster.request("http://shop.test/")).toBe(404);
  expect(cluster.restart().request("http://shop.test/")).toBe(404);
  cluster.gateway("a/g", [{ hostname: "shop.test" }]);
  expect(cluster.request("http://shop.test/")).toBe("a.web");
});

test("an invalid listener without a hostname does not keep other namespaces from theirs", () => {
  const cluster = new TranslatorFixture().gateway("b/g", [{ port: 8080 }]).services("a/web");
  cluster.settle();
  expect(cluster.ingress("a/shop", "shop.test").request("http://shop.test/")).toBe("a.web");
});

test("a listener reports a certificate for another name, until the Secret is corrected", () => {
  const cluster = new TranslatorFixture().put("Secret a/tls", { data: { names: "else.test" } });
  cluster.gateway("a/g", [{ hostname: "shop.test", secret: { name: "tls" } }]);
  expect(cluster.conditions("Gateway a/g")).toContain("CertificateMatches=False/NoMatchingName");
  cluster.put("Secret a/tls", { data: { names: "shop.test" } });
  expect(cluster.conditions("Gateway a/g").join()).not.toContain("CertificateMatches");
});

test("a listener with TLS options is not accepted", () => {
  const tls = { certificateRefs: [{ name: "tls" }], options: { "other.test/mtls": "on" } };
  const cluster = new TranslatorFixture().gateway("a/g", [{ protocol: "HTTPS", port: 443, tls }]);
  expect(cluster.conditions("Gateway a/g")).toContain("Accepted=False/UnsupportedValue");
});

test.each(["running", "down"])(
  "a Gateway whose class is deleted while the source is %s is reported until the class returns",
  (state) => {
    const cluster = new TranslatorFixture().gateway("a/g");
    cluster.settle();
    cluster.delete("GatewayClass patina");
    if (state === "down") cluster.restart();
    expect(cluster.conditions("Gateway a/g")).toContain("Programmed=Unknown/Pending");
    expect(cluster.translator.problems()).toEqual([
      expect.stringMatching(/^Gateway a\/g: The GatewayClass patina does not exist/),
    ]);
    cluster.put("GatewayClass patina", { spec: { controllerName: CONTROLLER } });
    expect(cluster.conditions("Gateway a/g")).not.toContain("Programmed=Unknown/Pending");
    expect(cluster.translator.problems()).toEqual([]);
  },
);

test.each([
  ["*.shop.test", "running"],
  ["*.shop.test", "down"],
  [undefined, "running"],
  [undefined, "down"],
])(
  "a listener for %s keeps its names from its guests while its class is missing and the source is %s",
  (hostname, state) => {
    const cluster = new TranslatorFixture().services("a/web", "infra/web");
    cluster.put("Secret infra/tls", { data: { names: "*.shop.test" } });
    cluster.put("Secret a/tls", { data: { names: "guest.shop.test" } });
    cluster.gateway("infra/main", [{ hostname, secret: { name: "tls" } }]);
    cluster.route("infra/www", ["www.shop.test"], [ruleTo("web")]).settle();
    cluster.ingress("a/guest", "guest.shop.test", { spec: { tls: [{ secretName: "tls" }] } });
    cluster.settle();
    cluster.delete("GatewayClass patina");
    if (state === "down") cluster.restart();
    expect(cluster.request("https://www.shop.test/")).toBe(404);
    expect(cluster.published("certificates")).toEqual([]);
    cluster.put("GatewayClass patina", { spec: { controllerName: CONTROLLER } });
    expect(cluster.request("https://www.shop.test/")).toBe("infra.web");
    expect(cluster.request("https://guest.shop.test/")).toBe("a.web");
    expect(cluster.published("certificates")).toEqual(["*.shop.test"]);
  },
);

test("a guest's certificate is not stored while its listener's Secret is missing", () => {
  const cluster = new TranslatorFixture().services("a/web");
  cluster.put("Secret a/tls", { data: { names: "guest.shop.test" } });
  cluster.gateway("infra/main", [{ hostname: "*.shop.test", secret: { name: "tls" } }]).settle();
  cluster.ingress("a/guest", "guest.shop.test", { spec: { tls: [{ secretName: "tls" }] } });
  expect(cluster.published("certificates")).toEqual([]);
  expect(cluster.objects.get("Ingress a/guest")?.status).toMatchObject({
    loadBalancer: { ingress: [{ ports: [{ port: 443, error: "CertificateConflict" }] }] },
  });
  cluster.put("Secret infra/tls", { data: { names: "www.shop.test" } });
  expect(cluster.published("certificates")).toEqual(["guest.shop.test", "www.shop.test"]);
});

test("another controller's Gateway keeps its status although its class does not exist", () => {
  const conditions = [{ type: "Programmed", status: "True", reason: "Programmed", message: "" }];
  const spec = { gatewayClassName: "other", listeners: [] };
  const cluster = new TranslatorFixture().put("Gateway a/g", { spec, status: { conditions } });
  expect(cluster.conditions("Gateway a/g")).toEqual(["Programmed=True/Programmed"]);
  expect(cluster.translator.problems()).toEqual([]);
});

test.each(["running", "restarted"])(
  "a listener that is added while its class is missing keeps its names from its guests when the source is %s",
  (state) => {
    const cluster = new TranslatorFixture().services("a/web", "infra/web");
    cluster.gateway("infra/main", [{ hostname: "other.test" }]).settle();
    cluster.delete("GatewayClass patina").settle();
    cluster.gateway("infra/main", [{ hostname: "other.test" }, { hostname: "*.shop.test" }]);
    cluster.route("infra/www", ["www.shop.test"], [ruleTo("web")]).settle();
    cluster.ingress("a/guest", "guest.shop.test").settle();
    if (state === "restarted") cluster.restart().settle();
    cluster.put("GatewayClass patina", { spec: { controllerName: CONTROLLER } });
    expect(cluster.request("http://www.shop.test/")).toBe("infra.web");
    expect(cluster.request("http://guest.shop.test/")).toBe("a.web");
  },
);

test("a conflicted listener does not gain its hostname while its class is missing", () => {
  const cluster = new TranslatorFixture().services("a/web");
  cluster.gateway("b/g", [{ hostname: "shop.test" }]).settle();
  cluster
    .gateway("c/g", [{ hostname: "c.test" }, { hostname: "shop.test", from: "Same" }])
    .settle();
  cluster.delete("GatewayClass patina").settle();
  cluster.delete("Gateway b/g").settle();
  expect(cluster.ingress("a/shop", "shop.test").request("http://shop.test/")).toBe("a.web");
  expect(cluster.restart().request("http://shop.test/")).toBe("a.web");
});

test("with saved claims, two Gateways that are edited while the source is down keep their hostnames", () => {
  const cluster = new TranslatorFixture().services("a/web", "b/web");
  cluster.gateway("b/g", [{ hostname: "b.test" }]).gateway("a/g", [{ hostname: "shop.test" }]);
  for (const own of ["a", "b"]) cluster.route(`${own}/r`, [], [ruleTo("web")], `${own}/g`).settle();
  cluster.restart({ hasSavedClaims: true });
  cluster.gateway("b/g", [{ hostname: "shop.test" }]);
  cluster.gateway("a/g", [{ hostname: "shop.test" }, { hostname: "a.test" }]);
  expect(cluster.request("http://shop.test/")).toBe("a.web");
});

test("with saved claims, a Secret that is edited while the source is down takes no certificate name", () => {
  const address_pool = ["192.0.2.1", "192.0.2.2", "192.0.2.3"];
  const cluster = new TranslatorFixture(settingsOf({ address_pool }));
  for (const own of ["b", "c"]) {
    cluster.put(`Secret ${own}/tls`, { data: { names: `${own}.test` } });
    cluster.gateway(`${own}/g`, [{ secret: { name: "tls" } }]).settle();
  }
  cluster.restart({ hasSavedClaims: true });
  cluster.put("Secret b/tls", { data: { names: "b.test c.test" } }).settle();
  expect(cluster.outputs.get("certificates/c.test")?.body).toEqual({ names: "c.test" });
});

test.each([
  ["requests", "ExternalAuth"],
  ["requests", "ExtensionRef"],
  ["connection", "Future"],
])(
  "a listener whose filters.%s has an %s filter is rejected, and serves nothing",
  (phase, type) => {
    const cluster = new TranslatorFixture().services("infra/web");
    const withFilters = (filters: object) =>
      cluster.gateway("infra/main", [
        { hostname: "admin.test", filters },
        { hostname: "www.test" },
      ]);
    withFilters({ [phase]: [{ type }] }).route("infra/r", [], [ruleTo("web")]);
    expect(cluster.request("http://admin.test/")).toBe(404);
    expect(cluster.request("http://www.test/")).toBe("infra.web");
    expect(cluster.conditions("Gateway infra/main")).toContain("Accepted=False/UnsupportedValue");
    expect(cluster.translator.problems().join()).toContain(`The filter ${type} is not supported`);
    expect(withFilters({ [phase]: [] }).request("http://admin.test/")).toBe("infra.web");
  },
);

test.each([
  ["a filter", { filters: { requests: [{ type: "ExternalAuth" }] } }],
  ["TLS options", { tls: { options: { "other.test/mtls": "on" } } }],
])("a wider listener does not serve the hostname of a listener with %s", (_title, fields) => {
  const cluster = new TranslatorFixture().services("infra/web");
  cluster.gateway("infra/main", [
    { hostname: "admin.shop.test", ...fields },
    { hostname: "*.shop.test" },
  ]);
  cluster.route("infra/r", [], [ruleTo("web")]);
  expect(cluster.request("http://www.shop.test/")).toBe("infra.web");
  expect(cluster.request("http://admin.shop.test/")).toBe(404);
});

test("a Gateway that requests a cluster-internal address is rejected, and serves nothing", () => {
  const cluster = new TranslatorFixture().services("infra/web");
  const withScope = (routability: string) =>
    cluster.gateway("infra/main", [{}], { addresses: [{ type: "IPAddress", routability }] });
  withScope("Cluster").route("infra/r", ["shop.test"], [ruleTo("web")]);
  expect(cluster.request("http://shop.test/")).toBe(404);
  expect(cluster.conditions("Gateway infra/main")).toContain("Accepted=False/UnsupportedAddress");
  expect(withScope("").request("http://shop.test/")).toBe("infra.web");
});

test("a ListenerSet's route is not served by a Gateway of the same name, which lacks its filters", () => {
  const cluster = new TranslatorFixture().services("infra/web").gateway("infra/main");
  const parentRefs = [{ kind: "ListenerSet", name: "main" }];
  cluster.put("HTTPRoute infra/r", { spec: { parentRefs, rules: [ruleTo("web")] } });
  expect(cluster.request("http://shop.test/")).toBe(404);
});

test("a rule with retry is served, and its route's status lists the ignored fields", () => {
  const cluster = new TranslatorFixture().services("infra/web").gateway("infra/main");
  const withRetries = (...retries: object[]) =>
    cluster.route(
      "infra/r",
      ["shop.test"],
      retries.map((retry) => ruleTo("web", "/", { retry })),
    );
  withRetries({ codes: [503], attempts: 3, backoff: "1s" }, {}, { codes: [], attempts: 0 });
  expect(cluster.request("http://shop.test/")).toBe("infra.web");
  const accepted = ["Accepted=True/Accepted", "ResolvedRefs=True/ResolvedRefs"];
  expect(cluster.conditions("HTTPRoute infra/r")).toEqual([
    ...accepted,
    "RetryApplied=False/UnsupportedValue",
  ]);
  expect(JSON.stringify(cluster.objects.get("HTTPRoute infra/r")?.status)).toContain(
    "rules[0].retry (codes, attempts, backoff), rules[2].retry (attempts).",
  );
  expect(withRetries({}).conditions("HTTPRoute infra/r")).toEqual(accepted);
});
