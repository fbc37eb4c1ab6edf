/** Removes apps and drains hosts with a cluster admin token, on one edge and two worker hosts with the default config. */
import { once } from "node:events";
import { globSync, readFileSync, rmSync, writeFileSync } from "node:fs";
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
  ["removed", "POST /v1/apps/removed/remove"],
  ["deleted", "DELETE /v1/apps/deleted"],
])(
  "the tokens of the next app with the ID %s see nothing from before %s",
  async (app, deletion) => {
    await putOn("first", `apps/${app}`, { settings: { ip_deny: ["192.0.2.77"] } });
    await putOn("first", "hostnames/former.test", { app, tls: "off" });
    await until(
      "the app has no machine",
      async () => (await visit("former", "/former")).status === 503,
    );
    await putMachine("w1", "former-machine", app);
    await until("the app serves", async () => (await visit("former")).status === 200);
    if (app === "deleted") {
      await call("first", "DELETE /v1/hostnames/former.test");
      await call("first", "DELETE /v1/machines/former-machine");
    }
    expect((await call("first", deletion)).status).toBe(200);
    const body = { name: `${app}-local`, scope: "app", app };
    const local = (await cluster.call("first", "POST /v1/tokens", { body })).json.token as string;
    const tokens = [local, await cluster.createToken({ name: app, scope: "app", app })];
    const read = (token: string, path: string) =>
      cluster.call("first", `GET /v1/${path}`, { token });
    const totalFor = async (token: string) =>
      (await read(token, `usage?app=${app}`)).json.usage[0].requests as number;
    for (const token of tokens) expect(await totalFor(token)).toBe(0);
    const billed = await totalFor(cluster.admin);
    expect(billed).toBeGreaterThanOrEqual(2);

    await publish(app, ["w1"]);
    await putOn("w1", `apps/${app}`, { settings: { ip_deny: ["192.0.2.88"] } });
    await until("the history has the change", async () =>
      (await read(local, "history")).text.includes("192.0.2.88"),
    );
    const own = (await totalFor(cluster.admin)) - billed;
    expect(own).toBeGreaterThan(0);
    for (const path of ["history", "requests", "metrics/apps"]) {
      expect((await read(cluster.admin, `${path}?app=${app}`)).text, path).toContain("former");
      for (const token of tokens) {
        const { status, text } = await read(token, path);
        expect([status, text], path).toEqual([
          200,
          expect.not.stringMatching(/former|192\.0\.2\.77/),
        ]);
      }
    }
    for (const token of tokens) {
      expect((await read(token, "history")).text).toContain(`${app}.test`);
      expect((await read(token, `apps/${app}/traffic`)).json.requests).toBe(own);
      expect(await totalFor(token)).toBe(own);
    }
    await call("first", `POST /v1/apps/${app}/remove`);
  },
);

test.each([true, false])(
  "revoking a token names the tokens that it created (cluster: %s)",
  async (isOfCluster) => {
    const nameOf = (name: string) => `${name}-${isOfCluster}`;
    const create = async (token: string | undefined, name: string, scope: string) => {
      const body = { name: nameOf(name), scope, cluster: isOfCluster };
      return (await cluster.call("first", "POST /v1/tokens", { token, body })).json.token as string;
    };
    const leak = await create(undefined, "leak", "admin");
    const child = await create(leak, "child", "admin");
    await create(child, "grandchild", "read");
    await create(undefined, "unrelated", "admin");
    const { stderr } = await cluster.platform.run("first", "tokens", "revoke", nameOf("leak"));
    expect(stderr).toMatch(/still valid.*\n +child-\w+ \(admin\)\n +grandchild-\w+ \(read\)\n$/);
    await cluster.untilStatus("first", child, 200);
    expect(await cluster.platform.succeed("first", "tokens", "list")).toMatch(
      new RegExp(`^${nameOf("child")} .* ${nameOf("leak")}$`, "m"),
    );
    // Version 0.8 rejects all tokens if one of these files has an unknown field.
    const files = globSync(cluster.platform.path("first", "../**/*.{tokens,tokens-fields}"));
    if (!isOfCluster) expect(files).not.toEqual([]);
    for (const file of files) expect(readFileSync(file, "utf8")).not.toContain("created_by");
  },
);

