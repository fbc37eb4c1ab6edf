import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { roundsOf } from "#tests/support/rounds.ts";
import { CONTROLLER, grant, ruleTo, settingsOf, TranslatorFixture } from "../translator-fixture.ts";

const POOL = { address_pool: ["192.0.2.1", "192.0.2.2", "192.0.2.3"] };

/** Returns a cluster with a shared Gateway, and a Service `web` in the namespaces `a` and `b`. */
function shared(settings = settingsOf()): TranslatorFixture {
  return new TranslatorFixture(settings).gateway("infra/main").services("a/web", "b/web");
}

describe("routes", () => {
  test("a request falls through from the routes of its hostname to those of wider names, and then gets 404", () => {
    const cluster = shared().services("a/wide", "a/any");
    cluster.route("a/exact", ["x.shop.test"], [ruleTo("web", "/a")]);
    cluster.route("a/wide", ["*.test"], [ruleTo("wide", "/a/b"), ruleTo("wide", "/b")]);
    cluster.route("a/any", [], [ruleTo("any", "/c")]);
    const results = ["/a/b", "/b", "/c", "/d"].map((path) =>
      cluster.request(`http://x.shop.test${path}`),
    );
    expect(results).toEqual(["a.web", "a.wide", "a.any", 404]);
    expect(cluster.request("http://192.0.2.1/c")).toBe("a.any");
    expect(cluster.request("https://x.shop.test/a")).toBe(404);
    expect(cluster.published("hostnames")).toEqual(["*", "**.test", "x.shop.test"]);
  });

  test("a listener with a hostname keeps its requests from the routes of a wider listener", () => {
    const cluster = shared().gateway("infra/main", [{}, { hostname: "admin.test", from: "Same" }]);
    cluster.route("b/any", [], [ruleTo("web")]).route("b/admin", ["admin.test"], [ruleTo("web")]);
    expect(cluster.request("http://admin.test/")).toBe(404);
    expect(cluster.request("http://other.test/")).toBe("b.web");
  });

  test("a Service in another namespace gets requests only while a ReferenceGrant permits it", () => {
    const cluster = shared().route("a/shop", ["shop.test"], [ruleTo("b/web")]);
    cluster.put("ReferenceGrant a/own", grant("HTTPRoute", "a", "Service"));
    cluster.put("ReferenceGrant b/other", grant("HTTPRoute", "c", "Service"));
    expect(cluster.request("http://shop.test/")).toBe(500);
    expect(cluster.conditions("HTTPRoute a/shop")).toContain("ResolvedRefs=False/RefNotPermitted");
    expect(
      cluster
        .put("ReferenceGrant b/g", grant("HTTPRoute", "a", "Service"))
        .request("http://shop.test/"),
    ).toBe("b.web");
    expect(cluster.delete("ReferenceGrant b/g").request("http://shop.test/")).toBe(500);
  });

  test("a namespace's routes follow its labels under a listener's selector", () => {
    const selector = { matchExpressions: [{ key: "tier", operator: "NotIn", values: ["test"] }] };
    const cluster = shared().gateway("infra/main", [
      { allowedRoutes: { namespaces: { from: "Selector", selector } } },
    ]);
    expect(cluster.route("a/shop", [], [ruleTo("web")]).request("http://shop.test/")).toBe(404);
    expect(cluster.put("Namespace a", {}).request("http://shop.test/")).toBe("a.web");
    cluster.put("Namespace a", { metadata: { labels: { tier: "test" } } });
    expect(cluster.request("http://shop.test/")).toBe(404);
    expect(cluster.conditions("HTTPRoute a/shop")).toContain(
      "Accepted=False/NotAllowedByListeners",
    );
  });

  const regex = (value: string) => ({ type: "RegularExpression", value });
  const setHeader = (name: string) => ({
    type: "RequestHeaderModifier",
    requestHeaderModifier: { set: [{ name, value: "x" }] },
  });
  test.each([
    ["an unknown filter", { filters: [{ type: "ExternalAuth" }] }],
    ["a header that the edge manages", { filters: [setHeader("X-Forwarded-For")] }],
    [
      "a filter on a backend",
      { backendRefs: [{ name: "web", port: 80, filters: [setHeader("x")] }] },
    ],
    ["a lookahead in its path", { matches: [{ path: regex("^/admin/(?!a)") }] }],
    [
      "an invalid regular expression for a header",
      { matches: [{ path: { value: "/admin" }, headers: [{ name: "x", ...regex("(") }] }] },
    ],
    [
      "a header value that is too long",
      {
        matches: [
          { path: { value: "/admin" }, headers: [{ name: "x", value: "x".repeat(2_000) }] },
        ],
      },
    ],
  ])(
    "a rule with %s responds with 500 instead of falling through, and is reported",
    (_name, fields) => {
      const cluster = shared().route(
        "a/shop",
        ["shop.test"],
        [ruleTo("web"), ruleTo("web", "/admin", fields)],
      );
      expect(cluster.request("http://shop.test/admin/users")).toBe(500);
      expect(cluster.request("http://shop.test/public")).toBe("a.web");
      expect(cluster.conditions("HTTPRoute a/shop")).toContain(
        "PartiallyInvalid=True/UnsupportedValue",
      );
      expect(cluster.translator.problems()).toEqual([
        expect.stringMatching(/^HTTPRoute a\/shop: .*rules\[1\]/),
      ]);
      cluster.route("a/shop", ["shop.test"], [ruleTo("web")]);
      expect(cluster.conditions("HTTPRoute a/shop")).toEqual([
        "Accepted=True/Accepted",
        "ResolvedRefs=True/ResolvedRefs",
      ]);
    },
  );

  test.each([
    ["X-Forwarded-Proto", "the header x-forwarded-proto cannot be changed"],
    ["Host", "use a URLRewrite filter"],
  ])("the report of a filter that sets %s names the cause", (name, text) => {
    const rule = ruleTo("web", "/", { filters: [setHeader(name)] });
    const cluster = shared().route("a/shop", ["shop.test"], [rule]);
    expect(cluster.request("http://shop.test/")).toBe(500);
    expect(cluster.translator.problems()).toEqual([expect.stringContaining(text)]);
  });

  test.each([
    ["has an invalid one too", ruleTo("web", "/", { matches: [{ path: regex("/img/(?!a)") }] })],
    ["has the prefix with a trailing slash", ruleTo("web", "/api/")],
    ["has the prefix in another spelling", ruleTo("web", "/%61pi")],
  ])("an invalid expression does not fall through to an older route that %s", (_name, rule) => {
    const cluster = shared().route("a/old", ["shop.test"], [ruleTo("web"), rule]);
    const matches = ["/admin(?!a).*", "/api/v[0-9]+/admin(?!a)"].map((path) => ({
      path: regex(path),
    }));
    const rules = matches.map((match) => ruleTo("web", "/", { matches: [match] }));
    cluster.route("a/new", ["shop.test"], rules);
    for (const path of ["/admin/x", "/api/v1/admin"])
      expect(cluster.request(`http://shop.test${path}`), path).toBe(500);
  });

  test("an older route with an invalid expression that may match any path does not break another's route", () => {
    const cluster = shared().route(
      "a/php",
      ["shop.test"],
      [ruleTo("web", "/", { matches: [{ path: regex(".*(?<!a)\\.php") }] })],
    );
    expect(cluster.request("http://shop.test/")).toBe(500);
    expect(cluster.conditions("HTTPRoute a/php")).toContain("Accepted=False/UnsupportedValue");
    expect(
      cluster.route("b/shop", ["shop.test"], [ruleTo("web")]).request("http://shop.test/"),
    ).toBe("b.web");
  });

  test("a namespace that exceeds a hostname's size limit loses only its own newest routes, which get 500", () => {
    const cluster = shared().route("a/root", ["shop.test"], [ruleTo("web")]);
    const headers = Array.from({ length: 16 }, (_, at) => ({
      name: `h${at}`,
      value: "x".repeat(1_000),
    }));
    for (let at = 0; at < 40; at++) {
      const matches = [{ path: { value: `/a${at}` } }, { path: { value: `/a${at}/x` }, headers }];
      cluster.route(`a/big${at}`, ["shop.test"], [ruleTo("web", "/", { matches })]);
    }
    cluster.route("b/small", ["shop.test"], [ruleTo("web", "/b")]);
    const results = ["/", "/a0", "/a39", "/b"].map((path) =>
      cluster.request(`http://shop.test${path}`),
    );
    expect(results).toEqual(["a.web", "a.web", 500, "b.web"]);
    expect(cluster.conditions("HTTPRoute a/big39")).toContain("Programmed=False/TooLarge");
    expect(cluster.conditions("HTTPRoute a/big0")).toHaveLength(2);
  });

  test("names that are too long for an ID get different IDs", () => {
    const [namespace, prefix] = ["n".repeat(63), "s".repeat(62)];
    const cluster = shared().services(`${namespace}/${prefix}1`, `${namespace}/${prefix}2`);
    for (const last of ["1", "2"])
      cluster.route(
        `${namespace}/r${last}`,
        [`${namespace}.${namespace}.x${last}`],
        [ruleTo(prefix + last)],
      );
    expect(cluster.published("apps")).toHaveLength(4);
  });

  test("with domains, a route without hostnames serves only those domains, and other hostnames are rejected", () => {
    const cluster = shared(settingsOf({ domains: ["shop.test"] }));
    cluster.route("a/any", [], [ruleTo("web")]).route("b/evil", ["myshop.test"], [ruleTo("web")]);
    expect(cluster.published("hostnames")).toEqual(["**.shop.test", "shop.test"]);
    expect(cluster.conditions("HTTPRoute b/evil")).toContain(
      "Accepted=False/NoMatchingListenerHostname",
    );
  });
});

