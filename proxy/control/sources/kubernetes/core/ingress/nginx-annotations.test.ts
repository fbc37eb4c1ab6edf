import { describe, expect, test } from "vitest";
import { success } from "#base/result.ts";
import { settingsOf, TranslatorFixture } from "../../translator-fixture.ts";
import { expandConstants } from "./nginx-headers.ts";

const HASH = `$2y$05$${"a".repeat(53)}`;
const TLS = { tls: [{ hosts: ["shop.test"], secretName: "tls" }] };
const URL = "https://shop.test/";

function clusterWith(config: object = {}): TranslatorFixture {
  const cluster = new TranslatorFixture(settingsOf({ nginx_annotations: true, ...config }));
  return cluster.services("a/web", "a/next", "a/login", "b/login", "b/web");
}

function shop(annotations: object, { paths = ["/ web"], spec = {}, config = {} } = {}) {
  return clusterWith(config).nginx("a/shop", "shop.test", paths, annotations, spec);
}

function problemsOf(cluster: TranslatorFixture): string {
  cluster.settle();
  return cluster.translator.problems().join("\n");
}

function locationOf(cluster: TranslatorFixture, url: string): string {
  const outcome = cluster.outcome(url);
  return outcome?.kind === "respond"
    ? `${outcome.status} ${outcome.lines.join().slice(10)}`
    : "none";
}

function protocolsOf(cluster: TranslatorFixture): string {
  cluster.settle();
  const machines = [...cluster.outputs.values()].filter(({ kind }) => kind === "machines");
  return machines
    .map(({ body }) => (body["services"] as { protocol: string }[])[0]?.protocol)
    .join();
}

describe("the redirect to HTTPS", () => {
  test.each([
    [true, {}, TLS, 308],
    [true, {}, {}, "a.web"],
    [true, { "ssl-redirect": "false" }, TLS, "a.web"],
    [false, {}, TLS, "a.web"],
    [false, { "ssl-redirect": "true" }, TLS, 308],
    [false, { "ssl-redirect": "true" }, {}, "a.web"],
    [false, { "force-ssl-redirect": "True" }, {}, 308],
    [false, { "ingress.kubernetes.io/force-ssl-redirect": "true" }, {}, 308],
    [false, { "haproxy.org/ssl-redirect": "true" }, TLS, 308],
  ])("with nginx_annotations %s, %j and %j gives %s", (isOn, annotations, spec, expected) => {
    const cluster = shop(annotations, { spec, config: { nginx_annotations: isOn } });
    expect([cluster.request("http://shop.test/x"), cluster.request(URL)]).toEqual([
      expected,
      "a.web",
    ]);
  });

  test("covers the host's other Ingresses and canaries, but not an ACME challenge", () => {
    const challenge = "/.well-known/acme-challenge/x-1";
    const cluster = shop({}, { spec: TLS })
      .nginx("a/api", "shop.test", ["/api next"])
      .nginx("a/canary", "shop.test", ["/ next"], { canary: "true", "canary-by-header": "x" })
      .nginx("a/solver", "shop.test", [`${challenge} login ImplementationSpecific`]);
    expect(locationOf(cluster, "http://shop.test/api?q")).toBe("308 https://shop.test/api?q");
    expect(cluster.request("http://shop.test/", { headers: { x: "always" } })).toBe(308);
    expect(cluster.request(`http://shop.test${challenge}`)).toBe("a.login");
  });
});

test.each([
  [{ "permanent-redirect": "https://new.test/" }, "301 https://new.test/"],
  [{ "temporal-redirect": "https://new.test$request_uri" }, "302 https://new.test/x?q"],
  [{ "rewrite-target": "https://new.test/" }, "302 https://new.test/?q"],
])(
  "%j redirects a host without paths, unless another Ingress has the path /",
  (annotations, expected) => {
    const cluster = shop(annotations, { spec: { rules: [{ host: "shop.test" }] } });
    expect(locationOf(cluster, `${URL}x?q`)).toBe(expected);
    expect(cluster.nginx("a/later", "shop.test", ["/ next"]).request(`${URL}x`)).toBe("a.next");
  },
);

