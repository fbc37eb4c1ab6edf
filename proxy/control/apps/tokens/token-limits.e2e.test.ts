/** Tests an app token's quotas, the hostnames that it must leave to other apps, and the token file. */
import { hash } from "node:crypto";
import * as fs from "node:fs";
import { once } from "node:events";
import { request } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { isGeneralCode } from "#replica/api/server/error-bodies.ts";
import { createLogger } from "#base/logger.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import { callPatina } from "#tests/support/command-fixture.ts";
import { ApiTokens } from "./api-tokens.ts";
import { confineToApp } from "./app-backend.ts";
import type { AppGrant } from "../../token-info.ts";
import { countWrite } from "./write-quota.ts";

const ROOT = "root-token";
const directory = fs.mkdtempSync(join(tmpdir(), "patina-tokens-"));
const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });
const GRANT: AppGrant = {
  scope: "app",
  app: "old",
  hostnames: ["*.test"],
  networks: [],
  machine_prefix: "",
};
/** A token as version 0.1 stored it. */
const OLD = {
  name: "old",
  ...GRANT,
  created_at: 1,
  expires_at: null,
  sha256: hash("sha256", "old"),
};
let api: ApiFixture;
let shop = "";
let saas = "";

beforeAll(async () => {
  const tokens = await ApiTokens.open(join(directory, "tokens"), log);
  api = await ApiFixture.start({
    server: { bearerToken: ROOT, tokens, reservedDomains: ["saas.com"] },
  });
  shop = await create("shop --app shop --hostname *.apps.test,:5432");
  saas = await create("saas --app saas --custom-domains --hostname *.sites.saas.com");
  await create("bank --app bank --hostname *.granted.com,*");
  const names = [
    "bank.com",
    "*.cards.com",
    "*.bank.apps.test",
    "bank.apps.test",
    "Upper.Apps.test",
    "*.SQL.apps.test",
    "dot.apps.test.",
    ":5432",
    "**.deep.apps.test",
    "*",
  ];
  const insert = "INSERT INTO hostnames (hostname, app_id) VALUES (?, 'bank')";
  await call(
    ROOT,
    "POST /v1/transactions",
    names.map((name) => [insert, [name]]),
  );
});

afterAll(async () => {
  await api.stop();
  fs.rmSync(directory, { recursive: true });
});

test.each<[string, object?]>([
  ["login.bank.apps.test"],
  ["LOGIN.Bank.apps.test."],
  ["login.bank.apps.test.."],
  ["login.bank.apps.test..."],
  ["login.bank.apps.test", { service: "db", tcp: "passthrough" }],
  ["login.bank.apps.test", { tls: "auto" }],
  ["*.bank.apps.test."],
  ["upper.apps.test"],
  ["x.sql.apps.test"],
  ["*.sql.apps.test"],
  ["dot.apps.test"],
  [":5432", { service: "db" }],
  ["a.b.deep.apps.test"],
  ["*.deep.apps.test"],
  ["*.b.deep.apps.test"],
])(
  "an app token cannot publish %s, which routes to another app (%j)",
  async (...[name, fields]) => {
    expect(await call(shop, `PUT /v1/hostnames/${name}`, { app: "shop", ...fields })).toBe(
      "TOKEN_SCOPE",
    );
  },
);

test.each([
  "*.apps.test",
  "www.apps.test",
  "a.b.bank.apps.test",
  "*.b.bank.apps.test",
  "upper2.apps.test",
])("an app token can publish %s, which takes no requests from another app", async (name) => {
  expect(await call(shop, `PUT /v1/hostnames/${name}`, { app: "shop" })).toBe(200);
});