test("the token routes name an unknown host, token, field and scope", async () => {
  const create = async (body: object) =>
    (await call("first", "POST /v1/tokens", { name: "typo", ...body })).json;
  expect((await create({ scope: "read", expires: "1d" })).places).toEqual([
    expect.stringContaining('found the unknown field "expires"'),
  ]);
  expect((await create({ scope: "raed" })).places).toEqual([
    expect.stringContaining('found "raed"'),
  ]);
  const history = async () => (await call("first", "GET /v1/tokens/typo/history")).json.warnings;
  expect(await history()).toEqual([expect.stringContaining("no token named typo")]);
  expect(
    (await create({ scope: "app", app: "typo", hosts: ["w1", "first", "frist"] })).warnings,
  ).toEqual([expect.stringContaining("no member is named frist")]);
  expect(await history()).toBeUndefined();
});

test("a suspended app is marked in its document and the list, and the history names the token", async () => {
  await publish("late", ["w1"]);
  await publish("late-2", ["w1"]);
  await call("w1", "POST /v1/apps/late/suspend");
  const { json } = await call("first", "GET /v1/apps/late");
  expect(json.suspended).toBe(true);
  const { stdout } = await patina("first", "apps", "list");
  expect(stdout.match(/^\S+(?= .* suspended)/gm)).toEqual(["late"]);
  expect((await call("first", "GET /v1/history?app=late&limit=1")).json.changes).toMatchObject([
    { token: "platform", fields: [{ name: "suspended" }] },
  ]);
  expect(
    (await call("first", "PUT /v1/apps/late", { ...json, suspended: false })).json.warnings,
  ).toEqual([expect.stringContaining("suspended: ignored")]);
  await call("w1", "POST /v1/apps/late/resume");
  expect((await call("first", "GET /v1/apps/late")).json).not.toHaveProperty("suspended");
});

test("a site's new first hostname does not move a suspended app's hostname until the app is resumed", async () => {
  const file = cluster.platform.path("first", "../sites/renamed.yaml");
  const write = (names: string) =>
    writeFileSync(file, `sites: [{hostnames: [${names}], backends: "${address}", tls: "off"}]`);
  write("owing.test");
  onTestFinished(() => rmSync(file));
  await until("the site serves", async () => (await visit("owing")).status === 200);
  await call("first", "POST /v1/apps/owing.test/suspend");
  write("renamed.test, owing.test");
  await until("the move is rejected", () =>
    cluster.process("first").output.stderr.includes("would replace the suspended app owing.test"),
  );
  expect((await visit("owing")).status).toBe(403);
  expect((await call("first", "GET /v1/hostnames/renamed.test")).status).toBe(404);
  await call("first", "POST /v1/apps/owing.test/resume");
  await until("the site serves again", async () => (await visit("owing")).status === 200);
});

test("the API's site can be neither drained nor suspended, because it has to undo both", async () => {
  const file = cluster.platform.path("first", "../sites/api.yaml");
  const site = (name: string) => `{hostnames: ${name}.internal, backends: ${name}, tls: internal}`;
  const machinesOf = async (app: string) =>
    (await call("first", `GET /v1/machines?app=${app}.internal`)).json.machines as object[];
  writeFileSync(file, `sites: [${site("api")}]`);
  onTestFinished(() => rmSync(file));
  await until("the API is published", async () => (await machinesOf("api")).length > 0);
  expect((await call("first", "POST /v1/apps/api.internal/suspend")).status).toBe(409);
  const drain = await call("first", "POST /v1/hosts/first/drain?confirm=true");
  expect([drain.status, drain.text]).toEqual([200, expect.not.stringContaining("api.internal")]);
  writeFileSync(file, `sites: [${site("api")}, ${site("dashboard")}]`);
  await until("the dashboard is published", async () => (await machinesOf("dashboard")).length > 0);
  for (const app of ["api", "dashboard"])
    expect((await machinesOf(app))[0]).not.toHaveProperty("cordoned_at");
  await call("first", "POST /v1/hosts/first/resume");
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
  expect((await call("first", "GET /v1/nodes/w1")).json.drained).toBe(true);
  const hosts = await cluster.platform.succeed("first", "hosts", "list");
  expect(hosts.match(/^\S+(?= .* drained$)/gm)).toEqual(["w1"]);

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