test("an Opaque Secret supplies a certificate, and its other values are erased", () => {
  const settings = { ...settingsOf(), readSecret: () => success(["shop.test"]) };
  const cluster = new TranslatorFixture(settings).nginx("a/shop", "shop.test", ["/ web"], {}, TLS);
  cluster.passwords("a/tls", { "tls.crt": "chain", "tls.key": "key", other: "secret" }).settle();
  expect(cluster.outputs.get("certificates/shop.test")?.body).toEqual({
    "tls.crt": btoa("chain"),
    "tls.key": btoa("key"),
    other: "",
  });
});

describe("protections", () => {
  test.each([
    { "configuration-snippet": "deny all;" },
    { "configuration-snippet": 'add_header A "#"; deny all;' },
    { "configuration-snippet": "add_header A b#; deny all;" },
    { "configuration-snippet": "if ($a) { add_header A b; }" },
    { "configuration-snippet": 'more_set_headers -s 404 "A: b";' },
    { "configuration-snippet": 'add_header A "b;' },
    { "configuration-snippet": "proxy_set_header X-User $user;" },
    { "configuration-snippet": "proxy_set_header X-User $ssl_client_s_dn;" },
    { "configuration-snippet": "auth_request_set $u $upstream_http_u; proxy_set_header A $u;" },
    { "configuration-snippet": "proxy_set_header X-Forwarded-Authenticated a;" },
    { "auth-url": "http://login.a.svc/", "auth-snippet": "return 200;" },
    { "auth-url": "http://login.a.svc/", "auth-snippet": "proxy_set_header Host admin;" },
    { "traefik.ingress.kubernetes.io/router.middlewares": "sso" },
    { "ssl-passthrough": "true" },
    { "auth-tls-secret": "a/ca" },
    { "proxy-ssl-verify": "on" },
    { "enable-modsecurity": "true" },
    { "backend-protocol": "FCGI" },
    { "force-ssl-redirect": "yes" },
    { "whitelist-source-range": "10.0.0.0/33" },
    { "denylist-source-range": "office" },
    { "limit-rps": "ten" },
    { "auth-type": "digest", "auth-secret": "users" },
    { "auth-type": "basic", "auth-secret": "missing" },
    { "auth-type": "basic", "auth-secret": "b/users" },
    { "auth-secret": "users" },
    { "auth-url": "http://login.a.svc/", "auth-proxy-set-headers": "roles" },
    { "haproxy.org/server-ssl": "true" },
  ])("%j cannot be applied, so the paths respond with 500", (annotations) => {
    for (const isOn of [true, false]) {
      const cluster = shop(annotations, { config: { nginx_annotations: isOn } });
      cluster
        .passwords("a/users", { auth: `ada:${HASH}` })
        .passwords("b/users", { auth: `ada:${HASH}` });
      expect(cluster.request(URL)).toBe(500);
      expect(problemsOf(cluster)).toContain("cannot be applied");
    }
  });

  test.each([
    { "whitelist-source-range": "0.0.0.0/0,::/0" },
    { "ingress.kubernetes.io/whitelist-source-range": "0.0.0.0/0,::/0" },
    { "enable-global-auth": "false", "enable-modsecurity": "false", "server-snippet": "" },
    { "auth-snippet": "return 200;", "auth-proxy-set-headers": "roles" },
    { "proxy-buffer-size": "128k", "limit-whitelist": "10.0.0.0/8" },
  ])("%j restricts nothing, so the Service's usual app is used", (annotations) => {
    expect(shop(annotations).settingsAt(URL)).toEqual({ route_from: ["k8s:*"] });
  });

  test("access annotations apply without nginx_annotations, and others are reported", () => {
    const annotations = {
      "allowlist-source-range": "10.0.0.0/8, 192.0.2.7",
      "proxy-body-size": "1m",
    };
    const cluster = shop(annotations, { config: { nginx_annotations: false } });
    expect(Object.keys(cluster.settingsAt(URL) ?? {})).toEqual(["ip_allow", "route_from"]);
    expect(problemsOf(cluster)).toMatch(/proxy-body-size has no effect, because .* is off/);
  });

  test("a protected Ingress does not affect another one for the same Service", () => {
    const cluster = shop({}).nginx("a/admin", "shop.test", ["/admin web ImplementationSpecific"], {
      "whitelist-source-range": "10.0.0.0/8",
    });
    expect(cluster.settingsAt(URL)).not.toHaveProperty("ip_allow");
    for (const path of ["admin", "admin/x", "admin.php", "%61dmin"])
      expect(cluster.settingsAt(URL + path)).toHaveProperty("ip_allow");
  });

  test("the app of a deleted Ingress keeps its protection until it is removed", () => {
    const cluster = shop({ "whitelist-source-range": "10.0.0.0/8" });
    cluster.settle();
    cluster.delete("Ingress a/shop").settle();
    const app = cluster.outputs.get("apps/k8s:service:a.web.80:ingress.a.shop");
    expect(app?.body["settings"]).toHaveProperty("ip_allow");
  });

  test.each([
    ["auth-file", { auth: `# users\nada:${HASH}:Ada\r\nbob:$apr1$salt$hash\ncid:plain\n` }],
    ["auth-map", { ada: HASH, bob: "$apr1$salt$hash", cid: "plain" }],
  ])("in an %s, users without a supported hash are denied and reported", (type, data) => {
    const cluster = shop({
      "auth-type": "basic",
      "auth-secret": "users",
      "auth-secret-type": type,
    });
    cluster.passwords("a/users", data);
    expect(cluster.settingsAt(URL)).toMatchObject({ basic_auth: [`ada:${HASH}`] });
    expect(problemsOf(cluster)).toContain("2 of the 3 users in auth-secret are denied");
    expect(JSON.stringify(cluster.objects.get("PasswordSecret a/users"))).not.toContain("plain");
  });

  test("satisfy: any turns the allow list into an exemption, but only with authentication", () => {
    const annotations = { satisfy: "any", "whitelist-source-range": "10.0.0.0/8" };
    expect(shop(annotations).settingsAt(URL)).toHaveProperty("ip_allow");
    const settings = shop({ ...annotations, "auth-url": "http://login.a.svc/" }).settingsAt(URL);
    expect(Object.keys(settings ?? {})).toEqual([
      "auth_skip_networks",
      "forward_auth",
      "route_from",
    ]);
  });
});