test.each([
  ["*.apps.test", "**.new.apps.test", "TOKEN_SCOPE"],
  ["*.free.test", "**.free.test", "TOKEN_SCOPE"],
  ["**.apps.test", "**.x.deep.apps.test", "TOKEN_SCOPE"],
  ["**.apps.test", "**.test", "TOKEN_SCOPE"],
  ["**.apps.test", "apps.test", "TOKEN_SCOPE"],
  ["*", "free.test", "TOKEN_SCOPE"],
  ["**.apps.test", "**.new.apps.test", 200],
  ["**.apps.test", "*.other.apps.test", 200],
  ["**.free.test", "**.Free.test.", 200],
])(
  "an app token with the grant %s publishes %s with the result %s",
  async (grant, name, result) => {
    const token = await create(`t${crypto.randomUUID()} --app shop --hostname ${grant}`);
    expect(await call(token, `PUT /v1/hostnames/${name}`, { app: "shop" })).toBe(result);
  },
);

test.each(["https://a.com", "a.com/", "a.com:443", " a.com", "me@a.com"])(
  "a token for custom domains gets HOSTNAME_INVALID for %j",
  async (name) => {
    const request = `PUT /v1/hostnames/${encodeURIComponent(name)}`;
    expect(await call(saas, request, { app: "saas" })).toBe("HOSTNAME_INVALID");
  },
);

test.each<[string, string | number]>([
  ["customer.com", 200],
  ["customer.com..", 200],
  ["WWW.Customer.co.uk.", 200],
  [encodeURIComponent("bücher.de"), 200],
  ["not-saas.com", 200],
  ["one.sites.saas.com", 200],
  ...["saas.com", "a.b.SaaS.com.", "bank.com", "my.cards.com", "new.granted.com"]
    .concat("*.customer.com", "**.customer.com", "*")
    .concat("nas.lan", "shop.test", "localhost", "com", "192.0.2.1")
    .map((name): [string, string] => [name, "TOKEN_SCOPE"]),
  ...["a..customer.com", "_a.customer.com", "[2001:db8::1]"].map((name): [string, string] => [
    name,
    "HOSTNAME_INVALID",
  ]),
])(
  "a token for custom domains publishes and removes %s with the result %s",
  async (name, result) => {
    expect(await call(saas, `PUT /v1/hostnames/${name}`, { app: "saas" })).toBe(result);
    // Removing a name below another app's wildcard finds nothing to remove.
    if (name !== "my.cards.com")
      expect(await call(saas, `DELETE /v1/hostnames/${name}`)).toBe(result);
  },
);

test.each([
  ["a..b.com", { error: expect.stringMatching(/^a\.\.b\.com is invalid; /) }],
  ["-a.b.com", { error: expect.stringMatching(/^-a\.b\.com is invalid; /) }],
  ["*.b.com", { error: "*.b.com is a wildcard, which cannot be a custom domain" }],
  ["bank.com..", { error: "bank.com belongs to another app" }],
  ["nas.lan", { error: "nas.lan is not a public domain name" }],
  ["A.saas.com", { error: "a.saas.com is reserved by the platform" }],
  ["Möbel.DE.", { id: "xn--mbel-5qa.de" }],
])("the response to adding the custom domain %s can be shown to a customer", async (name, body) => {
  const path = `/v1/hostnames/${encodeURIComponent(name)}`;
  const headers = { authorization: `Bearer ${saas}`, "content-type": "application/json" };
  const { text } = await api.call({ method: "PUT", path, headers, body: { app: "saas" } });
  expect(JSON.parse(text)).toMatchObject(body);
  await call(saas, `DELETE ${path}`);
});

test("of two apps that claim a custom domain concurrently, exactly one gets it", async () => {
  const rival = await create("rival --app rival --custom-domains");
  const results = await Promise.all([
    call(saas, "PUT /v1/hostnames/wanted.com", { app: "saas" }),
    call(rival, "PUT /v1/hostnames/wanted.com", { app: "rival" }),
  ]);
  expect(results.filter((result) => result === 200)).toHaveLength(1);
  expect(await call(shop, "PUT /v1/hostnames/free.com", { app: "shop" })).toBe("TOKEN_SCOPE");
});

