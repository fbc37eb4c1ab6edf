/** Tests the warnings about settings that cannot work, on a real store and API. */
import { expect, onTestFinished, test } from "vitest";
import { mayCheck } from "#routing/rules/app-consent.ts";
import { type AdviceConfig, CertificateAdvice } from "../../../certificates/certificate-advice.ts";
import { printRecord } from "../../../certificates/records.ts";
import { makeCustomCertificate } from "../../../testing/custom-certificates.ts";
import { PublishingFixture } from "../../apps/objects/publishing-fixture.ts";
import { APP_LIMIT_REASON } from "../../certificates/acme/core/app-budgets.ts";
import type { EdgeFacts } from "./setting-checks.ts";
import { SettingWatch } from "./setting-watch.ts";

const { pem: ca } = await makeCustomCertificate({ subject: "CN=Root", caDepth: 1 });
const MANY = Array.from({ length: 100 }, (_, at) => `a${at}.test`);

function scan(host: PublishingFixture, edge: Partial<EdgeFacts> = {}) {
  return scannerOf(host, edge).ofAll(60_000);
}

function scannerOf(
  { base }: PublishingFixture,
  edge: Partial<EdgeFacts> = {},
  queries: unknown[] = [],
) {
  const watch = new SettingWatch({
    store: base.store,
    node: "here",
    edge: { hasAcme: true, defaults: {}, ...edge },
    backend: base.backend,
    query: async (statement) => {
      queries.push(statement);
      return (await Array.fromAsync((await base.backend.query(statement, 0)).pages)).flat();
    },
    hasElsewhere: (_app, hostname) => Promise.resolve(hostname === "far.test"),
  });
  onTestFinished(() => watch.stop());
  return watch;
}

test.each<[string, boolean, string, string[], object?]>([
  ["a misspelled hostname", true, "amdin.test", ["admin.test"]],
  [
    "a misspelled hostname in long settings",
    true,
    "amdin.test",
    ["admin.test"],
    { error_pages: { default: "x".repeat(9_000) } },
  ],
  ["another app's hostname", true, "bank.test", ["admin.test"]],
  ["a wildcard that is one label too short", true, "*.test", ["a.shop.test"]],
  ["a misspelled hostname of a large app", true, "zz.test", [...MANY, "z.test"]],
  ["the last hostname of a large app", false, "z.test", [...MANY, "z.test"]],
  ["a wildcard that matches a hostname", false, "*.shop.test", ["a.shop.test"]],
  ["a name that a wildcard hostname matches", false, "a.shop.test", ["*.shop.test"]],
  ["an international hostname", false, "bücher.test", ["bücher.test"]],
  ["an app without hostnames", false, "admin.test", []],
])(
  "a certificate rule for %s causes a warning: %s",
  async (_name, isUnused, named, hostnames, more = {}) => {
    await using host = await PublishingFixture.start();
    await host.api.json("PUT", "/v1/hostnames/bank.test", { app: "bank" });
    for (const id of hostnames)
      await host.api.json("PUT", `/v1/hostnames/${encodeURIComponent(id)}`, { app: "shop" });
    const settings = { client_certificates: [{ hostnames: [named], ca }], ...more };
    const warning = expect.stringContaining(`does not have the hostname ${named},`);
    expect((await host.api.json("PUT", "/v1/apps/shop", { settings })).body).toMatchObject({
      warnings: isUnused ? [warning] : [],
    });
    expect(await scan(host)).toMatchObject(isUnused ? [{ subject: "shop", message: warning }] : []);
  },
);

test.each<[string, boolean, object]>([
  ["shpo.test", true, {}],
  ["shpo.test", true, { error_pages: { default: "x".repeat(9_000) } }],
  ["shop.test", false, {}],
])("a blocking rule for %s causes a warning: %s", async (named, isUnused, more) => {
  await using host = await PublishingFixture.start();
  await host.api.json("PUT", "/v1/hostnames/shop.test", { app: "shop" });
  const settings = { routes: [{ hostnames: [named], respond: { status: 403 } }], ...more };
  const message = expect.stringContaining(`routes: the app does not have the hostname ${named},`);
  expect((await host.api.json("PUT", "/v1/apps/shop", { settings })).body).toMatchObject({
    warnings: isUnused ? [message] : [],
  });
  expect(await scan(host)).toMatchObject(isUnused ? [{ subject: "shop", message }] : []);
});