describe("several Ingresses for one host", () => {
  const OFFICE = { "whitelist-source-range": "10.0.0.0/8" };

  test.each([{ "auth-tls-secret": "a/ca" }, { "server-snippet": "deny all;" }])(
    "%j fails the other Ingresses too, except for an ACME challenge, until it is removed",
    (annotations) => {
      const challenge = ".well-known/acme-challenge/x";
      const cluster = clusterWith().nginx("a/api", "shop.test", [
        "/api next",
        `/${challenge} login`,
      ]);
      expect(cluster.request(`${URL}api`)).toBe("a.next");
      cluster.nginx("a/shop", "shop.test", ["/ web"], annotations);
      expect(["api", challenge].map((path) => cluster.request(URL + path))).toEqual([
        500,
        "a.login",
      ]);
      expect(problemsOf(cluster)).toContain("of the Ingress shop applies to the entire host");
      expect(cluster.nginx("a/shop", "shop.test", ["/ web"]).request(`${URL}api`)).toBe("a.next");
    },
  );

  test.each([
    ["namespace", "b/mtls", {}],
    ["class", "a/mtls", { ingressClassName: "nginx" }],
  ])("auth-tls-secret in another %s does not fail an Ingress", (_what, key, spec) => {
    const cluster = shop({}).nginx(key, "shop.test", ["/x web"], { "auth-tls-secret": "ca" }, spec);
    expect(cluster.request(URL)).toBe("a.web");
  });

  test.each([
    ["Prefix", "API/Admin/x", "api/users"],
    ["Exact", "API/admin", "API/users"],
    ["ImplementationSpecific", "API/admin.php", "API/users"],
  ])("a protected %s path ignores case if the host has an expression", (type, inside, outside) => {
    const cluster = shop(OFFICE, { paths: [`/api/admin web ${type}`] });
    expect(cluster.request(URL + inside)).toBe(404);
    cluster.nginx("a/api", "shop.test", ["/api/.* web"], { "use-regex": "true" });
    expect(cluster.settingsAt(URL + inside)).toHaveProperty("ip_allow");
    expect(cluster.settingsAt(URL + outside)).toEqual({ route_from: ["k8s:*"] });
  });

  test("only the newer of two Ingresses with the same path reports that it has no effect", () => {
    const cluster = shop({}).nginx("a/office", "shop.test", ["/ next"], OFFICE);
    expect(cluster.request(URL)).toBe("a.web");
    expect(problemsOf(cluster)).toBe(
      "Ingress a/office: The rule for shop.test/ has no effect, because the older Ingress shop has that host and path",
    );
    expect(problemsOf(cluster.delete("Ingress a/shop"))).toBe("");
  });
});