describe("hostnames of several namespaces", () => {
  test.each(["shop.test", "*.test", undefined])(
    "an older Gateway that is edited to listen on %s cannot take another namespace's hostname, even after a restart",
    (hostname) => {
      const cluster = new TranslatorFixture().services("a/web", "b/web");
      cluster
        .gateway("b/old", [{ hostname: "b.example" }])
        .route("b/any", [], [ruleTo("web", "/pay")], "b/old");
      cluster
        .gateway("a/new", [{ hostname: "shop.test" }])
        .route("a/any", [], [ruleTo("web")], "a/new");
      cluster.settle();
      cluster.gateway("b/old", [{ hostname }]);
      expect(cluster.request("http://shop.test/pay")).toBe("a.web");
      expect(cluster.conditions("Gateway b/old")).toContain("Conflicted=True/HostnameConflict");
      expect(cluster.restart().request("http://shop.test/pay")).toBe("a.web");
      expect(cluster.delete("Gateway a/new").request("http://shop.test/pay")).toBe("b.web");
    },
  );

  test("a Gateway that is edited while the source is down cannot take another namespace's hostname", () => {
    const cluster = new TranslatorFixture()
      .services("a/web")
      .gateway("b/old", [{ hostname: "b.test" }]);
    cluster
      .gateway("a/new", [{ hostname: "shop.test" }])
      .route("a/any", [], [ruleTo("web")], "a/new");
    cluster.settle();
    expect(
      cluster
        .gateway("b/old", [{ hostname: "shop.test" }])
        .restart()
        .request("http://shop.test/"),
    ).toBe("a.web");
  });

  test("Gateways with addresses from the pool have separate routes, and keep their addresses after a restart", () => {
    const cluster = new TranslatorFixture(settingsOf(POOL))
      .services("a/web", "b/web")
      .gateway("c/gone");
    cluster.gateway("a/g").route("a/any", [], [ruleTo("web")], "a/g");
    cluster.gateway("b/g").route("b/any", ["shop.test"], [ruleTo("web")], "b/g");
    expect(cluster.conditions("Gateway b/g")).toContain("Programmed=False/AddressNotAssigned");
    const results = () =>
      POOL.address_pool.map((address) => cluster.request("http://shop.test/", { address }));
    expect(results()).toEqual([404, 404, "a.web"]);
    cluster.delete("Gateway c/gone").restart();
    expect(results()).toEqual([404, "b.web", "a.web"]);
  });

  test.each([
    ["an address that the edges do not have", { addresses: [{ value: "10.0.0.1" }] }],
    ["client certificates", { tls: { frontend: {} } }],
    ["parameters", { infrastructure: { parametersRef: { name: "x" } } }],
  ])("a Gateway that requests %s serves nothing", (_name, spec) => {
    const cluster = shared().put("Secret infra/tls", { data: { names: "shop.test" } });
    cluster
      .gateway("infra/main", [{ secret: { name: "tls" } }])
      .route("a/any", [], [ruleTo("web")]);
    expect(cluster.request("https://shop.test/")).toBe("a.web");
    expect(
      cluster
        .gateway("infra/main", [{ secret: { name: "tls" } }], spec)
        .request("https://shop.test/"),
    ).toBe(404);
    expect(cluster.conditions("Gateway infra/main").join()).toContain("Programmed=False");
  });

  test("a Gateway on another address cannot override a namespace's certificate, or use its Secret", () => {
    const cluster = new TranslatorFixture(settingsOf(POOL));
    cluster
      .put("Secret b/tls", { data: { names: "b.example" } })
      .gateway("b/g", [{ secret: { name: "tls" } }]);
    cluster
      .put("Secret a/tls", { data: { names: "*.shop.test" } })
      .gateway("a/g", [{ secret: { name: "tls" } }]);
    cluster.settle();
    cluster.put("Secret b/tls", { data: { names: "b.example www.shop.test *.shop.test" } });
    expect(cluster.published("certificates")).toEqual(["*.shop.test", "b.example"]);
    expect(cluster.outputs.get("certificates/*.shop.test")?.body).toEqual({ names: "*.shop.test" });
    cluster.restart().settle();
    expect(cluster.outputs.get("certificates/*.shop.test")?.body).toEqual({ names: "*.shop.test" });
    cluster.gateway("b/g", [{ secret: { name: "tls", namespace: "a" } }]);
    expect(cluster.conditions("Gateway b/g")).toContain("ResolvedRefs=False/RefNotPermitted");
  });
});