test("only an app token with the grant * can publish the catch-all, and only while it is free", async () => {
  const granted = await create("all --app shop --hostname *");
  const put = (token: string) => call(token, "PUT /v1/hostnames/*", { app: "shop" });
  expect(await put(granted)).toBe("TOKEN_SCOPE");
  await call(ROOT, "POST /v1/transactions", ["DELETE FROM hostnames WHERE hostname = '*'"]);
  expect([await put(shop), await put(granted)]).toEqual(["TOKEN_SCOPE", 200]);
});

test.each<[string, object?]>([
  ["**"],
  ["**."],
  ["***.a.test"],
  ["**.*.a.test"],
  ["**.a..test"],
  [`**.${"a.".repeat(10)}test`],
  ["**.a.test", { tls: "auto" }],
  ["*", { tls: "auto" }],
])("the API rejects the hostname %s (%j)", async (...[name, fields]) => {
  const result = await call(ROOT, `PUT /v1/hostnames/${name}`, { app: "shop", ...fields });
  expect(result).toBe(422);
});

test("an app token must leave the rules with upstream_host as they are", async () => {
  const setRoutes = (token: string, routes: object[]) =>
    call(token, "PATCH /v1/apps/shop", { set: { routes } });
  const reserved = { match: { path: "/a" }, upstream_host: "in.test" };
  expect(await setRoutes(shop, [reserved])).toBe("TOKEN_SCOPE");
  await setRoutes(ROOT, [reserved]);
  expect(await setRoutes(shop, [{ replace_path: "/b" }, reserved])).toBe(200);
  expect(await setRoutes(shop, [{ ...reserved, match: { path: "/b" } }])).toBe("TOKEN_SCOPE");
  expect(await setRoutes(shop, [])).toBe("TOKEN_SCOPE");
});

test("an app token can change a hostname that the operator gave it below another app's wildcard", async () => {
  const line = "PUT /v1/hostnames/given.bank.apps.test";
  await call(ROOT, line, { app: "shop" });
  expect(await call(shop, line, { app: "shop", service: "web" })).toBe(200);
});

test("an app token cannot create a hostname or app row that another region has claimed", async () => {
  const confined = confineToApp(api.backend, GRANT, { isTaken: () => Promise.resolve(true) });
  const denied = { code: "TOKEN_SCOPE" };
  await expect(confined.put("hostnames", { id: "far.test", appId: "old" })).rejects.toMatchObject(
    denied,
  );
  await expect(confined.put("apps", { id: "old", name: "" })).rejects.toMatchObject(denied);
  await expect(confined.patchApp("old", { set: {}, unset: [] })).rejects.toMatchObject(denied);
});

test.each([
  ["machines", (at: number) => `q-${at}`, { app: "q", state: "started" }],
  ["hostnames", (at: number) => `${at}.q.test`, { app: "q" }],
])(
  "concurrent writes cannot exceed the quota of %s, which still allows updates",
  async (kind, idOf, body) => {
    const token = await create(`q-${kind} --app q --hostname *.q.test --${kind}-max 2`);
    const put = (at: number) => call(token, `PUT /v1/${kind}/${idOf(at)}`, body);
    const results = await Promise.all([0, 1, 2, 3].map(put));
    expect(results.map(String).toSorted()).toEqual(["200", "200", "TOKEN_QUOTA", "TOKEN_QUOTA"]);
    const first = results.indexOf(200);
    expect(await put(first)).toBe(200);
    await call(token, `DELETE /v1/${kind}/${idOf(first)}`);
    expect(await put(4)).toBe(200);
  },
);

test("a write beyond the quota gets Retry-After", async () => {
  const token = await create("waiting --app shop --writes-per-minute 1");
  const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
  const body = JSON.stringify({ app: "shop", state: "started" });
  const put = () => fetch(`${urlOfApi()}/v1/machines/shop-2`, { method: "PUT", headers, body });
  const [first, second] = [await put(), await put()];
  expect([first.status, second.status]).toEqual([200, 429]);
  expect(second.headers.get("retry-after")).toMatch(/^[1-6]?\d$/);
});