test("the scan reports stored options of authentication until the app has some", async () => {
  await using host = await PublishingFixture.start();
  await storeShop(host, { auth_paths: ["/a"] });
  await host.api.json("PUT", "/v1/hostnames/shop.test", { app: "shop" });
  const message = expect.stringContaining("auth_paths: protects nothing");
  expect(await scan(host)).toContainEqual(expect.objectContaining({ message }));
  await host.api.json("PATCH", "/v1/apps/shop", { set: { basic_auth: [] } });
  expect(await scan(host)).not.toContainEqual(expect.objectContaining({ message }));
});

test("the scan reports a variable in a header, except for a site, whose file may have escaped it", async () => {
  await using host = await PublishingFixture.start();
  const settings = { response_headers: { "x-a": "${DOMAIN}" } };
  for (const app of ["shop", "shop2"]) await host.api.json("PUT", `/v1/apps/${app}`, { settings });
  const record = "INSERT INTO apps (id) VALUES ('settings/@site/shop2/here')";
  expect((await host.api.json("POST", "/v1/transactions", [record])).status).toBe(200);
  expect(await scan(host)).toMatchObject([{ subject: "shop" }]);
});

test("the scan accepts a hostname of another region, and settings that SQL has damaged", async () => {
  await using host = await PublishingFixture.start();
  await host.api.json("PUT", "/v1/hostnames/shop.test", { app: "shop" });
  const settings = { client_certificates: { hostnames: "far.test", ca } };
  await host.api.json("PUT", "/v1/apps/shop", { settings });
  const damaged = "INSERT INTO apps (id, settings) VALUES ('bad', '{client_certificates')";
  expect((await host.api.json("POST", "/v1/transactions", [damaged])).status).toBe(200);
  expect(await scan(host)).toEqual([]);
});

test("publishing settings with an ambiguous unit returns one warning", async () => {
  await using host = await PublishingFixture.start();
  const settings = { response_timeout_ms: "1M", body_bytes_max: "1M" };
  expect((await host.api.json("PUT", "/v1/apps/shop", { settings })).body).toMatchObject({
    warnings: [expect.stringContaining("minutes, not months")],
  });
});

const LONG = { error_pages: { default: "x".repeat(9_000) } };

test.each<[string, object, string, object]>([
  ["a PUT without the key", {}, "PUT", { settings: {} }],
  ["a patch that unsets it", LONG, "PATCH", { unset: ["ip_allow"] }],
  ["a patch that sets it", {}, "PATCH", { set: { ip_allow: "10.0.0.0/8" } }],
])(
  "an empty access rule that 0.8 has stored is a warning until %s",
  async (_name, more, method, body) => {
    await using host = await PublishingFixture.start();
    await storeShop(host, { ip_allow: null, pause: null, ...more });
    await host.api.json("PATCH", "/v1/apps/shop", { set: { via: true } });
    expect(await scan(host)).toMatchObject([
      { subject: "shop", message: expect.stringContaining("unset shop ip_allow") },
    ]);
    await host.api.json(method, "/v1/apps/shop", body);
    expect(await scan(host)).toEqual([]);
  },
);

test("a stored rule that cannot match stays in effect and is reported until it is replaced", async () => {
  await using host = await PublishingFixture.start();
  const routes = [{ match: [{ path: "/admin/*" }, { method: [] }], respond: { status: 403 } }];
  await storeShop(host, { routes });
  expect((await host.api.json("PATCH", "/v1/apps/shop", { set: { via: true } })).status).toBe(200);
  const { body } = await host.api.json("GET", "/v1/apps/shop");
  expect(body).toHaveProperty("settings", { via: true, routes });
  expect(await scan(host)).toMatchObject([
    { message: expect.stringContaining("an empty list of methods") },
    { message: expect.stringContaining('path_prefix: "/admin"') },
  ]);
  await host.api.json("PUT", "/v1/apps/shop", {});
  expect(await scan(host)).toEqual([]);
});