describe("Ingresses", () => {
  const withServices = () => new TranslatorFixture().services("a/web", "b/web");

  test("an older Ingress that is edited cannot take another namespace's host, even after a restart", () => {
    const cluster = withServices().ingress("b/old", "b.test").ingress("a/new", "shop.test");
    cluster.settle();
    expect(cluster.ingress("b/old", "shop.test").request("https://shop.test/")).toBe("a.web");
    expect(cluster.restart().request("http://shop.test/")).toBe("a.web");
    expect(cluster.translator.problems()).toEqual([
      expect.stringContaining("Ingress b/old: shop.test overlaps"),
    ]);
  });

  test.each<[string, (cluster: TranslatorFixture, host: string) => unknown]>([
    ["Ingress", (cluster, host) => cluster.ingress("b/old", host)],
    ["Gateway", (cluster, hostname) => cluster.gateway("b/old", [{ hostname, from: "Same" }])],
  ])(
    "an older %s that is edited while the source is down cannot take an Ingress's host",
    (_kind, claim) => {
      const cluster = withServices();
      claim(cluster, "b.test");
      cluster.ingress("a/new", "shop.test").settle();
      claim(cluster.restart(), "shop.test");
      expect(cluster.request("http://shop.test/")).toBe("a.web");
    },
  );

  test("edits while the source is down displace neither a guest Ingress nor the listener that admits it", () => {
    const cluster = shared().ingress("b/old", "b.test").ingress("a/new", "shop.test");
    cluster.route("b/other", ["other.test"], [ruleTo("web")]).settle();
    cluster.restart().ingress("b/old", "shop.test").gateway("infra/main");
    expect(cluster.request("http://shop.test/")).toBe("a.web");
    expect(cluster.request("http://other.test/")).toBe("b.web");
  });

  test("an Ingress keeps its host after a restart although the edges have no address for its status", () => {
    const cluster = new TranslatorFixture(settingsOf({ service: "patina/patina" }));
    cluster.services("a/web", "b/web").ingress("b/old", "b.test").ingress("a/new", "shop.test");
    cluster.settle();
    cluster.ingress("b/old", "shop.test").settle();
    expect(cluster.restart().request("http://shop.test/")).toBe("a.web");
  });

  test("an Ingress without a host receives no request for another namespace's host", () => {
    const paths = [
      {
        path: "/a",
        pathType: "Exact",
        backend: { service: { name: "web", port: { number: 80 } } },
      },
    ];
    const cluster = withServices().ingress("b/any", undefined);
    cluster.ingress("a/shop", "", { spec: { rules: [{ host: "shop.test", http: { paths } }] } });
    const urls = ["shop.test/a", "shop.test/a/b", "other.test/"];
    expect(urls.map((url) => cluster.request(`http://${url}`))).toEqual(["a.web", 404, "b.web"]);
  });

  test("an Ingress without a host keeps its certificate after a restart without saved claims", () => {
    const cluster = withServices();
    cluster.put("Secret a/tls", { data: { names: "z.test" } });
    cluster.ingress("a/i", undefined, { spec: { tls: [{ secretName: "tls" }] } }).settle();
    cluster.put("Secret b/tls", { data: { names: "z.test b.example" } });
    cluster.gateway("b/g", [{ hostname: "*.test", secret: { name: "tls" } }]).settle();
    cluster.restart().settle();
    expect(cluster.outputs.get("certificates/z.test")?.body).toEqual({ names: "z.test" });
  });

  test("an Ingress's wildcard matches one label", () => {
    const cluster = withServices().ingress("a/wide", "*.shop.test");
    expect(cluster.request("http://x.shop.test/")).toBe("a.web");
    expect(cluster.request("http://x.y.shop.test/")).toBe(404);
  });

  test("an Ingress can use a Gateway's hostname only if the listener admits its namespace", () => {
    const cluster = withServices()
      .gateway("infra/main", [{ from: "Same" }])
      .ingress("a/shop", "shop.test");
    expect(cluster.request("http://shop.test/")).toBe(404);
    expect(
      cluster.gateway("infra/main", [{}, { hostname: "*.test" }]).request("http://shop.test/"),
    ).toBe("a.web");
    expect(cluster.restart().conditions("Gateway infra/main").join()).not.toContain(
      "HostnameConflict",
    );
  });

  test("a new Gateway that admits all namespaces cannot take an Ingress's host", () => {
    const cluster = withServices().ingress("a/shop", "shop.test");
    cluster.settle();
    cluster.gateway("b/g").route("b/pay", ["shop.test"], [ruleTo("web", "/pay")], "b/g");
    expect(cluster.request("http://shop.test/pay")).toBe("a.web");
    expect(cluster.restart().request("http://shop.test/pay")).toBe("a.web");
  });

  test.each([undefined, "*.test", "shop.test"])(
    "a new listener for %s in the operator's namespace shares the host of an Ingress that it admits",
    (hostname) => {
      const cluster = withServices().ingress("a/shop", "shop.test");
      cluster.settle();
      cluster.gateway("patina/g", [{ hostname }]);
      cluster.route("b/pay", ["shop.test"], [ruleTo("web", "/pay")], "patina/g");
      const results = () => ["/", "/pay"].map((path) => cluster.request(`http://shop.test${path}`));
      expect(results()).toEqual(["a.web", "b.web"]);
      cluster.restart();
      expect(results()).toEqual(["a.web", "b.web"]);
    },
  );

  test.each([{ from: "Same" }, { hostname: "x.shop.test" }])(
    "a new listener with %j in the operator's namespace does not evict a wildcard Ingress",
    (listener) => {
      const cluster = withServices().ingress("a/shop", "*.shop.test");
      cluster.settle();
      expect(cluster.gateway("patina/g", [listener]).request("http://y.shop.test/")).toBe("a.web");
      expect(cluster.conditions("Gateway patina/g")).toContain("Accepted=False/HostnameConflict");
    },
  );

  test("an Ingress with another controller's access annotation responds with 500", () => {
    const annotations = { "haproxy.org/allow-list": "10.0.0.0/8" };
    expect(
      withServices().ingress("a/shop", "shop.test", { annotations }).request("http://shop.test/"),
    ).toBe(500);
  });

  test("an Ingress of another class is neither published nor given a status", () => {
    const cluster = withServices().ingress("a/shop", "shop.test", {
      spec: { ingressClassName: "nginx" },
    });
    expect(cluster.published("hostnames")).toEqual([]);
    expect(cluster.objects.get("Ingress a/shop")?.status).toBeUndefined();
  });
});

