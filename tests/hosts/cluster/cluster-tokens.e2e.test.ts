/** Tests cluster tokens on a signer and a worker host with the default config. */
import { hash } from "node:crypto";
import { afterAll, beforeAll, expect, test } from "vitest";
import { until } from "../../support/request-fixture.ts";
import { TokenCluster } from "../../support/token-cluster.ts";

const HOSTS = ["first", "w"];
let cluster: TokenCluster;

beforeAll(async () => {
  cluster = await TokenCluster.start({ workers: ["w"] });
}, 120_000);

afterAll(() => cluster[Symbol.asyncDispose]());

test("every member accepts a new cluster token when the command returns, and no row has its secret", async () => {
  const token = (await succeed("first", "tokens create reader --cluster --read-only")).trim();
  expect(await statuses(token)).toEqual([200, 200]);
  const rows = await query("w", "SELECT * FROM patina_tokens");
  expect(rows).toContain(hash("sha256", token));
  expect(rows).not.toContain(token.slice(-43));
});

test("only a cluster token or a signer's admin token creates a cluster token", async () => {
  const create = (host: string, token?: string, fields: object = { cluster: true }) =>
    cluster.call(host, "POST /v1/tokens", {
      token,
      body: { name: "new", scope: "read", ...fields },
    });
  const local = (await succeed("first", "tokens create local-admin --admin")).trim();
  expect(await statuses(local)).toEqual([200, 401]);
  expect((await create("first", local)).json).toMatchObject({ code: "TOKEN_SCOPE" });
  expect((await create("w")).json).toMatchObject({
    code: "TOKEN_SIGNER",
    error: expect.stringContaining("send the request to first"),
  });
  expect((await create("first", cluster.admin, { cluster: false })).status).toBe(422);
  const { json } = await create("w", cluster.admin, {});
  expect(json).toMatchObject({ cluster: true, created_by: "platform", unconfirmed: [] });
  expect((await create("first")).json).toMatchObject({ code: "TOKEN_CONFLICT" });
  expect((await create("w", undefined, {})).json).toMatchObject({ code: "TOKEN_CONFLICT" });
  const listed = await cluster.call("first", "GET /v1/tokens", { token: cluster.admin });
  expect(listed.text).not.toContain("local-admin");
});

test("a revocation on a member aborts open requests, and survives SQL that restores the token's rows", async () => {
  const token = await cluster.createToken({ name: "leaked", scope: "read" });
  const id = hash("sha256", token);
  const row = await query("w", `SELECT kind, record FROM patina_tokens WHERE id = '${id}'`);
  const [kind, record] = JSON.parse(row.split("\n")[1]!).row[1];
  const subscription = await fetch(
    `http://127.0.0.1:${cluster.apiPort("first")}/v1/subscriptions`,
    {
      method: "POST",
      headers: { authorization: `Bearer ${token}`, "content-type": "application/json" },
      body: JSON.stringify("SELECT id FROM apps"),
    },
  );
  const ending = subscription.text().catch(() => "aborted");
  expect(await succeed("w", "tokens revoke leaked")).toBe("leaked: revoked\n");
  expect(await statuses(token)).toEqual([401, 401]);
  expect(await ending).toBe("aborted");
  expect(await succeed("first", "tokens revoke leaked --json")).toContain('"unconfirmed": []');

  const body = [
    ["DELETE FROM patina_tokens WHERE id = ?", [id]],
    ["INSERT INTO patina_tokens VALUES (?, ?, ?)", [id, kind, record]],
  ];
  expect((await cluster.call("w", "POST /v1/transactions", { body })).status).toBe(200);
  await until("a member has written the revocation again", async () => {
    expect(await statuses(token)).toEqual([401, 401]);
    const kinds = await query("w", `SELECT kind FROM patina_tokens WHERE id = '${id}'`);
    return kinds.includes("revoked") && !kinds.includes(kind);
  });
  const next = await cluster.createToken({ name: "leaked", scope: "read" });
  expect([await statuses(next), await statuses(token)].flat()).toEqual([200, 200, 401, 401]);
});

test("an address grant must name its hosts, and applies only there", async () => {
  const grant = { scope: "app", app: "shop", networks: ["127.0.0.1"], loopback_ports: ["3000"] };
  await expect(cluster.createToken({ name: "shop", ...grant })).rejects.toThrow("name the hosts");
  const token = await cluster.createToken({ name: "shop", ...grant, hosts: ["w"] });
  const body = {
    app: "shop",
    state: "started",
    services: [{ name: "web", address: "127.0.0.1:3000" }],
  };
  const put = await cluster.call("w", "PUT /v1/machines/shop-1", { token, body });
  expect(put.status, put.text).toBe(200);
  expect((await cluster.call("first", "PUT /v1/machines/shop-2", { body })).status).toBe(200);
  const other = await cluster.call("first", "PUT /v1/machines/shop-2", { token, body });
  expect(other.json.error).toContain("grants no address on the host first");
});