test.each([
  ["no Secret", undefined],
  ["a Secret for another name", "other"],
])(
  "a tls entry with %s is reported until another Ingress has the certificate",
  (_what, secretName) => {
    const cluster = shop({}, { spec: { tls: [{ hosts: ["shop.test"], secretName }] } })
      .put("Secret a/other", { data: { names: "other.test" } })
      .put("Secret a/tls", { data: { names: "shop.test" } });
    expect(problemsOf(cluster)).toContain("No Secret has a certificate for shop.test");
    expect(problemsOf(cluster.nginx("a/api", "shop.test", ["/api next"], {}, TLS))).toBe("");
  },
);

test.each([
  ["$service_name.$namespace.svc.cluster.local:$service_port", "web.a.svc.cluster.local:80"],
  ["$host", undefined],
])("upstream-vhost %s sets the upstream host to %s", (value, expected) => {
  const cluster = shop({ "upstream-vhost": value });
  expect(cluster.request(URL)).toBe("a.web");
  const { routes } = cluster.outputs.get("apps/k8s:host:shop.test")!.body["settings"] as {
    routes: { upstream_host?: string }[];
  };
  expect(routes[0]?.upstream_host).toBe(expected);
});

test("$service_port is the name of a named port", () => {
  const entry = {
    pathType: "Prefix",
    backend: { service: { name: "web", port: { name: "ui" } } },
  } as const;
  expect(
    expandConstants("web:$service_port", { metadata: { name: "shop" }, spec: {} }, entry),
  ).toBe("web:ui");
});

test("another controller's protection is ignored if the Ingress also has one for ingress-nginx", () => {
  const cluster = shop({
    "traefik.ingress.kubernetes.io/router.middlewares": "sso",
    "auth-url": "http://login.a.svc/",
  });
  expect(cluster.settingsAt(URL)).toHaveProperty("forward_auth");
});

test.each([
  [{}, ["ip_allow", "forward_auth"]],
  [{ "enable-global-auth": "false" }, ["ip_allow"]],
  [{ "whitelist-source-range": "0.0.0.0/0,::/0", "ssl-passthrough": "true" }, ["forward_auth"]],
])("with default and ignored annotations, %j has the settings %j", (annotations, expected) => {
  const config = {
    default_annotations: {
      "allowlist-source-range": "10.0.0.0/8",
      "auth-url": "http://login.a.svc/",
    },
    ignored_annotations: ["ssl-passthrough"],
  };
  expect(Object.keys(shop(annotations, { config }).settingsAt(URL) ?? {})).toEqual([
    ...expected,
    "route_from",
  ]);
});

