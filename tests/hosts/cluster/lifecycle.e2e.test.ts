/** Removes apps and drains hosts with a cluster admin token, on one edge and two worker hosts with the default config. */
import { once } from "node:events";
import { writeFileSync, rmSync } from "node:fs";
import { createServer, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { send, until } from "../../support/request-fixture.ts";
import { TokenCluster } from "../../support/token-cluster.ts";

let cluster: TokenCluster;
let address: string;
const held: ServerResponse[] = [];
const server = createServer((request, response) => {
  if (request.url === "/hold") held.push(response);
  else response.end("page");
});

beforeAll(async () => {
  await once(server.listen(0, "127.0.0.1"), "listening");
  address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  cluster = await TokenCluster.start({ workers: ["w1", "w2"] });
});

afterAll(async () => {
  await cluster?.[Symbol.asyncDispose]();
  server.close().closeAllConnections();
});

test("apps rm deletes the parts on every host, keeps what other apps use, and frees the ID", async () => {
  await publish("shop", ["w1", "w2"]);
  await putOn("w1", "apps/shop", { settings: { maintenance: true } });
  await publish("blog", ["w1"]);
  const certificates = await TestCertificates.create();
  onTestFinished(() => certificates.remove());
  const names = ["*.shared.test", "own.test"];
  const { certificatePem: certificate, keyPem: key } = await certificates.issue(names);
  for (const name of names) {
    await putOn("first", `certificates/${name}`, { certificate, key });
    await putOn("first", `hostnames/${name}`, { app: "shop" });
  }
  await putOn("first", "hostnames/blog.shared.test", { app: "blog" });
  await putOn("first", "grants/hosts/home", { apps: ["shop"] });
  await putOn("first", "grants/pools/shared", { apps: ["blog", "shop"] });
  const added = { has_added_app: true, has_added_grant: true, has_gaps: false };
  await putOn("first", "grants/hosts/home/approvals/shop", { ...added, hostnames: [], values: [] });
  const token = await cluster.createToken({ name: "shop", scope: "app", app: "shop" });
  const body = { name: "local", scope: "app", app: "shop" };
  const local = (await cluster.call("w1", "POST /v1/tokens", { body })).json.token as string;

  const refused = await cluster.call("first", "POST /v1/apps/shop/remove");
  expect([refused.status, refused.json.error]).toEqual([
    409,
    expect.stringContaining("cluster admin token"),
  ]);
  const unconfirmed = await patina("w2", "apps", "rm", "shop");
  expect(unconfirmed.stderr).toMatch(/machines +shop-w1, shop-w2[^]*nothing was changed/);
  expect(JSON.parse((await patina("w2", "apps", "rm", "shop", "--yes", "--json")).stdout)).toEqual({
    settings: true,
    hostnames: ["*.shared.test", "own.test", "shop.test"],
    machines: ["shop-w1", "shop-w2"],
    certificates: ["own.test"],
    kept_certificates: ["*.shared.test"],
    tokens: ["shop", "local"],
    grants: ["host/home", "pool/shared"],
    approvals: ["home"],
    warnings: [],
  });

  expect((await visit("shop")).status).toBe((await visit("unknown")).status);
  expect((await call("first", "POST /v1/apps/shop/remove?dry_run=true")).json).toMatchObject({
    settings: false,
    ...Object.fromEntries(["hostnames", "machines", "grants", "approvals"].map((one) => [one, []])),
  });
  expect((await call("first", "GET /v1/certificates/own.test")).status).toBe(404);
  expect(
    (await call("first", "GET /v1/certificates/*.shared.test")).json.certificates,
  ).toHaveLength(1);
  expect((await call("first", "GET /v1/grants")).json.grants).toMatchObject([{ apps: ["blog"] }]);
  for (const secret of [token, local]) await cluster.untilStatus("w1", secret, 401);
  await publish("shop", ["w2"]);
});

test.each([
  ["apps/kept/remove?dryrun=true", undefined],
  ["apps/kept/remove", { dry_run: true }],
  ["apps/kept/suspend?dry_run=true", undefined],
  ["hosts/w1/drain?confirm=true&dry-run=true", undefined],
])("POST %s with the body %j is rejected, because it is not a dry run", async (path, body) => {
  await publish("kept", ["w1"]);
  expect((await call("first", `POST /v1/${path}`, body)).status).toBe(400);
  expect((await visit("kept")).status).toBe(200);
  expect((await call("first", "POST /v1/apps/kept/remove")).json.machines).toEqual(["kept-w1"]);
});

test("apps rm names the file that declares the app on another host, and changes nothing", async () => {
  const file = cluster.platform.path("first", "../sites/filed.yaml");
  writeFileSync(file, `sites: [{hostnames: filed.test, backends: "${address}", tls: "off"}]`);
  onTestFinished(() => rmSync(file));
  await until("the site serves", async () => (await visit("filed")).status === 200);
  let app = "";
  await until("w1 has the site", async () => {
    app = (await call("w1", "GET /v1/hostnames/filed.test")).json.app ?? "";
    return app !== "";
  });
  const { status, json } = await call("w1", `POST /v1/apps/${app}/remove`);
  expect([status, json.code]).toEqual([409, "APP_DECLARED"]);
  expect(json.error).toMatch(/filed\.yaml.* on first/);
  expect((await visit("filed")).status).toBe(200);
});

test("hosts drain needs a confirmation for an app's last machine, waits for requests, and covers new machines", async () => {
  await publish("pair", ["w1", "w2"]);
  await publish("solo", ["w1"]);
  await putMachine("w1", "parked", "pair");
  await call("w1", "POST /v1/machines/parked/cordon");
  await until(
    "w1 has the other machine",
    async () => (await call("w1", "GET /v1/machines/pair-w2")).status === 200,
  );
  const refused = await call("w2", "POST /v1/hosts/w1/drain");
  expect([refused.status, refused.json.code]).toEqual([409, "DRAIN_UNCONFIRMED"]);
  expect(refused.json.apps_without_machines).toContain("solo");
  expect(refused.json.apps_without_machines).not.toContain("pair");
  expect((await patina("first", "hosts", "drain", "w1")).stderr).toMatch(
    /solo[^]*nothing was changed/,
  );
  expect((await cluster.call("w2", "POST /v1/hosts/w1/drain")).json.error).toContain(
    "patina hosts drain w1",
  );

  const slow = visit("solo", "/hold");
  await until("the request has arrived", () => held.length === 1);
  const early = await patina("first", "hosts", "drain", "w1", "--yes", "--timeout=1s");
  expect(early.code).not.toBe(0);
  expect(early.stdout).toContain("solo-w1: not drained");
  held.pop()!.end("late");
  expect((await slow).text).toBe("late");
  await putMachine("w1", "new", "solo");
  const drained = await patina("first", "hosts", "drain", "w1");
  expect(drained).toMatchObject({ code: 0, stdout: expect.stringContaining("new: drained") });
  expect([(await visit("pair")).status, (await visit("solo")).status]).toEqual([200, 503]);

  const { json } = await call("first", "POST /v1/hosts/w1/resume");
  expect(json).toEqual({
    machines: expect.arrayContaining(["new", "solo-w1"]),
    still_cordoned: ["parked"],
  });
  await until("the host serves", async () => (await visit("solo")).status === 200);
});

test("a drain of several machines reports on each, although the first one fails", async () => {
  await publish("many", ["w1", "w2"]);
  const machines = ["missing", "many-w1", "many-w2"];
  const { status, json } = await call("first", "POST /v1/drains", { machines });
  expect([status, json.machines]).toEqual([
    404,
    [
      { id: "missing", drained: false, error: expect.stringContaining("not found") },
      { id: "many-w1", drained: true },
      { id: "many-w2", drained: true },
    ],
  ]);
  const { code, stdout } = await patina("first", "machines", "drain", ...machines);
  expect(code).not.toBe(0);
  expect(stdout.trim().split("\n").toSorted()).toEqual([
    "many-w1: drained on 1 edge",
    "many-w2: drained on 1 edge",
    expect.stringMatching(/^missing: not drained/),
  ]);
});

test("a removal that an edge does not confirm leaves the app suspended, and can be repeated", async () => {
  await publish("stuck", ["w1"]);
  await cluster.stop("first");
  const { status, json } = await call("w1", "POST /v1/apps/stuck/remove?timeout=500ms");
  expect([status, json.code]).toEqual([504, "EDGES_UNCONFIRMED"]);
  await cluster.start("first");
  await until("the edge denies the app", async () => (await visit("stuck")).status === 403);
  expect((await call("w1", "POST /v1/apps/stuck/remove")).json).toMatchObject({
    machines: ["stuck-w1"],
  });
  expect((await call("w1", "GET /v1/apps/stuck/suspension")).json).toEqual({ suspended: false });
});

test("apps rm deletes nothing while an owner is down, unless it takes over", async () => {
  await publish("orphan", ["w1", "w2"]);
  await cluster.stop("w2");
  const { status, json } = await call("first", "POST /v1/apps/orphan/remove");
  expect([status, json.error]).toEqual([503, expect.stringMatching(/nothing was deleted.*w2/)]);
  expect((await call("first", "GET /v1/apps/orphan/suspension")).json).toEqual({
    suspended: false,
  });
  await until("the removal succeeds once w2 counts as down", async () => {
    return (await call("first", "POST /v1/apps/orphan/remove?take_over=true")).status === 200;
  });
  expect((await call("first", "GET /v1/machines?app=orphan")).json.machines).toEqual([]);
});

/** Publishes an app and its hostname on the first of `hosts`, and a machine on each. */
async function publish(app: string, hosts: readonly string[]): Promise<void> {
  await putOn(hosts[0]!, `apps/${app}`, { settings: {} });
  await putOn(hosts[0]!, `hostnames/${app}.test`, { app, tls: "off" });
  for (const host of hosts) await putMachine(host, `${app}-${host}`, app);
  await until(`${app} serves`, async () => (await visit(app)).status === 200);
}

function putMachine(host: string, id: string, app: string): Promise<void> {
  return putOn(host, `machines/${id}`, {
    app,
    state: "started",
    services: [{ name: "web", address }],
  });
}

/** Writes with the host's own token, and waits until every host has the write. */
async function putOn(host: string, path: string, body: object): Promise<void> {
  const { status, text, headers } = await cluster.call(host, `PUT /v1/${path}`, { body });
  expect(status, text).toBe(200);
  const version = headers["patina-version"];
  if (version === undefined) return;
  for (const other of ["first", "w1", "w2"])
    await cluster.call(other, `GET /v1/wait?version=${String(version)}`);
}

function call(host: string, line: string, body?: object) {
  return cluster.call(host, line, { token: cluster.admin, body });
}

function patina(host: string, ...words: string[]) {
  return cluster.platform.run(host, ...words, "--token", cluster.admin);
}

function visit(app: string, path = "/") {
  const { port } = splitHostPort(String([cluster.platform.config("first").proxy.http].flat()[0]));
  return send(port, path, { headers: { host: `${app}.test` } });
}
