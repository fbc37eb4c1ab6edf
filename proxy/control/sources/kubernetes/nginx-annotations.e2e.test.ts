/** Runs the translation of annotated Ingresses on a real data plane. */
import { once } from "node:events";
import type { IncomingHttpHeaders, IncomingMessage } from "node:http";
import { createServer, get } from "node:https";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { hashSync } from "bcryptjs";
import { afterEach, expect, onTestFinished, test } from "vitest";
import { machineRows, rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { makeCustomCertificate } from "../../../testing/custom-certificates.ts";
import { TestCertificates } from "../../../testing/test-certificates.ts";
import { TestEdge } from "../../../testing/test-edge.ts";
import { TestStack } from "../../../testing/test-stack.ts";
import { storedServiceOf } from "../../apps/objects/documents/hostname-target.ts";
import { settingsOf, TranslatorFixture } from "./translator-fixture.ts";

const stack = new TestStack();
afterEach(() => stack.close());

function createCluster(): TranslatorFixture {
  const cluster = new TranslatorFixture({
    ...settingsOf({ nginx_annotations: true }),
    hasPassthrough: true,
  });
  cluster.services("a/web", "a/login").endpoints("a/web", ["10.0.0.1"]);
  return cluster.endpoints("a/login", ["10.0.0.2"]);
}

/** Publishes a cluster's outputs, with each Service's pods on a local port. */
async function startEdge(
  cluster: TranslatorFixture,
  ports: Record<string, number>,
  config: object = {},
): Promise<TestEdge> {
  const edge = await TestEdge.start(stack, { body_bytes_max: 10, ...config });
  cluster.settle();
  for (const { kind, id, body } of cluster.outputs.values()) {
    const app = String(body["app"]);
    if (kind === "apps") edge.apply([settingsRow(body["settings"] as object, id)]);
    if (kind === "hostnames") {
      const service = storedServiceOf(id, { app, service: null, ...body });
      edge.apply([rowOf("hostnames", [id], { hostname: id, app_id: app, service })]);
    }
    if (kind !== "machines") continue;
    const [{ protocol }] = body["services"] as [{ protocol: string }];
    edge.apply(machineRows(id, { app, protocol, port: ports[app.split(".")[1] ?? ""] ?? 0 }));
  }
  return edge;
}

const startEcho = (): Promise<number> =>
  stack.http((request, response) =>
    request.resume().on("end", () => response.end(JSON.stringify(request.headers))),
  );

test("each path of one Service has its own body size, password and CORS policy", async () => {
  const cluster = createCluster()
    .passwords("a/users", { auth: `ada:${hashSync("secret", 4)}` })
    .passwords("a/old", { auth: "ada:$apr1$salt$hash" })
    .nginx("a/site", "a.test", ["/ web"])
    .nginx("a/files", "a.test", ["/files web"], { "proxy-body-size": "1k", "enable-cors": "true" })
    .nginx("a/admin", "a.test", ["/admin web"], { "auth-type": "basic", "auth-secret": "users" })
    .nginx("a/old", "a.test", ["/old web"], { "auth-type": "basic", "auth-secret": "old" })
    .nginx("a/office", "a.test", ["/office web"], { "whitelist-source-range": "192.0.2.0/24" });
  const edge = await startEdge(cluster, { web: await startEcho() });
  const signedIn = { headers: { authorization: `Basic ${btoa("ada:secret")}` } };
  const preflight = { origin: "https://b.test", "access-control-request-method": "PUT" };
  const responses = await Promise.all([
    edge.ask("/", { body: "x".repeat(11) }),
    edge.ask("/files", { body: "x".repeat(1_024) }),
    edge.ask("/files", { body: "x".repeat(1_025) }),
    edge.ask("/files", { method: "OPTIONS", headers: preflight }),
    edge.ask("/admin"),
    edge.ask("/admin", signedIn),
    edge.ask("/old", signedIn),
    edge.ask("/office"),
  ]);
  expect(responses.map(({ status }) => status)).toEqual([413, 200, 413, 204, 401, 200, 401, 403]);
});

test("a client's Proxy, X-Scheme and X-Original-Forwarded-For headers are removed, and its X-Real-IP is replaced", async () => {
  const cluster = createCluster().nginx("a/site", "a.test", ["/ web"]);
  const edge = await startEdge(cluster, { web: await startEcho() });
  const headers = {
    proxy: "x",
    "x-original-forwarded-for": "192.0.2.7",
    "x-scheme": "https",
    "x-real-ip": "192.0.2.7",
    "x-other": "1",
  };
  const received = JSON.parse((await edge.ask("/", { headers })).body) as object;
  expect(Object.keys(headers).filter((name) => name in received)).toEqual(["x-real-ip", "x-other"]);
  expect(received).toHaveProperty("x-real-ip", "127.0.0.1");
});

test("auth-url receives the original URL, and auth-signin redirects a client that it rejects", async () => {
  const checks: IncomingHttpHeaders[] = [];
  const login = await stack.http(({ headers }, response) => {
    checks.push(headers);
    response.writeHead(Number(headers["x-result"]), { "x-user": "ada" }).end();
  });
  const cluster = createCluster().nginx("a/site", "a.test", ["/ web"], {
    "auth-url": "http://login.a.svc.cluster.local/verify",
    "auth-signin": "https://$host/start?rm=$request_method",
    "auth-response-headers": "X-User",
  });
  const edge = await startEdge(cluster, { web: await startEcho(), login });
  const ask = (status: string) =>
    edge.ask("/x?a=1&b=2", {
      headers: { "x-result": status, "x-user": "eve", "x-original-url": "/public" },
    });
  expect(JSON.parse((await ask("200")).body)).toMatchObject({ "x-user": "ada", host: "a.test" });
  expect(checks[0]).toMatchObject({
    host: "login.a.svc.cluster.local",
    "x-original-url": "http://a.test/x?a=1&b=2",
    "x-original-method": "GET",
  });
  expect((await ask("401")).headers.get("location")).toBe(
    "https://a.test/start?rm=GET&rd=http://a.test%2Fx%3Fa%3D1%26b%3D2",
  );
  expect((await ask("403")).status).toBe(403);
});

test.each([
  ["rd=$uri$is_args$args", "rd=/x?a={{check.x-tries}}"],
  ["rd=${uri}?${query_string}&b=$cookie_b", "rd=/x?a={{check.x-tries}}&b="],
  ["rd=/&tries=$tries&error=$error", "rd=/&tries=2%26%20x&error="],
])("auth-signin with the query %s redirects to %s", async (query, expected) => {
  const login = await stack.http((_, response) =>
    response.writeHead(401, { "x-tries": "2& x" }).end(),
  );
  const cluster = createCluster().nginx("a/site", "a.test", ["/ web"], {
    "auth-url": "http://login.a.svc/",
    "auth-signin": `https://sso.test/?${query}`,
    "auth-snippet":
      "auth_request_set $tries $upstream_http_x_tries; auth_request_set $error $upstream_http_x_error;",
  });
  const edge = await startEdge(cluster, { web: await startEcho(), login });
  const { headers } = await edge.ask("/x?a={{check.x-tries}}");
  expect(headers.get("location")).toBe(`https://sso.test/?${expected}`);
});

test("a client cannot send the ssl-client headers to a host whose CA verifies nothing", async () => {
  const cluster = createCluster()
    .nginx("a/site", "a.test", ["/ web"], {
      "auth-tls-secret": "ca",
      "auth-tls-verify-client": "off",
    })
    .nginx("a/other", "a.test", ["/other web", "/.well-known/acme-challenge web"]);
  const edge = await startEdge(cluster, { web: await startEcho() });
  const names = [
    "ssl-client-verify",
    "ssl-client-subject-dn",
    "ssl_client_issuer_dn",
    "ssl-client-cert",
  ];
  const headers = Object.fromEntries(names.map((name) => [name, "forged"]));
  for (const path of ["/", "/other", "/.well-known/acme-challenge/x"]) {
    const { body } = await edge.ask(path, { headers });
    expect(JSON.parse(body)).toMatchObject({ "ssl-client-verify": "NONE" });
    expect(body).not.toContain("forged");
  }
});

test("without always, add_header gives a cache lifetime only to successes and redirects", async () => {
  const web = await stack.http(({ url = "" }, response) =>
    response.writeHead(Number(url.slice(-3))).end(),
  );
  const header = 'add_header Cache-Control "max-age=600"';
  const cluster = createCluster()
    .nginx("a/site", "a.test", ["/ web"], { "configuration-snippet": `${header};` })
    .nginx("a/other", "a.test", ["/always web"], { "configuration-snippet": `${header} always;` });
  const edge = await startEdge(cluster, { web });
  const cached: string[] = [];
  for (const path of ["/200", "/301", "/404", "/500", "/always/404"])
    if ((await edge.ask(path)).headers.get("cache-control") === "max-age=600") cached.push(path);
  expect(cached).toEqual(["/200", "/301", "/always/404"]);
});

test("add_header replaces a cache lifetime that proxy_hide_header removes, except in errors", async () => {
  const web = await stack.http(({ url = "" }, response) =>
    response.writeHead(Number(url.slice(-3)), { "cache-control": "max-age=5" }).end(),
  );
  const cluster = createCluster().nginx("a/site", "a.test", ["/ web"], {
    "configuration-snippet": `proxy_hide_header Cache-Control; add_header Cache-Control max-age=600;
      add_header Edge-Control max-age=60;`,
  });
  const edge = await startEdge(cluster, { web });
  const lifetimesOf = async (path: string) => {
    const { headers } = await edge.ask(path);
    return ["cache-control", "edge-control"].flatMap((name) => headers.get(name) ?? []);
  };
  expect(await lifetimesOf("/200")).toEqual(["max-age=600", "max-age=60"]);
  expect(await lifetimesOf("/404")).toEqual([]);
});

test.each(["https://new.test/", "https://new.test$request_uri"])(
  "a redirect to %s has the response headers of its Ingress's snippet",
  async (url) => {
    const cluster = createCluster().nginx("a/site", "a.test", ["/ web"], {
      "permanent-redirect": url,
      "configuration-snippet":
        'add_header Cache-Control no-store always; more_set_headers "X-Frame-Options: DENY";',
    });
    const edge = await startEdge(cluster, { web: await startEcho() });
    const { status, headers } = await edge.ask("/");
    expect([status, headers.get("cache-control"), headers.get("x-frame-options")]).toEqual([
      301,
      "no-store",
      "DENY",
    ]);
  },
);

test.each([
  ["on", { "content-length": "2" }],
  ["off", { "transfer-encoding": "chunked" }],
])(
  "with proxy-request-buffering %s, a chunked upload reaches the pod with %j",
  async (mode, framing) => {
    const cluster = createCluster().nginx("a/site", "a.test", ["/ web"], {
      "proxy-request-buffering": mode,
    });
    const edge = await startEdge(cluster, { web: await startEcho() }, { body_bytes_max: 100 });
    const client = await stack.client(edge);
    client.write(
      "POST / HTTP/1.1\r\nhost: a.test\r\ntransfer-encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n",
    );
    expect(JSON.parse((await client.response()).body)).toMatchObject(framing);
  },
);

test("backend-protocol HTTPS accepts any certificate, and a verified service does not reuse its connection", async () => {
  const certificates = await TestCertificates.create();
  onTestFinished(() => certificates.remove());
  const { certificatePem: cert, keyPem: key } = await certificates.issue(["other.test"]);
  const server = createServer({ cert, key }, (_request, response) => response.end("secure"));
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  const { port } = server.address() as AddressInfo;
  const cluster = createCluster().nginx("a/site", "a.test", ["/ web"], {
    "backend-protocol": "HTTPS",
  });
  const edge = await startEdge(cluster, { web: port });
  expect((await edge.ask()).body).toBe("secure");
  const { id = "", body } = cluster.outputs.values().find(({ kind }) => kind === "machines") ?? {};
  edge.apply(machineRows(id, { app: String(body?.["app"]), port, protocol: "https" }));
  expect((await edge.ask()).status).toBe(502);
});

test("snippets set fixed and computed headers for the pod, the client and the auth check", async () => {
  const checks: IncomingHttpHeaders[] = [];
  const login = await stack.http(({ headers }, response) => (checks.push(headers), response.end()));
  const cluster = createCluster()
    .nginx("a/other", "a.test", ["/other web"], {
      "server-snippet": "more_set_headers 'X-Site: a';",
    })
    .nginx("a/site", "a.test", ["/app/(.*) web"], {
      "rewrite-target": "/$1",
      "x-forwarded-prefix": "/app",
      "auth-url": "http://login.a.svc/",
      "auth-snippet": "proxy_set_header X-Forwarded-Host sso.test; proxy_set_header X-Role staff;",
      "configuration-snippet": `# A comment; with a semicolon
        proxy_set_header Upgrade $http_upgrade;
        proxy_set_header X-Mesh $service_name.$namespace;
        proxy_set_header X-Client "$remote_addr $http_x_device $scheme://$http_host$request_uri";
        proxy_set_header X-Secret "";
        add_header Content-Security-Policy "default-src 'self'; img-src *" always;
        more_set_headers "Request-Id: $req_id";`,
    });
  const edge = await startEdge(cluster, { web: await startEcho(), login });
  const forged = { "x-client": "x", "x-secret": "x", "x-role": "x", "x-device": "phone" };
  const { body, headers } = await edge.ask("/app/x", { headers: forged });
  expect(JSON.parse(body)).toMatchObject({
    "x-mesh": "web.a",
    "x-client": "127.0.0.1 phone http://a.test/app/x",
    "x-forwarded-prefix": "/app",
  });
  expect(body).not.toContain("x-secret");
  expect(checks).toMatchObject([
    { host: "login.a.svc", "x-forwarded-host": "sso.test", "x-role": "staff" },
  ]);
  expect(Object.fromEntries(headers)).toMatchObject({
    "content-security-policy": "default-src 'self'; img-src *",
    "request-id": headers.get("x-request-id"),
    "x-site": "a",
  });
});

test("auth_request_set copies a header of the check's response, and never the client's", async () => {
  const login = await stack.http(({ headers }, response) =>
    response.writeHead(200, headers.cookie ? { "x-name": "ada", "x-mail": "a@a.test" } : {}).end(),
  );
  const cluster = createCluster().nginx("a/site", "a.test", ["/ web"], {
    "auth-url": "http://login.a.svc/",
    "configuration-snippet": `auth_request_set $name $upstream_http_x_name;
      auth_request_set $mail $upstream_http_x_mail;
      proxy_set_header X-User $name; proxy_set_header X-Forwarded-User $name; proxy_set_header X-Mail $mail;`,
  });
  const edge = await startEdge(cluster, { web: await startEcho(), login });
  const forged = Object.fromEntries(
    ["x-name", "x_name", "x-user", "x-mail"].map((name) => [name, "forged"]),
  );
  const named = await edge.ask("/", { headers: { ...forged, cookie: "a" } });
  const nameless = await edge.ask("/", { headers: forged });
  expect(JSON.parse(named.body)).toMatchObject({
    "x-user": "ada",
    "x-forwarded-user": "ada",
    "x-mail": "a@a.test",
  });
  expect(nameless.status).toBe(200);
  expect(named.body + nameless.body).not.toContain("forged");
});

test.each([
  ["pod.test", 200],
  ["other.test", 502],
])("proxy-ssl-verify with the name %s gives %d on the entire host", async (name, status) => {
  const certificates = await TestCertificates.create();
  onTestFinished(() => certificates.remove());
  const { certificatePem: cert, keyPem: key } = await certificates.issue(["pod.test"]);
  const server = createServer({ cert, key }, (_request, response) => response.end());
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  const https = { "backend-protocol": "HTTPS" };
  const cluster = createCluster()
    .passwords("a/ca", { "ca.crt": certificates.authority })
    .nginx("a/api", "a.test", ["/api web"], https)
    .nginx("a/site", "a.test", ["/ web"], {
      ...https,
      "proxy-ssl-verify": "on",
      "proxy-ssl-secret": "a/ca",
      "proxy-ssl-name": name,
    });
  const edge = await startEdge(cluster, { web: (server.address() as AddressInfo).port });
  expect([(await edge.ask("/")).status, (await edge.ask("/api")).status]).toEqual([status, status]);
});

const ADA = `Basic ${btoa("ada:secret")}`;

test.each([
  [ADA, ADA],
  ["Bearer pod", "Bearer pod"],
  ["Bearer $host", "Bearer a.test"],
  ["$http_authorization", ADA],
  ["", undefined],
])("proxy_set_header Authorization %j applies after authentication", async (value, expected) => {
  const login = await stack.http(({ headers }, response) =>
    response.writeHead(headers.authorization === ADA ? 200 : 401, { "x-user": "ada" }).end(),
  );
  const snippet = {
    "configuration-snippet": `proxy_set_header Authorization "${value}"; proxy_set_header X-User "";`,
  };
  const external = { "auth-url": "http://login.a.svc/", "auth-response-headers": "X-User" };
  const basic = { "auth-type": "basic", "auth-secret": "users" };
  const cluster = createCluster()
    .passwords("a/users", { auth: `ada:${hashSync("secret", 4)}` })
    .nginx("a/basic", "a.test", ["/basic web"], { ...basic, ...snippet })
    .nginx("a/sso", "a.test", ["/sso web"], { ...external, ...snippet });
  const edge = await startEdge(cluster, { web: await startEcho(), login });
  for (const [path, user] of Object.entries({ "/basic": undefined, "/sso": "ada" })) {
    expect((await edge.ask(path)).status).toBe(401);
    const { body } = await edge.ask(path, { headers: { authorization: ADA, "x-user": "eve" } });
    const received = JSON.parse(body) as IncomingHttpHeaders;
    expect([received.authorization, received["x-user"]]).toEqual([expected, user]);
  }
});

const CHALLENGE = "/.well-known/acme-challenge/x";

/** Starts an edge with HTTPS, and checks that plain HTTP is redirected, except for an ACME challenge. */
async function startSecure(cluster: TranslatorFixture, web: number) {
  const certificates = await TestCertificates.create();
  onTestFinished(() => certificates.remove());
  const tls = { addr: "127.0.0.1:0", certificates: [await certificates.write("edge", ["a.test"])] };
  cluster.nginx("a/solver", "a.test", [`${CHALLENGE} login`], {}, { tls: [{ hosts: ["a.test"] }] });
  const edge = await startEdge(
    cluster,
    { web, login: await startEcho() },
    { tls, tcp: { sni: true } },
  );
  expect([(await edge.ask("/")).status, (await edge.ask(CHALLENGE)).status]).toEqual([308, 200]);
  return async (path: string, keys: object = {}) => {
    const headers = {
      host: "a.test",
      "ssl-client-subject-dn": "CN=forged",
      "ssl-client-cert": "forged",
    };
    const target = { host: "127.0.0.1", port: edge.portByListener.get("HTTPS"), path, headers };
    const request = get({ ...target, agent: false, rejectUnauthorized: false, ...keys });
    const [response] = (await once(request, "response")) as [IncomingMessage];
    return { status: response.statusCode, body: await text(response) };
  };
}

test.each([
  [{}, [403, 403]],
  [{ "auth-tls-error-page": "https://help.test/" }, [302, 302]],
  [{ "auth-tls-verify-client": "optional" }, [200, 403]],
])(
  "auth-tls-secret with %j gives missing and invalid certificates %j on the entire host",
  async (more, expected) => {
    const issuer = await makeCustomCertificate({ subject: "CN=Root", caDepth: 0 });
    const ada = await makeCustomCertificate({ subject: "O=Shop, CN=Ada", issuer });
    const eve = await makeCustomCertificate({ subject: "CN=Eve" });
    const cluster = createCluster()
      .passwords("a/ca", { "ca.crt": issuer.pem })
      .nginx("a/api", "a.test", ["/api web"])
      .nginx("a/site", "a.test", ["/ web"], { "auth-tls-secret": "a/ca", ...more });
    const ask = await startSecure(cluster, await startEcho());
    for (const path of ["/", "/api"]) {
      const valid = await ask(path, { cert: ada.pem, key: ada.keyPem });
      expect(JSON.parse(valid.body)).toMatchObject({
        "ssl-client-verify": "SUCCESS",
        "ssl-client-subject-dn": "CN=Ada,O=Shop",
      });
      const others = [await ask(path), await ask(path, { cert: eve.pem, key: eve.keyPem })];
      expect(others.map(({ status }) => status)).toEqual(expected);
      expect(JSON.stringify([valid, others])).not.toContain("forged");
    }
  },
);

test("a snippet's certificate variables describe only a verified certificate", async () => {
  const issuer = await makeCustomCertificate({ subject: "CN=Root", caDepth: 0 });
  const ada = await makeCustomCertificate({ subject: "CN=Ada", issuer });
  const cluster = createCluster()
    .passwords("a/ca", { "ca.crt": issuer.pem })
    .nginx("a/site", "a.test", ["/ web"], {
      "auth-tls-secret": "a/ca",
      "auth-tls-verify-client": "optional",
      "configuration-snippet": `proxy_set_header X-Forwarded-Client-Cert $ssl_client_escaped_cert;
      proxy_set_header X-Name "$ssl_client_verify $ssl_client_s_dn";`,
    });
  const ask = await startSecure(cluster, await startEcho());
  expect(JSON.parse((await ask("/", { cert: ada.pem, key: ada.keyPem })).body)).toMatchObject({
    "x-forwarded-client-cert": expect.stringMatching(/^-----BEGIN%20CERTIFICATE/),
    "x-name": "SUCCESS CN=Ada",
  });
  const { body } = await ask("/");
  expect(JSON.parse(body)).toHaveProperty("x-name", "NONE");
  expect(body).not.toContain("forged");
});

test("with ssl-passthrough, the pod receives the client's own TLS connection", async () => {
  const { pem: cert, keyPem: key } = await makeCustomCertificate({ subject: "CN=Pod" });
  const server = createServer({ cert, key }, ({ headers }, response) =>
    response.end(`forwarded: ${"x-forwarded-for" in headers}`),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  const cluster = createCluster().nginx("a/site", "a.test", ["/ web"], {
    "ssl-passthrough": "true",
  });
  const ask = await startSecure(cluster, (server.address() as AddressInfo).port);
  expect(await ask("/")).toEqual({ status: 200, body: "forwarded: false" });
});
