/** Tests what an app token can do after its app has been deleted, against a real store and API server. */
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import { until } from "#tests/support/request-fixture.ts";
import { ApiTokens } from "./api-tokens.ts";
import { followProtectedApps } from "./protected-apps.ts";

const directory = fs.mkdtempSync(join(tmpdir(), "patina-deleted-apps-"));
const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });
let api: ApiFixture;

beforeAll(async () => {
  api = await ApiFixture.start();
});

afterAll(async () => {
  await api.stop();
  fs.rmSync(directory, { recursive: true });
});

test("a token cannot publish a protected app that was deleted while its host was stopped, until an admin has", async () => {
  const before = await startHost("shop");
  const secret = await before.createToken("old");
  await protect("shop");
  await until("the protection is saved", () => before.saved().includes("old"));
  before.stop();
  await deleteWithoutGuard("shop");

  const { call, createToken } = await startHost("shop");
  expect(await call(secret, "PUT", "apps/shop", {})).toBe(403);
  expect(await call(secret, "PATCH", "apps/shop", { set: { via: true } })).toBe(403);
  expect(await call(secret, "PUT", "hostnames/shop.test", { app: "shop" })).toBe(403);
  const newSecret = await createToken("new");
  expect(await call(newSecret, "PUT", "hostnames/shop.test", { app: "shop" })).toBe(200);
  await api.backend.put("apps", { id: "shop", name: "" });
  expect(await call(secret, "PUT", "apps/shop", { name: "Shop" })).toBe(200);
});

test("a token can publish an app that had lost its access rules before it was deleted", async () => {
  await protect("blog");
  const { call, createToken, saved } = await startHost("blog");
  const secret = await createToken("ci");
  await until("the protection is saved", () => saved().includes("ci"));
  await api.backend.put("apps", { id: "blog", name: "" });
  await until("the protection is forgotten", () => !saved().includes("ci"));
  await deleteWithoutGuard("blog");
  expect(await call(secret, "PUT", "apps/blog", {})).toBe(200);
});

test("a damaged record of protected apps makes the host reject scoped tokens", async () => {
  const secret = await (await startHost("wiki")).createToken("ci");
  fs.writeFileSync(join(directory, "wiki-protected"), "{}");
  const tokens = await ApiTokens.open(join(directory, "wiki"), log);
  expect(tokens.find(secret)).toBeNull();
  expect(() => tokens.list()).toThrow(/wiki-protected/);
});

function protect(id: string) {
  const settings = api.backend.settings.toColumn({ ip_allow: ["192.0.2.1"] });
  return api.backend.put("apps", { id, name: "", settings });
}

/** Leaves the state that remains once the guard of a deletion has expired. */
function deleteWithoutGuard(id: string) {
  const statement = { sql: "DELETE FROM patina_apps WHERE id = ?", params: [id] };
  return api.store.transact([statement], BigInt(Date.now()) << 22n);
}

async function startHost(app: string) {
  const path = join(directory, app);
  const tokens = await ApiTokens.open(path, log);
  const follower = await followProtectedApps(api.store, tokens, log);
  const server = await api.startSibling({ server: { bearerToken: "root", tokens } });
  onTestFinished(() => (follower.stop(), server.stop()));
  const grant = { app, hostnames: [`${app}.test`], networks: [], machine_prefix: "" };
  return {
    stop: () => follower.stop(),
    saved: () =>
      fs.existsSync(`${path}-protected`) ? fs.readFileSync(`${path}-protected`, "utf8") : "",
    createToken: (name: string) =>
      tokens.create({ ...grant, name, scope: "app", created_at: 1, expires_at: null }),
    async call(secret: string, method: string, target: string, body: object): Promise<number> {
      const response = await fetch(`http://127.0.0.1:${server.port}/v1/${target}`, {
        method,
        headers: { authorization: `Bearer ${secret}`, "content-type": "application/json" },
        body: JSON.stringify(body),
      });
      await response.text();
      return response.status;
    },
  };
}