test("deleting an app revokes its cluster tokens on every member, but not those of the next app", async () => {
  const fields = { scope: "app", app: "blog" };
  const old = await cluster.createToken({ name: "blog-1", ...fields });
  expect((await cluster.call("first", "PUT /v1/apps/blog", { body: {} })).status).toBe(200);
  expect((await cluster.call("first", "DELETE /v1/apps/blog")).status).toBe(200);
  const next = await cluster.createToken({ name: "blog-2", ...fields });
  for (const host of HOSTS) await cluster.untilStatus(host, old, 401);
  expect(await statuses(next)).toEqual([200, 200]);
});

test("the history names the token of a change, and one command lists what a revoked token did", async () => {
  const token = await cluster.createToken({ name: "thief", scope: "admin" });
  const local = (await succeed("w", "tokens create of-w --app wiki --hostname wiki.test")).trim();
  const body = { app: "wiki" };
  const sql = "INSERT INTO hostnames (hostname, app_id, node_id) VALUES ('sql.test', 'wiki', 'w')";
  for (const [line, options] of [
    ["PUT /v1/hostnames/wiki.test", { token: local, body }],
    ["PUT /v1/hostnames/stolen.test", { token, body }],
    ["POST /v1/transactions", { token, body: [sql] }],
    ["POST /v1/tokens", { token, body: { name: "door", scope: "admin" } }],
  ] as const)
    expect(await cluster.call("w", line, options)).toMatchObject({ status: 200 });
  for (const line of [/of-w .*wiki\.test/, /thief .*stolen\.test/, /thief .*sql\.test/])
    await expect.poll(() => succeed("first", "history wiki"), { timeout: 30_000 }).toMatch(line);
  await succeed("first", "tokens revoke thief");
  const text = await succeed("first", "tokens history thief");
  expect(text).toMatch(/first .*POST \/v1\/tokens 200: created the admin token door/);
  expect(text).toMatch(/w +127\.0\.0\.1 +POST \/v1\/transactions 200/);
  expect(text.match(/PUT \/v1\/hostnames\/stolen\.test 200/g)).toHaveLength(1);
  expect(text).toContain("hostname stolen.test added");
  expect(text).not.toContain("wiki.test");
});

test("the list shows a use on another member, which writes no row and survives a restart", async () => {
  const token = await cluster.createToken({ name: "used", scope: "read" });
  const lastUse = async (): Promise<number | null> => {
    const { json } = await cluster.call("first", "GET /v1/tokens");
    return json.tokens.find(({ name }: { name: string }) => name === "used").last_used_at;
  };
  expect(await lastUse()).toBeNull();
  const rows = () =>
    query("w", `SELECT * FROM patina_tokens WHERE id = '${hash("sha256", token)}'`);
  const before = (await rows()).split("\n").slice(0, -2);
  await cluster.call("w", "GET /v1/whoami", { token });
  expect(await lastUse()).toEqual(expect.any(Number));
  expect((await rows()).split("\n").slice(0, -2)).toEqual(before);
  await cluster.stop("w");
  expect((await cluster.call("first", "GET /v1/tokens")).json.unreachable).toEqual(["w"]);
  await cluster.start("w");
  await until("the use is known again", async () => (await lastUse()) !== null);
});

test("a restarted member never accepts a token that was revoked meanwhile, and needs no signer afterwards", async () => {
  const token = await cluster.createToken({ name: "missed", scope: "read" });
  await cluster.stop("w");
  const { json } = await cluster.call("first", "DELETE /v1/tokens/missed");
  expect([...json.unconfirmed, ...json.offline]).toEqual(["w"]);
  await cluster.stop("first");
  await cluster.start("w");
  const early = await cluster.call("w", "GET /v1/whoami", { token });
  expect([early.status, early.json.code]).toEqual([503, "TOKEN_UNAVAILABLE"]);
  await cluster.start("first");
  await until("the member has synced", async () => {
    const { status } = await cluster.call("w", "GET /v1/whoami", { token });
    expect(status).not.toBe(200);
    return status === 401;
  });
  await cluster.untilStatus("w", cluster.admin, 200);
  await cluster.stop("first");
  expect((await cluster.call("w", "GET /v1/whoami", { token: cluster.admin })).status).toBe(200);
}, 120_000);

function succeed(host: string, command: string): Promise<string> {
  return cluster.platform.succeed(host, ...command.split(" "));
}

function statuses(token: string): Promise<number[]> {
  return Promise.all(
    HOSTS.map(async (host) => (await cluster.call(host, "GET /v1/whoami", { token })).status),
  );
}

async function query(host: string, body: string): Promise<string> {
  return (await cluster.call(host, "POST /v1/queries", { body })).text;
}