test("the scan reports each destination that no machine has, unless its app runs in another region", async () => {
  await using host = await PublishingFixture.start();
  await host.api.json("PUT", "/v1/hostnames/shop.test", { app: "shop" });
  const services = [{ name: "web", address: "127.0.0.1:1" }];
  await host.api.json("PUT", "/v1/machines/one", { app: "shop", state: "stopped", services });
  const routes = [{ service: "web" }, { service: "api" }, { app: "far" }].map((to) => ({ to }));
  await host.api.json("PUT", "/v1/apps/shop", {
    settings: { routes, split: { to: { app: "blog" } }, ...LONG },
  });
  const edge = { runsElsewhere: (app: string) => Promise.resolve(app === "far") };
  const own = {
    message: expect.stringContaining("to shop, but no machine of that app has the service api"),
  };
  expect(await scan(host, edge)).toMatchObject([
    own,
    { message: expect.stringContaining("leads to blog") },
  ]);
  expect(await scannerOf(host, edge).ofApp("shop", 60_000, { isPrivate: true })).toMatchObject([
    own,
  ]);
});

test.each<[object | null, Record<string, unknown>, boolean]>([
  [null, {}, true],
  [{ auth_from: ["blog"], route_from: ["a:shop"] }, {}, true],
  [{ route_from: ["a:shop"] }, { auth_from: ["blog"] }, true],
  [{ auth_from: ["a:shop"], ...LONG }, {}, false],
  [{ auth_from: ["a:*"] }, {}, false],
  [{ auth_from: ["a*", "a:shop:*", "b:*"] }, {}, true],
  [{ route_from: ["*"] }, {}, false],
  [null, { auth_from: ["*"] }, false],
])(
  "the scan agrees with the edge on whether an auth app consents (case %#)",
  async (settings, defaults, isDenied) => {
    await using host = await PublishingFixture.start();
    await host.api.json("PUT", "/v1/apps/a:shop", {
      settings: { forward_auth: { app: "sso", path: "/" } },
    });
    if (settings !== null) await host.api.json("PUT", "/v1/apps/sso", { settings });
    expect(mayCheck("a:shop", "sso", { ...defaults, ...settings })).toBe(!isDenied);
    const message = expect.stringContaining("add a:shop to the setting auth_from of sso");
    // The glob `a*` causes a warning about the auth app too.
    const ofShop = (await scan(host, { defaults })).filter(({ app }) => app !== "sso");
    expect(ofShop).toMatchObject(isDenied ? [{ message }] : []);
  },
);

test("hostnames with tls auto are a warning only on an edge without [acme]", async () => {
  await using host = await PublishingFixture.start();
  for (const [name, tls] of Object.entries({ a: "off", b: "auto", c: "auto" }))
    await host.api.json("PUT", `/v1/hostnames/${name}.test`, { app: "shop", tls });
  const warnings = [{ message: expect.stringContaining("for b.test and 1 more") }];
  expect(await scan(host, { hasAcme: false })).toMatchObject(warnings);
  expect(await scannerOf(host, { hasAcme: false }).ofApp("shop", 60_000)).toMatchObject(warnings);
  expect(await scan(host)).toEqual([]);
});

test("an app whose orders wait for its budget is reported with the remaining time", async () => {
  await using host = await PublishingFixture.start();
  const reasons = { a: APP_LIMIT_REASON, b: APP_LIMIT_REASON, c: "rateLimited: too many" };
  for (const [name, reason] of Object.entries(reasons)) {
    await host.api.json("PUT", `/v1/hostnames/${name}.test`, { app: "shop", tls: "auto" });
    const record = printRecord(1, { state: "rate-limited", reason });
    await host.api.json("POST", "/v1/transactions", [
      [
        "INSERT INTO patina_certificates (name, kind, record) VALUES (?, 'status', ?)",
        [`${name}.test`, record],
      ],
    ]);
  }
  const config = { acme: { app_orders_max: 10 }, proxy: { tls: { certificates: [] } } };
  const certificates = new CertificateAdvice(config as unknown as AdviceConfig);
  expect((await scan(host, { certificates })).map(({ message }) => message).join("\n")).toMatch(
    /app shop has reached acme\.app_orders_max .* delays 2 of its certificates for up to about 36 min/,
  );
});

const PATIENT = { timeout: 30_000 };