test("an app's unfinished writes of settings do not block the writes of its machines", async () => {
  const token = await create("queued --app shop");
  const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
  const writes = Array.from({ length: 33 }, () =>
    request(`${urlOfApi()}/v1/apps/shop`, { method: "PATCH", headers, agent: false }),
  );
  for (const write of writes) write.on("error", () => write.destroy()).write("{");
  const [rejected] = await Promise.any(writes.map((write) => once(write, "response")));
  expect(rejected).toMatchObject({ statusCode: 503 });
  expect(await call(token, "PUT /v1/machines/shop-3", { app: "shop", state: "started" })).toBe(200);
  for (const write of writes) write.destroy();
});

function urlOfApi(): string {
  return `http://127.0.0.1:${api.port}`;
}

test("a token beyond its write quota can still read, cordon and remove, and other tokens can write", async () => {
  const token = await create("slow --app shop --writes-per-minute 1");
  const machine = { app: "shop", state: "started" };
  expect([
    await call(token, "PUT /v1/machines/shop-1", machine),
    await call(token, "PATCH /v1/apps/shop", { set: { via: true } }),
    await call(token, "GET /v1/machines/shop-1"),
    await call(token, "POST /v1/machines/shop-1/cordon"),
    await call(token, "POST /v1/machines/shop-1/uncordon"),
    await call(token, "DELETE /v1/machines/shop-1"),
    await call(shop, "PUT /v1/machines/shop-1", machine),
  ]).toEqual([200, "TOKEN_RATE", 200, 200, "TOKEN_RATE", 200, 200]);
});

test("a token's settings cannot grow beyond its quota with PUT or with several patches", async () => {
  const token = await create("sized --app sized");
  const raised = await create("raised --app sized --settings-bytes-max 100000");
  const page = (bytes: number) => ({ error_pages: { default: "é".repeat(bytes / 2) } });
  const list = (count: number) => ({
    ip_deny: Array.from({ length: count }, (_, at) => `::1:${1_000 + at}`),
  });
  const patch = (by: string, set: object) => call(by, "PATCH /v1/apps/sized", { set });
  expect([
    await call(token, "PUT /v1/apps/sized", { settings: page(17_000) }),
    await call(token, "PUT /v1/apps/sized", {
      settings: { routes: Array.from({ length: 2_000 }, () => ({})) },
    }),
    await call(token, "PUT /v1/apps/sized", { settings: page(16_000) }),
    await patch(token, list(100)),
    await patch(raised, page(60_000)),
  ]).toEqual(["TOKEN_QUOTA", "TOKEN_QUOTA", 200, "TOKEN_QUOTA", 200]);
  // The large page can stay or shrink, but its size cannot be used for other settings.
  expect([
    await patch(token, { ...page(50_000), ...list(100) }),
    await patch(token, page(50_002)),
    await call(token, "PUT /v1/apps/sized", { settings: list(3_000) }),
  ]).toEqual([200, "TOKEN_QUOTA", "TOKEN_QUOTA"]);
});

test("a change of large settings uses up the write quota, and publishing them unchanged does not", async () => {
  const settings = { error_pages: { default: "x".repeat(60_000) } };
  await call(ROOT, "PUT /v1/apps/large", { settings });
  const token = await create("large --app large --writes-per-minute 10");
  expect([
    await call(token, "PUT /v1/apps/large", { settings }),
    await call(token, "PATCH /v1/apps/large", { set: { via: true } }),
    await call(token, "PATCH /v1/apps/large", { set: { via: false } }),
  ]).toEqual([200, 200, "TOKEN_RATE"]);
});

test("a patch of large settings uses up the write quota even if it changes nothing", async () => {
  const settings = { via: true, error_pages: { default: "x".repeat(60_000) } };
  await call(ROOT, "PUT /v1/apps/patched", { settings });
  const token = await create("patched --app patched --writes-per-minute 10");
  const patch = () => call(token, "PATCH /v1/apps/patched", { set: { via: true } });
  expect([await patch(), await patch()]).toEqual([200, "TOKEN_RATE"]);
});

