/** Tests scoped tokens through the real API server and the `patina tokens` command. */
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { callPatina } from "#tests/support/command-fixture.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import type { ObjectBackend } from "../objects/object-backend.ts";
import { ApiTokens } from "./api-tokens.ts";
import { confineToApp } from "./app-backend.ts";
import { APP_TOKEN_SETTINGS, assertKnownFields } from "./app-limits.ts";

const ROOT = "root-token";
const directory = fs.mkdtempSync(join(tmpdir(), "patina-tokens-"));
const file = join(directory, "tokens");
const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });
const SQL = ["DELETE FROM apps"];
let api: ApiFixture;
let shop = "";
let reader = "";

beforeAll(async () => {
  const tokens = await ApiTokens.open(file, log);
  api = await ApiFixture.start({ server: { bearerToken: ROOT, tokens } });
  const grants = "--hostname Shop.test,*.shop.test --network 10.1.0.0/16 --network fdaa::/64";
  shop = (await patina(`tokens create shop-ci --app shop ${grants}`)).stdout.trim();
  reader = (await patina("tokens create reader --read-only")).stdout.trim();
  await call(ROOT, "PUT /v1/apps/bank", {});
  await call(ROOT, "PUT /v1/apps/shop", { settings: { queue_share: 0.1 } });
  await call(ROOT, "PUT /v1/machines/shop-of-bank", machine("10.1.0.9:80", "bank"));
  await call(ROOT, "PUT /v1/hostnames/bank.shop.test", { app: "bank" });
});

afterAll(async () => {
  await api.stop();
  fs.rmSync(directory, { recursive: true });
});

test.each<[string, unknown?]>([
  ["PUT /v1/machines/shop-1", machine("10.1.2.3:80")],
  ["PUT /v1/machines/shop-2", machine("[fdaa::1]:80")],
  ["PUT /v1/hostnames/SHOP.test.", { app: "shop" }],
  ["PUT /v1/hostnames/a.b.shop.test", { app: "shop", service: "web" }],
  ["PUT /v1/apps/shop", { name: "Shop", settings: { queue_share: 0.1, via: false } }],
  ["PATCH /v1/apps/shop", { set: { cors: { origins: ["https://ui.test"] } } }],
  ["PATCH /v1/apps/shop", { set: { "Body-Timeout-Ms": "1h" }, unset: ["via"] }],
])("an app token may %s", async (...[line, body]) => {
  expect(await call(shop, line, body)).toMatchObject({ status: 200 });
});

test("an app token can drain, uncordon and remove its own machine with the commands", async () => {
  await call(ROOT, "PUT /v1/machines/given", machine("192.0.2.1:80"));
  for (const verb of ["drain", "uncordon", "show", "rm"]) {
    expect(await patina(`machines ${verb} given`, shop)).toMatchObject({ code: 0, stderr: "" });
  }
});

test.each<[string, unknown?]>([
  ["POST /v1/transactions", SQL],
  ["POST /v1/queries", ["SELECT 1"]],
  ["POST /v1/subscriptions", ["SELECT id FROM apps"]],
  ["POST /v1/updates/apps"],
  ["POST /v1/table_stats", { tables: ["apps"] }],
  ["GET /v1/status"],
  ["GET /v1/nodes"],
  ["POST /v1/tokens", { name: "more", scope: "admin" }],
  ["PATCH /v1/apps/shop", { set: { queue_share: 1 } }],
  ["PATCH /v1/apps/shop", { set: { queueShare: 1 } }],
  ["PATCH /v1/apps/shop", { unset: ["QUEUE-SHARE"] }],
  ["PATCH /v1/apps/shop", { set: { buffer_bytes_max: "64MiB" } }],
  ["PATCH /v1/apps/shop", { set: { auto_start_machines: true } }],
  ["PATCH /v1/apps/shop", { set: { auth_skip_networks: ["0.0.0.0/0"] } }],
  ["PATCH /v1/apps/shop", { unset: ["Auth-Skip-Networks"] }],
  ["PUT /v1/apps/shop", { settings: { queue_share: 0.1, authSkipNetworks: "0.0.0.0/0" } }],
  ["PUT /v1/apps/shop", { settings: { queue_share: 1 } }],
  ["PUT /v1/apps/shop", {}],
  ["DELETE /v1/apps/shop"],
  ["PUT /v1/apps/bank", {}],
  ["PATCH /v1/apps/bank", { set: { via: true } }],
  ["PUT /v1/hostnames/other.test", { app: "shop" }],
  ["PUT /v1/hostnames/evilshop.test", { app: "shop" }],
  ["PUT /v1/hostnames/*.test", { app: "shop" }],
  ["PUT /v1/hostnames/shop.test", { app: "bank" }],
  ["PUT /v1/hostnames/bank.shop.test", { app: "shop" }],
  ["DELETE /v1/hostnames/BANK.shop.test"],
  ["PUT /v1/hostnames/shop.test?take_over=true", { app: "shop" }],
  ["POST /v1/apps/shop/take-over"],
  ["PUT /v1/machines/shop-3", machine("10.2.0.1:80")],
  ["PUT /v1/machines/shop-3", machine("[::ffff:10.2.0.1]:80")],
  ["PUT /v1/machines/shop-3", machine("10.1.0.1:80", "bank")],
  ["PUT /v1/machines/shop-3", machine("shop.test:80")],
  ["PUT /v1/machines/bank-3", machine("10.1.0.1:80")],
  ["PUT /v1/machines/shop-of-bank", machine("10.1.0.1:80")],
  ["DELETE /v1/machines/shop-of-bank"],
  ["POST /v1/machines/shop-of-bank/cordon"],
  ["POST /v1/machines/shop-of-bank/drain"],
])("an app token may not %s %j", async (...[line, body]) => {
  const commits = api.commits.length;
  expect(await call(shop, line, body)).toMatchObject({ status: 403, code: "TOKEN_SCOPE" });
  expect(api.commits).toHaveLength(commits);
});