describe("backends", () => {
  test.each([
    [[{ port: 80, targetPort: 3000 }], "a.web"],
    [[{ port: 80, targetPort: 3000 }, { port: 3000 }], "a.web.3000"],
    [[{ port: 80, targetPort: 3000, protocol: "UDP" }], 500],
  ])("port 3000 of a Service with %j gives %s", (ports, expected) => {
    const cluster = shop({}, { paths: ["/ web Prefix 3000"] }).put("Service a/web", {
      spec: { ports },
    });
    expect(cluster.request(URL)).toBe(expected);
  });

  test.each([
    ["x.files.test.", "a.web", ["x.files.test:80"]],
    ["192.0.2.9", "a.web", ["192.0.2.9:80"]],
    ["next.a.svc.cluster.local", "a.next", []],
    ["login.b.svc.cluster.local", "b.login", []],
    ["web.b.svc.cluster.local", 500, []],
    ["web.a.svc", 500, []],
    ["myfiles.test", 500, []],
    ["198.51.100.1", 500, []],
  ])("the ExternalName %s gives %s, with machines at %j", (externalName, expected, addresses) => {
    const config = {
      external_names: ["*.files.test", "login.b.svc"],
      external_networks: ["192.0.2.0/24"],
    };
    const cluster = shop({}, { config }).put("Service a/web", {
      spec: { type: "ExternalName", externalName },
    });
    expect(cluster.request(URL)).toBe(expected);
    const services = [...cluster.outputs.values()].flatMap(({ body }) => body["services"] ?? []);
    expect(services).toMatchObject(addresses.map((address) => ({ address })));
  });
});

describe("auth-url", () => {
  const LISTED = { auth_destinations: ["http://login.b.svc", "https://sso.example"] };
  const destinationOf = (url: string, config: object, add = (one: TranslatorFixture) => one) => {
    const cluster = shop({ "auth-url": url }, { config })
      .nginx("a/login", "shop.test", ["/oauth2 login"])
      .nginx("b/login", "login.test", ["/ login"]);
    const auth = add(cluster).settingsAt(URL)?.["forward_auth"] as { app: string } | undefined;
    if (auth === undefined) return cluster.request(URL);
    expect(cluster.published("apps")).toContain(auth.app);
    return auth.app.replace(/^k8s:service:|\.80:.*/g, "");
  };

  test.each([
    ["http://login.a.svc.cluster.local/verify", {}, "a.login"],
    ["http://login.a/verify", {}, "a.login"],
    ["https://$host/oauth2/auth", {}, "a.login"],
    ["https://$host/verify", {}, 500],
    ["http://login.b.svc.cluster.local/", {}, 500],
    ["http://login.b.svc.cluster.local/", LISTED, "b.login"],
    ["http://web.b.svc.cluster.local/", LISTED, 500],
    ["https://login.test/verify", {}, 500],
    ["https://login.test/verify", LISTED, "b.login"],
    ["https://sso.example/verify", {}, 500],
    ["https://sso.example/verify", LISTED, "external:https:sso.example:443"],
    ["https://sso.example:8443/verify", LISTED, 500],
    ["http://192.0.2.9/", LISTED, 500],
    ["http://login.a.svc/$request_uri", {}, 500],
  ])("%s with %j leads to %s", (url, config, expected) => {
    expect(destinationOf(url, config)).toBe(expected);
  });

  test("a URL is not resolved through Ingresses if a Gateway's routes can serve its host too", () => {
    const add = (cluster: TranslatorFixture) => cluster.gateway("infra/main");
    expect(destinationOf("https://login.test/verify", LISTED, add)).toBe(500);
    expect(destinationOf("http://login.b.svc/", LISTED, add)).toBe("b.login");
  });

  test("a ReferenceGrant permits a Service's name, but does not let a namespace take over a hostname", () => {
    const from = [{ group: "networking.k8s.io", kind: "Ingress", namespace: "a" }];
    const add = (cluster: TranslatorFixture) =>
      cluster
        .put("ReferenceGrant b/all", { spec: { from, to: [{ group: "", kind: "Service" }] } })
        .nginx("b/sso", "sso.example", ["/ web"]);
    expect(destinationOf("http://login.b.svc/", {}, add)).toBe("b.login");
    expect(destinationOf("https://sso.example/", {}, add)).toBe(500);
    expect(destinationOf("https://sso.example/", LISTED, add)).toContain("external");
  });
});

