/** Tests that a deletion of an app revokes its tokens on other hosts, with real processes. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { Cluster } from "../../support/cluster-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

const ROOT = "root-token";
let cluster: Cluster;

beforeAll(async () => {
  const config = { api: { authz: { "bearer-token": ROOT } }, routing: { owner_writes_only: true } };
  cluster = await Cluster.create([
    { name: "edge", kind: "edge", config },
    { name: "worker", kind: "worker", bootstrap: ["edge"], config },
  ]);
  await cluster.start("edge", "worker");
});

afterAll(() => cluster.close());

test("a host that was offline during a deletion revokes the old token, and accepts a new one", async () => {
  await call("edge", "PUT apps/shop", { body: {} });
  const old = await createToken("old");
  await until("the token reads its app", async () => (await read(old)).status === 200);
  await cluster.host("worker").end();
  expect((await call("edge", "DELETE apps/shop")).status).toBe(200);
  await call("edge", "PUT apps/shop", { body: { name: "Next" } });
  await cluster.start("worker");
  const next = await createToken("next");
  await until("the new token reads the next app", async () =>
    (await read(next)).text.includes("Next"),
  );
  await until("the old token is revoked", async () => (await read(old)).status === 401);

  await call("edge", "DELETE apps/shop");
  const last = await createToken("last");
  await until("the second token is revoked", async () => (await read(next)).status === 401);
  expect((await read(last)).status).toBe(404);
});

async function createToken(name: string): Promise<string> {
  const body = { name, scope: "app", app: "shop" };
  let text = "";
  await until("the worker host has caught up", async () => {
    const response = await call("worker", "POST tokens", { body });
    text = response.text;
    return response.status !== 503;
  });
  return (JSON.parse(text) as { token: string }).token;
}

/** A revocation aborts a request in progress, which is reported as the status 0. */
function read(token: string): Promise<{ status: number; text: string }> {
  return call("worker", "GET apps/shop", { token }).catch(() => ({ status: 0, text: "" }));
}

function call(host: string, line: string, options: { body?: object; token?: string } = {}) {
  const [method = "", path = ""] = line.split(" ");
  const headers = { authorization: `Bearer ${options.token ?? ROOT}` };
  const body = options.body && { body: JSON.stringify(options.body) };
  return send(cluster.host(host).ports.api, `/v1/${path}`, { method, headers, ...body });
}