test("after the first pass, a reader causes no query, and a change causes a check of only that app", async () => {
  await using host = await PublishingFixture.start();
  await host.api.json("POST", "/v1/transactions", [
    `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 600)
     INSERT INTO apps (id, settings) SELECT 'idle' || i, '{"response_headers":{"a":"b"}}' FROM n`,
  ]);
  const queries: unknown[] = [];
  const watch = scannerOf(host, {}, queries);
  await watch.ofAll(60_000);
  expect(
    JSON.stringify(queries.splice(0), (_key, one: unknown) => (typeof one === "bigint" ? 0 : one)),
  ).toContain("idle99");
  await watch.ofAll(60_000);
  expect(queries).toEqual([]);
  await storeShop(host, { ip_allow: null });
  await expect.poll(() => watch.ofAll(60_000), PATIENT).toMatchObject([{ app: "shop" }]);
  for (const query of queries) expect(query).toHaveProperty("params.0", '["shop"]');
});

test.each([
  ["machines/api", "leads to api"],
  ["hostnames/admin.test", "does not have the hostname admin.test"],
  ["apps/sso", "auth_from of sso"],
])(
  "deleting %s gives the app that depends on it a problem, until it is published again",
  async (path, text) => {
    await using host = await PublishingFixture.start();
    const routes = [
      { hostnames: ["admin.test"], respond: { status: 403 } },
      { to: { app: "api" } },
    ];
    const objects: Record<string, object> = {
      "machines/api": {
        app: "api",
        state: "started",
        services: [{ name: "web", address: "127.0.0.1:1" }],
      },
      "hostnames/shop.test": { app: "shop" },
      "hostnames/admin.test": { app: "shop" },
      "apps/sso": { settings: { auth_from: ["shop"] } },
      "apps/shop": { settings: { routes, forward_auth: { app: "sso", path: "/" } } },
    };
    for (const [name, body] of Object.entries(objects))
      await host.api.json("PUT", `/v1/${name}`, body);
    const watch = scannerOf(host);
    expect(await watch.ofAll(60_000)).toEqual([]);
    await host.api.json("DELETE", `/v1/${path}`);
    await expect
      .poll(() => watch.ofAll(60_000), PATIENT)
      .toMatchObject([{ message: expect.stringContaining(text) }]);
    await host.api.json("PUT", `/v1/${path}`, objects[path]);
    await expect.poll(() => watch.ofAll(60_000), PATIENT).toEqual([]);
  },
);

test("hostnames of apps that exist in no region share one warning", async () => {
  await using host = await PublishingFixture.start();
  for (const app of ["a", "b", "c", "d", "far", "real"])
    await host.api.json("PUT", `/v1/hostnames/${app}.test`, { app });
  await host.api.json("PUT", "/v1/apps/real", {});
  expect(
    await scan(host, { existsElsewhere: (app) => Promise.resolve(app === "far") }),
  ).toMatchObject([
    {
      message: expect.stringMatching(
        /a\.test leads to the app a, which does not exist.*3 similar problems/,
      ),
    },
  ]);
});

test("the rejection of a document does not quote a secret, wherever a mistake has put it", async () => {
  await using host = await PublishingFixture.start();
  for (const settings of [
    { basic_auht: ["ada:hunter2"] },
    { basic_auth: "ada:hunter2" },
    { request_headers: ["Authorization: hunter2"] },
    { ip_allow: ["ada:$2y$05$hunter2"] },
    { forward_auth: "https://ada:hunter2@sso.test/" },
    { cors: { basic_auth: "ada:hunter2" } },
    { routes: [{ request_haeders: { authorization: "hunter2" } }] },
    { routes: [{ basic_auht: "ada:hunter2" }] },
    [{ basic_auth: "ada:hunter2" }],
  ]) {
    const { status, body } = await host.api.json("PUT", "/v1/apps/shop", { settings });
    expect(status).toBe(422);
    expect(JSON.stringify(body)).not.toContain("hunter2");
  }
});

/** Writes settings without validating them, as an earlier release may have. */
async function storeShop(host: PublishingFixture, settings: object): Promise<void> {
  const app = { id: "shop", name: "", defaultService: null, settings: JSON.stringify(settings) };
  await host.publisher.backend.put("apps", app);
}