describe("settings", () => {
  test.each([
    [{ "proxy-body-size": "4G" }, { body_bytes_max: 2 ** 32 }],
    [
      { "proxy-read-timeout": "300", "proxy-send-timeout": "3600" },
      {
        response_timeout_ms: 300_000,
        body_timeout_ms: 3_600_000,
        tunnel_idle_timeout_ms: 3_600_000,
      },
    ],
    [{ "limit-rpm": "60" }, { rate_limits: [{ requests: 60, window_ms: 60_000, burst: 300 }] }],
    [{ "enable-cors": "true" }, { cors: { origins: ["*"], credentials: false } }],
    [
      { "enable-cors": "true", "cors-allow-origin": "https://a.test, $http_origin" },
      { cors: { origins: ["https://a.test"], credentials: true } },
    ],
    [
      { affinity: "cookie", "session-cookie-max-age": "60" },
      { sticky_cookie: "INGRESSCOOKIE", sticky_cookie_attributes: "Path=/; Max-Age=60; HttpOnly" },
    ],
    [{ "upstream-hash-by": "$http_x_tenant" }, { sticky_header: "x-tenant" }],
  ])("%j becomes %j", (annotations, expected) => {
    expect(shop(annotations).settingsAt(URL)).toMatchObject(expected);
  });

  test.each([
    ["HTTPS", "https-unverified"],
    ["grpc", "h2c"],
    ["GRPCS", "h2-unverified"],
  ])("backend-protocol %s uses %s", (name, expected) => {
    const cluster = shop({ "backend-protocol": name }).endpoints("a/web", ["10.0.0.1"]);
    expect(protocolsOf(cluster)).toBe(expected);
  });
});