describe("endpoints", () => {
  const withRoute = (settings = settingsOf()) =>
    shared(settings).route("a/shop", ["shop.test"], [ruleTo("web")]);

  test("an endpoint must be a pod of its namespace or in an external network, and never a local address", () => {
    const cluster = withRoute(
      settingsOf({ external_networks: ["10.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16"] }),
    );
    cluster.endpoints("b/web", ["10.0.0.2"]).endpoints("a/web", ["10.0.0.1"]);
    cluster.put("Pod a/done", { status: { phase: "Succeeded", podIPs: [{ ip: "10.0.0.2" }] } });
    const addresses = ["10.0.0.1", "10.0.0.2", "10.9.9.9", "192.0.2.1", "127.0.0.1", "169.254.1.1"];
    expect(cluster.endpoints("a/web", addresses, { createsPods: false }).published()).toEqual([
      "10.0.0.1",
      "10.9.9.9",
    ]);
    expect(cluster.translator.problems()).toEqual([expect.stringContaining("4 of its endpoints")]);
  });

  test("an address that another namespace's pod has taken over is removed before its EndpointSlice changes", () => {
    const cluster = withRoute().endpoints("a/web", ["10.0.0.1"]);
    cluster.put("Pod a/10.0.0.1", {
      metadata: { deletionTimestamp: "now" },
      status: { podIPs: [{ ip: "10.0.0.1" }] },
    });
    expect(cluster.published()).toEqual(["10.0.0.1"]);
    expect(cluster.endpoints("b/web", ["10.0.0.1"]).published()).toEqual([]);
  });

  test.each([
    ["the type ExternalName", "Service a/web", { type: "ExternalName", ports: [{ port: 80 }] }],
    ["the protocol https", "Service a/web", { ports: [{ port: 80, appProtocol: "https" }] }],
    [
      "a BackendTLSPolicy without a CA",
      "BackendTLSPolicy a/tls",
      { targetRefs: [{ kind: "Service", name: "web" }], validation: { hostname: "web" } },
    ],
  ])("a Service with %s gets no requests", (_name, id, spec) => {
    expect(withRoute().put(id, { spec }).request("http://shop.test/")).toBe(500);
  });

  test("a terminating endpoint stays until the edges have its only replacement, or for at most ten seconds", () => {
    const cluster = withRoute().endpoints("a/web", ["10.0.0.1"]);
    cluster.settle();
    cluster.nowMs = 60_000;
    expect(cluster.endpoints("a/web", ["10.0.0.1!", "10.0.0.2"]).published()).toEqual([
      "10.0.0.1",
      "10.0.0.2",
    ]);
    expect(cluster.translator.deadlineMs()).toBe(70_000);
    cluster.nowMs = 70_000;
    expect(cluster.published()).toEqual(["10.0.0.2"]);
    const { awaited } = cluster.endpoints("a/web", ["10.0.0.2!", "10.0.0.3"]).settle();
    expect(awaited).toMatchObject([{ machineId: expect.stringContaining(":10.0.0.3:") }]);
    cluster.translator.confirm(awaited[0]!);
    expect(cluster.published()).toEqual(["10.0.0.3"]);
    expect(cluster.translator.deadlineMs()).toBe(Infinity);
  });

  test("a Service with only terminating endpoints uses them until it fails over, which a ready endpoint resets", () => {
    const cluster = withRoute().endpoints("a/web", ["10.0.0.1!"]);
    const { terminating } = cluster.settle();
    expect(terminating).toEqual([{ key: "a.web.80", appId: "k8s:service:a.web.80" }]);
    expect(cluster.published()).toEqual(["10.0.0.1"]);
    cluster.translator.failOver("a.web.80");
    expect(cluster.published()).toEqual([]);
    expect(cluster.endpoints("a/web", ["10.0.0.2"]).published()).toEqual(["10.0.0.2"]);
    expect(cluster.endpoints("a/web", ["10.0.0.2!"]).published()).toEqual(["10.0.0.2"]);
  });

  test("a Service's machines outlive its last route briefly, and are then removed", () => {
    const cluster = withRoute().endpoints("a/web", ["10.0.0.1"]);
    cluster.settle();
    expect(cluster.delete("HTTPRoute a/shop").published()).toEqual(["10.0.0.1"]);
    cluster.nowMs = cluster.translator.deadlineMs();
    cluster.settle();
    expect([...cluster.outputs.keys()]).toEqual([]);
  });
});