test.each([
  ["PUT", "12000", "settings"],
  ["PATCH", "12000", "set"],
  ["PATCH", "none", "set"],
])(
  "another app's write overtakes a token's burst of expensive expressions with %s and the quota %s",
  async (method, quota, field) => {
    const app = `${field}-${quota}`;
    const token = await create(`${app} --app ${app} --writes-per-minute ${quota}`);
    const other = await create(`quiet-${app} --app quiet-${app}`);
    let finished = 0;
    const burst = Array.from({ length: 8 }, async (_, at) => {
      const routes = [{ match: { path_regex: `a.{30}(bc)+${app}${at}` } }];
      expect(await call(token, `${method} /v1/apps/${app}`, { [field]: { routes } })).toBe(422);
      finished += 1;
    });
    await Promise.race(burst);
    expect(await call(other, `PUT /v1/apps/quiet-${app}`, { settings: { via: true } })).toBe(200);
    expect(finished).toBeLessThan(burst.length);
    // The app's own cheap write waits for its earlier ones.
    expect(await call(token, `PUT /v1/apps/${app}`, { settings: { via: true } })).toBe(200);
    expect(finished).toBe(burst.length);
    await Promise.all(burst);
  },
);

test("a token's expressions are rejected for their size before they are compiled, unless they shrink", async () => {
  const token = await create("many --app many --settings-bytes-max none");
  const put = (by: string, sources: string[]) =>
    call(by, "PUT /v1/apps/many", {
      settings: { routes: sources.map((path_regex) => ({ match: { path_regex } })) },
    });
  const many = Array.from({ length: 1_000 }, (_, at) => `^/items${at}/[0-9]+/edit$`);
  // Compiling would reject the last expression with 422.
  expect(await put(token, [...many, "a.{30}(bc)+d"])).toBe("TOKEN_SCOPE");
  expect([await put(ROOT, many), await put(token, many.slice(1))]).toEqual([200, 200]);
});

test("an app over the quota of services can be published again and shrink, but cannot grow", async () => {
  const machine = (count: number) => ({
    app: "wide",
    state: "started",
    services: Array.from({ length: count }, (_, at) => ({
      name: `s${at}`,
      address: "10.0.0.1:80",
    })),
  });
  await call(ROOT, "PUT /v1/machines/wide-1", machine(2));
  await call(ROOT, "PUT /v1/machines/wide-2", machine(0));
  await call(ROOT, "POST /v1/transactions", [
    `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 9999)
     INSERT INTO services (machine_id, name) SELECT 'wide-2', 's' || i FROM n`,
  ]);
  const token = await create("wide --app wide --network 10.0.0.0/8");
  const unlimited = await create("wider --app wide --network 10.0.0.0/8 --machines-max none");
  const put = (by: string, count: number) => call(by, "PUT /v1/machines/wide-1", machine(count));
  const results = [];
  for (const count of [2, 3, 0, 1, 2]) results.push(await put(token, count));
  expect(results).toEqual([200, "TOKEN_QUOTA", 200, 200, "TOKEN_QUOTA"]);
  expect(await put(unlimited, 3)).toBe(200);
});

test("countWrite returns writes evenly, and never saves more than one minute's", () => {
  const grant = { ...GRANT, writes_per_minute: 2 };
  for (const nowMs of [0, 0, 30_000]) countWrite(grant, nowMs);
  expect(() => countWrite(grant, 40_000)).toThrow("retry in about 20 s");
  for (const nowMs of [600_000, 600_000]) countWrite(grant, nowMs);
  expect(() => countWrite(grant, 600_000)).toThrow("2 writes per minute");
});

test("a new token has the default quotas, except for those that are turned off", async () => {
  const created = await patina("tokens create some --app a --machines-max none --json");
  const token = JSON.parse(created.stdout) as object;
  expect(token).toMatchObject({
    hostnames_max: 10_000,
    writes_per_minute: 12_000,
    settings_bytes_max: 16_384,
  });
  expect(token).not.toHaveProperty("machines_max");
});

test.each([
  ["x --admin --machines-max 1", "needs --app"],
  ["x --app a --hostnames-max many", "a whole number"],
  ["x --app a --writes-per-minute 0", "from 1"],
])("tokens create %s is rejected", async (words, message) => {
  expect((await patina(`tokens create ${words}`)).stderr).toContain(message);
});