test("an app token cannot exceed the budget for networks with PUT or with several patches", async () => {
  const token = (
    await patina("tokens create lists --app lists --settings-bytes-max none")
  ).stdout.trim();
  const list = Array.from({ length: 5_001 }, (_, at) => `::1:${at.toString(16)}`);
  await call(token, "PUT /v1/apps/lists", {});
  const responses = [
    await call(token, "PUT /v1/apps/lists", { settings: { ip_allow: list, ip_deny: list } }),
    await call(token, "PATCH /v1/apps/lists", { set: { ip_allow: list } }),
    await call(token, "PATCH /v1/apps/lists", { set: { ipDeny: list } }),
    await call(ROOT, "PATCH /v1/apps/lists", { set: { ip_deny: list } }),
    await call(token, "PATCH /v1/apps/lists", { set: { ip_deny: list, via: true } }),
  ];
  expect(responses).toMatchObject([403, 200, 403, 200, 200].map((status) => ({ status })));
  await call(ROOT, "DELETE /v1/apps/lists");
});

test("an app token sees only its own app's objects, page by page", async () => {
  for (const id of ["shop-2", "shop-1"]) await call(shop, `PUT /v1/machines/${id}`, machine());
  expect(await call(shop, "GET /v1/machines?limit=1&after=shop-1")).toMatchObject({
    machines: [{ id: "shop-2" }],
  });
  expect(await call(shop, "GET /v1/machines?after=shop-2")).toMatchObject({ machines: [] });
  expect(await call(shop, "GET /v1/hostnames?app=bank")).toMatchObject({ hostnames: [] });
  expect(await call(shop, "GET /v1/apps")).toMatchObject({ apps: [{ id: "shop" }] });
  for (const path of ["apps/bank", "machines/shop-of-bank", "hostnames/bank.shop.test"]) {
    expect(await call(shop, `GET /v1/${path}`)).toMatchObject({ status: 404 });
  }
});

test("a read-only token reads everything but tokens, and writes nothing", async () => {
  expect(await call(reader, "GET /v1/apps/bank")).toMatchObject({ status: 200 });
  expect((await patina("query SELECT(1)", reader)).stdout).toBe("1\n");
  for (const [line, body] of [
    ["POST /v1/transactions", SQL],
    ["PUT /v1/apps/bank", {}],
    ["PATCH /v1/apps/bank", {}],
    ["DELETE /v1/apps/bank"],
    ["POST /v1/machines/shop-of-bank/drain"],
    ["GET /v1/tokens"],
  ] as const) {
    expect(await call(reader, line, body)).toMatchObject({ status: 403 });
  }
  await call(reader, "POST /v1/queries", ["DELETE FROM apps RETURNING id"]);
  expect(await call(ROOT, "GET /v1/apps/bank")).toMatchObject({ status: 200 });
});

test("routes, parameters, operations and fields that are not listed are denied", async () => {
  for (const token of [shop, reader]) {
    for (const path of ["/v1/later", "/v1/apps/shop/later", "/v1/apps/shop?later=1"]) {
      expect(await call(token, `GET ${path}`)).toMatchObject({ status: 403 });
    }
  }
  const grant = {
    scope: "app",
    app: "a",
    hostnames: [],
    networks: [],
    machine_prefix: "",
  } as const;
  const backend = { later: () => "secret" };
  const confined = confineToApp(backend as unknown as ObjectBackend, grant);
  expect((confined as unknown as typeof backend).later).toThrow("an app token cannot");
  expect(() => assertKnownFields("hostnames", { id: "a", later: [1] })).toThrow("later");
  expect(APP_SETTINGS.names).toEqual(expect.arrayContaining([...APP_TOKEN_SETTINGS]));
});

test("an app token at its concurrency limit does not block other tokens", async () => {
  const busy = (await patina("tokens create busy --app busy")).stdout.trim();
  const path = `/v1/wait?version=${"0".repeat(32)}:1&timeout=10m`;
  const ending = new AbortController();
  const options = { headers: { authorization: `Bearer ${busy}` }, signal: ending.signal };
  const waits = Array.from({ length: 33 }, () => fetch(urlOf(path), options));
  expect((await Promise.any(waits)).status).toBe(503);
  const short = `GET ${path.replace("10m", "1ms")}`;
  for (const token of [ROOT, shop]) expect(await call(token, short)).toMatchObject({ status: 504 });
  ending.abort();
  await Promise.allSettled(waits);
});