describe("statuses", () => {
  test("another controller's entries keep their content and position, and only ours are removed", () => {
    const foreign = {
      parentRef: { name: "other" },
      controllerName: "other.test/gateway",
      conditions: [],
    };
    const cluster = shared().route("a/shop", [], [ruleTo("web")]);
    cluster.settle();
    const parentsOf = () =>
      (cluster.objects.get("HTTPRoute a/shop")!.status as { parents: object[] }).parents;
    const [own] = parentsOf();
    expect(own).toMatchObject({ controllerName: CONTROLLER });
    const route = cluster.objects.get("HTTPRoute a/shop")!;
    cluster.put("HTTPRoute a/shop", { ...route, status: { parents: [own, foreign] } });
    expect(cluster.settle().statuses.size).toBe(0);
    cluster.delete("Gateway infra/main").settle();
    expect(parentsOf()).toEqual([foreign]);
  });

  test("a route reports that none of its listeners is serving, until one is", () => {
    const cluster = shared().gateway("infra/main", [{ port: 8080 }, { secret: { name: "none" } }]);
    cluster.route("a/shop", ["shop.test"], [ruleTo("web")]);
    expect(cluster.conditions("HTTPRoute a/shop")).toContain(
      "Programmed=False/ListenersNotServing",
    );
    expect(cluster.gateway("infra/main").conditions("HTTPRoute a/shop")).toHaveLength(2);
  });

  test("a route reports a hostname that could not be published, until it has been", () => {
    const cluster = shared().route("a/shop", ["shop.test"], [ruleTo("web")]);
    cluster.translator.setFailure("hostnames/shop.test", "taken");
    expect(cluster.conditions("HTTPRoute a/shop")).toContain("Programmed=False/NotPublished");
    cluster.translator.setFailure("hostnames/shop.test", null);
    expect(cluster.conditions("HTTPRoute a/shop")).toHaveLength(2);
  });
});