test("a token file of version 0.1 loads without quotas, and is rewritten in format 2", async () => {
  const path = join(directory, "old");
  const content = (): unknown => JSON.parse(fs.readFileSync(path, "utf8"));
  fs.writeFileSync(path, JSON.stringify([OLD]));
  const tokens = await ApiTokens.open(path, log);
  expect(tokens.find("old")).toStrictEqual({ ...OLD, wasProtected: expect.any(Function) });
  const secret = await tokens.create({ ...OLD, name: "new", machines_max: 3 });
  expect(content()).toMatchObject({ version: 2, tokens: [OLD, { machines_max: 3 }] });
  expect((await ApiTokens.open(path, log)).find(secret)).toMatchObject({ machines_max: 3 });
  await tokens.revoke("new");
  expect(content()).toEqual({ version: 2, tokens: [OLD] });
});

test("custom_domains survives a restart, and is not in the main token file", async () => {
  const path = join(directory, "newer");
  const secret = await (await ApiTokens.open(path, log)).create({ ...OLD, custom_domains: true });
  expect(JSON.parse(fs.readFileSync(path, "utf8")).tokens).toEqual([
    { ...OLD, sha256: hash("sha256", secret) },
  ]);
  expect((await ApiTokens.open(path, log)).find(secret)).toMatchObject({ custom_domains: true });
  // The fields belong to the secret, so another token of the same name does not get them.
  fs.writeFileSync(path, JSON.stringify([OLD]));
  expect((await ApiTokens.open(path, log)).find("old")).not.toHaveProperty("custom_domains");
  fs.writeFileSync(`${path}-fields`, JSON.stringify({ [OLD.sha256]: { later_limit: 1 } }));
  expect((await ApiTokens.open(path, log)).find("old")).toBeNull();
});

test("a metrics token survives a restart, and is not in the file that version 0.8 reads", async () => {
  const path = join(directory, "metrics");
  const info = { name: "scraper", scope: "metrics", created_at: 1, expires_at: null } as const;
  const secret = await (await ApiTokens.open(path, log)).create(info);
  expect((await ApiTokens.open(path, log)).find(secret)).toMatchObject(info);
  await (await ApiTokens.open(path, log)).create(OLD);
  expect(JSON.parse(fs.readFileSync(path, "utf8")).tokens).toMatchObject([{ name: OLD.name }]);
  // Version 0.8 creates a token with the same name.
  fs.writeFileSync(path, JSON.stringify([{ ...OLD, name: "scraper" }]));
  await (await ApiTokens.open(path, log)).revoke("scraper");
  expect((await ApiTokens.open(path, log)).list()).toEqual([]);
});

test("tokens create --metrics creates a token that cannot read apps", async () => {
  expect(await call(await create("scraper --metrics"), "GET /v1/apps")).toBe("TOKEN_SCOPE");
});

test("a token file of a later format grants nothing", async () => {
  const path = join(directory, "later");
  fs.writeFileSync(path, JSON.stringify({ version: 3, tokens: [OLD] }));
  const tokens = await ApiTokens.open(path, log);
  expect(tokens.find("old")).toBeNull();
  expect(() => tokens.list()).toThrow("format 3");
});

function patina(words: string): ReturnType<typeof callPatina> {
  const target = ["--api-addr", `http://127.0.0.1:${api.port}`, "--token", ROOT];
  return callPatina([...words.split(" "), ...target]);
}

async function create(words: string): Promise<string> {
  return (await patina(`tokens create ${words}`)).stdout.trim();
}

/** Sends a request such as `GET /v1/apps`, and returns its error code or else its status. */
async function call(token: string, line: string, body?: unknown): Promise<string | number> {
  const [method = "", path = ""] = line.split(" ");
  const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
  const { status, text } = await api.call({ method, path, headers, body });
  const { code } = JSON.parse(text) as { code?: string };
  return code === undefined || isGeneralCode(code) ? status : code;
}