describe("paths", () => {
  test.each([
    ["/app(/|$)(.*)", "/$2", "/App/x/y?q=1", "/x/y?q=1"],
    ["/app(/|$)(.*)", "/$2", "/app", "/"],
    ["/app/(.*)", "/v1/${1}$2$is_args$args", "/app/x", "/v1/x"],
    ["/app", "/", "/apple/x", "/"],
    ["/", "/", "/x", ""],
  ])("%s with rewrite-target %s turns %s into %j", (path, target, sent, expected) => {
    const cluster = shop(
      { "rewrite-target": target },
      { paths: [`${path} web ImplementationSpecific`] },
    );
    expect(cluster.outcome(`https://shop.test${sent}`)).toMatchObject({
      kind: "forward",
      target: expected,
    });
  });

  test("the longest path wins across Ingresses, whether or not it is an expression", () => {
    const cluster = shop({ "use-regex": "true" }, { paths: ["/a/.+ web ImplementationSpecific"] });
    cluster.nginx("a/other", "shop.test", ["/ next", "/a/long/path login"]);
    const results = ["a/x", "a/long/path", "b"].map((path) => cluster.request(URL + path));
    expect(results).toEqual(["a.web", "a.login", "a.next"]);
  });

  test.each([
    [{ "permanent-redirect": "https://new.test/a?b" }, "/x?q", "301 https://new.test/a?b"],
    [{ "temporal-redirect": "https://new.test$request_uri" }, "/x?q", "302 https://new.test/x?q"],
    [
      { "permanent-redirect": "https://new.test", "permanent-redirect-code": "308" },
      "/",
      "308 https://new.test",
    ],
    [{ "rewrite-target": "https://new.test/home" }, "/x", "302 https://new.test/home"],
    [{ "app-root": "/home" }, "/", "302 /home"],
    [{ "app-root": "/home" }, "/x", "none"],
  ])("%j responds to %s with %s", (annotations, path, expected) => {
    expect(locationOf(shop(annotations), `https://shop.test${path}`)).toBe(expected);
  });

  test("from-to-www-redirect and server-alias add hostnames that no other Ingress names", () => {
    const cluster = shop({ "from-to-www-redirect": "true", "server-alias": "old.test,b.test" });
    cluster.nginx("b/site", "b.test", ["/ web"]);
    expect(locationOf(cluster, "https://www.shop.test/x")).toBe("308 https://shop.test/x");
    expect(["old", "b"].map((one) => cluster.request(`http://${one}.test/`))).toEqual([
      "a.web",
      "b.web",
    ]);
  });

  test("an Ingress without a host keeps its certificate, except for another namespace's host", () => {
    const cluster = clusterWith().put("Secret a/tls", { data: { names: "shop.test b.test" } });
    cluster.nginx("a/all", "", ["/ web"], {}, { tls: [{ secretName: "tls" }] });
    expect(problemsOf(cluster)).toBe("");
    expect(cluster.nginx("b/site", "b.test", ["/ web"]).published("certificates")).toEqual([
      "shop.test",
    ]);
    expect(problemsOf(cluster)).toMatch(/^Ingress a\/all: Another namespace .* for b\.test, /);
    expect(problemsOf(cluster.delete("Ingress b/site"))).toBe("");
  });

  test.each([
    ["*.b.test", "x.b.test"],
    ["x.b.test", "*.b.test"],
  ])(
    "an Ingress without a host for %s is warned when another namespace claims %s",
    (name, host) => {
      const cluster = clusterWith().put("Secret a/tls", { data: { names: name } });
      cluster.nginx("a/all", "", ["/ web"], {}, { tls: [{ secretName: "tls" }] }).settle();
      cluster.nginx("b/site", host, ["/ web"]);
      expect(problemsOf(cluster)).toContain(
        `a/all: Another namespace receives requests for ${name},`,
      );
    },
  );
});

describe("canaries", () => {
  const withCanary = (annotations: object, key = "a/canary", service = "next") =>
    clusterWith()
      .nginx(key, "shop.test", [`/ ${service}`], { canary: "true", ...annotations })
      .nginx("a/shop", "shop.test", ["/ web"], { "whitelist-source-range": "10.0.0.0/8" });

  test.each([
    [{}, "a.next,a.web"],
    [{ x: "always", cookie: "c=never" }, "a.next"],
    [{ x: "never", cookie: "c=always" }, "a.web"],
    [{ x: "other", cookie: "c=always" }, "a.next"],
    [{ cookie: "c=never" }, "a.web"],
  ])("the header precedes the cookie and the weight: %j goes to %s", (headers, expected) => {
    const cluster = withCanary({
      "canary-by-header": "X",
      "canary-by-cookie": "c",
      "canary-weight": "20",
    });
    expect(cluster.request(URL, { headers })).toBe(expected);
  });

  test("a canary attaches although its ssl-redirect differs from the main Ingress's", () => {
    expect(withCanary({ "canary-weight": "100", "ssl-redirect": "false" }).request(URL)).toBe(
      "a.next",
    );
  });

  test("a header pattern matches any part of the value", () => {
    const cluster = withCanary({ "canary-by-header": "x", "canary-by-header-pattern": "be+ta" });
    const results = ["a-beta-b", "alpha"].map((x) => cluster.request(URL, { headers: { x } }));
    expect(results).toEqual(["a.next", "a.web"]);
  });

  test("a canary gets its share of the total, and the main Ingress's protection", () => {
    const cluster = withCanary({ "canary-weight": "5", "canary-weight-total": "1000" });
    expect(cluster.outcome(URL)).toMatchObject({
      split: { destinations: [{ share: 0.005 }, { share: 0.995 }] },
    });
    expect(cluster.settingsAt(URL)).toHaveProperty("ip_allow");
  });

  test.each([
    ["is in another namespace", {}, "b/canary", "web"],
    ["has no Service", {}, "a/canary", "missing"],
    ["has its own protection", { "auth-url": "http://login.a.svc/" }, "a/canary", "next"],
    ["has a server snippet", { "server-snippet": "deny all;" }, "a/canary", "next"],
  ])("a canary that %s receives no requests, and reports that", (_what, more, key, service) => {
    const cluster = withCanary({ "canary-weight": "100", ...more }, key, service);
    expect(cluster.request(URL)).toBe("a.web");
    expect(problemsOf(cluster)).toContain(`Ingress ${key}: The canary receives no requests`);
  });

  test("a canary's auth-tls-secret fails the entire host, until it is removed", () => {
    const cluster = withCanary({ "auth-tls-secret": "a/ca" });
    expect(cluster.request(URL)).toBe(500);
    expect(problemsOf(cluster)).toContain("of the Ingress canary applies to the entire host");
    cluster.nginx("a/canary", "shop.test", ["/ next"], { canary: "true", "canary-weight": "100" });
    expect(cluster.request(URL)).toBe("a.next");
  });
});