describe("incremental translation", () => {
  test("among 300 routes, a changed EndpointSlice runs one task and a new route only a few", () => {
    const cluster = shared();
    for (let at = 0; at < 300; at++)
      cluster.services(`a/s${at}`).route(`a/r${at}`, [`h${at}.test`], [ruleTo(`s${at}`)]);
    cluster.settle();
    const changes = cluster.endpoints("a/s7", ["10.0.0.1"]).settle();
    expect([changes.taskCount, changes.outputs.size, changes.statuses.size]).toEqual([1, 1, 0]);
    expect(cluster.route("a/new", ["new.test"], [ruleTo("web")]).settle().taskCount).toBe(5);
    expect(cluster.restart().settle().statuses.size).toBe(0);
  });

  test("after any sequence of changes, a restart publishes the same objects and writes no status", async () => {
    const namespace = fc.constantFrom("a", "b", "patina");
    const host = fc.constantFrom(undefined, "*.test", "*.x.test", "x.test", "y.x.test");
    const step = fc.record({
      action: fc.nat(10),
      own: namespace,
      other: namespace,
      host,
      flag: fc.boolean(),
    });
    const check = fc.property(
      fc.array(step, { maxLength: 25, size: "max" }),
      fc.boolean(),
      (steps, hasPool) => {
        const cluster = new TranslatorFixture(settingsOf(hasPool ? POOL : {}));
        for (const { action, own, other, host: hostname, flag } of steps) {
          const actions = [
            () => cluster.gateway(`${own}/g`, [{ hostname, from: flag ? "All" : "Same" }]),
            () =>
              cluster.gateway(`${own}/g`, [
                { hostname, secret: { name: "tls", namespace: other } },
                {},
              ]),
            () =>
              cluster.route(
                `${own}/r${flag}`,
                hostname ? [hostname] : [],
                [ruleTo(`${other}/web`)],
                `${other}/g`,
              ),
            () => cluster.route(`${own}/s`, [], [ruleTo("web", "/s")], `${own}/g`),
            () =>
              cluster.ingress(`${own}/i`, hostname, {
                spec: { tls: flag ? [{ secretName: "tls" }] : [] },
              }),
            () =>
              cluster
                .services(`${own}/web`)
                .endpoints(`${own}/web`, [flag ? "10.0.0.1" : "10.0.0.2"]),
            () => cluster.put(`Secret ${own}/tls`, { data: { names: hostname ?? "z.test" } }),
            () =>
              cluster.put(
                `ReferenceGrant ${own}/g`,
                flag ? grant("HTTPRoute", other, "Service") : grant("Gateway", other, "Secret"),
              ),
            () => cluster.delete(flag ? `Gateway ${own}/g` : `Ingress ${own}/i`),
            () => cluster.delete(flag ? `Service ${own}/web` : `HTTPRoute ${own}/s`),
            () =>
              flag
                ? cluster.put("GatewayClass patina", { spec: { controllerName: CONTROLLER } })
                : cluster.delete("GatewayClass patina"),
          ];
          actions[action]!().settle();
        }
        cluster.nowMs += 60_000;
        cluster.settle();
        const before = new Map(cluster.outputs);
        expect([...cluster.restart().settle().statuses]).toEqual([]);
        expect(cluster.outputs).toEqual(before);
      },
    );
    await fc.assert(check, {
      numRuns: roundsOf("PATINA_KUBERNETES_ROUNDS", { usual: 200, full: 5_000 }),
    });
  });
});