test("revoking a token aborts its streams, and lasts across a restart", async () => {
  const secret = (await patina("tokens create brief --admin")).stdout.trim();
  expect((await ApiTokens.open(file, log)).find(secret)).toMatchObject({ scope: "admin" });
  const headers = { authorization: `Bearer ${secret}` };
  const stream = await api.lines({ path: "/v1/updates/apps", headers });
  const aborted = expect(stream.take(1)).rejects.toThrow("aborted");
  expect((await patina("tokens revoke brief")).stdout).toBe("brief: revoked\n");
  await aborted;
  expect(await call(secret, "GET /v1/status")).toMatchObject({ status: 401 });
  expect((await ApiTokens.open(file, log)).find(secret)).toBeNull();
});

test("an expired token is rejected, and its open requests are aborted", async () => {
  const tokens = await ApiTokens.open(join(directory, "expiry"), log);
  const info = { name: "old", scope: "read", created_at: 0, expires_at: 1 } as const;
  expect(tokens.find(await tokens.create(info))).toBeNull();
  await new Promise<void>((resolve) => void tokens.watch(info, resolve));
});

test("secrets are neither stored, listed nor logged, and the listing fits 80 columns", async () => {
  const wide = `--app wide --expires 90d --hostname ${"w".repeat(60)}.test,${"x".repeat(30)}.test`;
  expect((await patina(`tokens create wide ${wide}`)).code).toBe(0);
  const [{ stdout: text }, { stdout: json }] = [
    await patina("tokens"),
    await patina("tokens --json"),
  ];
  expect(text).toMatch(/shop-ci +app shop +shop.test \*.shop.test /);
  expect(text.split("\n").filter((line) => line.length > 80)).toEqual([]);
  expect(JSON.parse(json).tokens).toContainEqual(expect.objectContaining({ name: "reader" }));
  expect([text, json, fs.readFileSync(file, "utf8"), ...api.logLines].join()).not.toContain(shop);
  expect(fs.statSync(file).mode & 0o777).toBe(0o600);
});

test.each([
  ["x", "exactly one of"],
  ["x --admin --app a", "exactly one of"],
  ["x --read-only --network 10.0.0.0/8", "need --app"],
  ["x --app a --network 10.0.0.0/33", "an IP address or a network"],
  ["x --app a --hostname https://a.test", "without scheme"],
  ["x --admin --expires 30", "such as"],
  ["reader --read-only", "a token named reader exists"],
])("tokens create %s is rejected", async (words, message) => {
  expect((await patina(`tokens create ${words}`)).stderr).toContain(message);
});

test("an open API does not create tokens", async () => {
  const open = await api.startSibling();
  const { status, body } = await open.json("POST", "/v1/tokens", { name: "a", scope: "read" });
  await open.stop();
  expect([status, body?.["error"]]).toEqual([409, expect.stringContaining("api.authz.required")]);
});

test("a token file with an unknown restriction grants nothing, and is not overwritten", async () => {
  const damaged = join(directory, "damaged");
  const text = fs.readFileSync(file, "utf8").replace('"scope"', '"later": 1, "scope"');
  fs.writeFileSync(damaged, text);
  const tokens = await ApiTokens.open(damaged, log);
  expect(tokens.find(shop)).toBeNull();
  expect(() => tokens.revoke("reader")).toThrow("repair or delete the file");
  expect(fs.readFileSync(damaged, "utf8")).toBe(text);
});

test("a revocation that cannot be saved fails, but rejects the token and can be retried", async () => {
  const path = join(directory, "blocked");
  const tokens = await ApiTokens.open(path, log);
  const secret = await tokens.create({ name: "a", scope: "read", created_at: 0, expires_at: null });
  fs.mkdirSync(`${path}.tmp`);
  await expect(tokens.revoke("a")).rejects.toMatchObject({ code: "TOKEN_FILE" });
  expect(tokens.find(secret)).toBeNull();
  fs.rmdirSync(`${path}.tmp`);
  expect(await tokens.revoke("a")).toBe(true);
});

function machine(address = "10.1.0.1:80", app = "shop"): object {
  return { app, state: "started", services: [{ name: "web", address }] };
}

function patina(words: string, token = ROOT): ReturnType<typeof callPatina> {
  return callPatina([...words.split(" "), "--api-addr", urlOf(""), "--token", token]);
}

function urlOf(path: string): string {
  return `http://127.0.0.1:${api.port}${path}`;
}

/** Sends a request such as `GET /v1/apps`, and returns the status with the fields of the body. */
async function call(token: string, line: string, body?: unknown): Promise<object> {
  const [method = "", path = ""] = line.split(" ");
  const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
  const { status, text } = await api.call({ method, path, headers, body });
  return { ...(text.startsWith("{") ? (JSON.parse(text) as object) : { text }), status };
}