/** Each row has the kinds of paths and annotations that a chart produces or its documentation suggests. */
test.each([
  [
    "Argo CD",
    ["/ web"],
    { "force-ssl-redirect": "true", "backend-protocol": "HTTPS" },
    "/",
    "a.web",
  ],
  ["Argo CD's gRPC API", ["/ web"], { "backend-protocol": "GRPC" }, "/a.Service/Get", "a.web"],
  [
    "Argo Workflows",
    ["/argo(/|$)(.*) web ImplementationSpecific"],
    {
      "rewrite-target": "/$2",
      "backend-protocol": "https",
      "ingress.kubernetes.io/protocol": "https",
    },
    "/argo/workflows",
    "a.web",
  ],
  [
    "Harbor",
    ["/api/ web", "/v2/ web", "/c/ web", "/ next"],
    {
      "ingress.kubernetes.io/ssl-redirect": "true",
      "ingress.kubernetes.io/proxy-body-size": "0",
      "ssl-redirect": "true",
      "proxy-body-size": "0",
    },
    "/v2/",
    "a.web",
  ],
  [
    "Nextcloud",
    ["/ web"],
    {
      "proxy-body-size": "4G",
      "enable-cors": "true",
      "cors-allow-headers": "X-Forwarded-For",
      affinity: "cookie",
    },
    "/remote.php/dav",
    "a.web",
  ],
  [
    "Keycloak",
    ["/auth/ web ImplementationSpecific"],
    { "proxy-buffer-size": "128k", affinity: "cookie", "session-cookie-name": "route" },
    "/auth/realms/x",
    "a.web",
  ],
  [
    "Grafana",
    ["/grafana/?(.*) web"],
    { "rewrite-target": "/$1", "use-regex": "true" },
    "/grafana/login",
    "a.web",
  ],
  [
    "Jenkins",
    [" web ImplementationSpecific"],
    { "proxy-request-buffering": "off" },
    "/job/x",
    "a.web",
  ],
  [
    "Vault",
    ["/ web"],
    { "backend-protocol": "HTTPS", "kubernetes.io/tls-acme": "true" },
    "/v1/sys",
    "a.web",
  ],
])(
  "an Ingress in the style of %s is served over HTTPS",
  (_chart, paths, annotations, path, expected) => {
    const cluster = shop(annotations, { paths, spec: TLS });
    const results = ["http", "https"].map((scheme) =>
      cluster.request(`${scheme}://shop.test${path}`),
    );
    expect(results).toEqual([308, expected]);
  },
);
