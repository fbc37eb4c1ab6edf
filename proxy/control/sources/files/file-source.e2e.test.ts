import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { rootCertificates } from "node:tls";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { PublishingFixture } from "../../apps/objects/publishing-fixture.ts";
import type { Reconciler } from "../reconciler.ts";
import { IS_FULL } from "#tests/support/rounds.ts";
import { FileSource } from "./file-source.ts";

let host: PublishingFixture;
let directory: string;
let source: FileSource;
let reconciler: Reconciler;

beforeEach(async () => {
  host = await PublishingFixture.start();
  directory = fs.mkdtempSync(join(tmpdir(), "patina-files-"));
  startSource();
});

afterEach(async () => {
  await host[Symbol.asyncDispose]();
  fs.rmSync(directory, { recursive: true, force: true });
});

test("the file source publishes and removes only its own objects as files change", async () => {
  await host.api.json("PUT", "/v1/machines/manual", { app: "shop", state: "started" });
  write("a.json", machines("a1", "a2"));
  write("team/b.yaml", machines("b1"));
  for (const name of [".#a.json", "a.json~", "README.md", ".git/x.json"]) write(name, "{");
  expect(await settle()).toEqual(["a1", "a2", "b1", "manual"]);
  write("a.json", machines("a1"));
  fs.rmSync(join(directory, "team"), { recursive: true });
  expect(await settle()).toEqual(["a1", "manual"]);
  write("a.json", "[]");
  expect(await settle()).toEqual(["manual"]);
  expect(host.problems).toEqual([]);
});

test.each([
  ["wiki", ["wiki"]],
  ["shop", []],
])(
  "an error of the app wiki, in a file with a hostname of %s, is attributed to %j",
  (app, apps) => {
    write("a.yaml", `apps: [{ id: wiki, setings: {} }]\nhostnames: [{ id: a.test, app: ${app} }]`);
    source.scan();
    const update = source.scan();
    expect(update?.problems).toHaveLength(1);
    expect(update?.problems.flatMap((line) => update.appByMessage?.get(line) ?? [])).toEqual(apps);
  },
);

test("a site follows its CA file, also if that file was missing at first", async () => {
  const site = "hostnames: a.test, backends: 'https://192.0.2.1', upstream_tls: {ca_file: ca.pem}";
  write("team/a.yaml", `sites: [{${site}}]`);
  expect(await settle(4)).toEqual([]);
  expect(host.problems).toContainEqual(expect.stringContaining("upstream_tls.ca_file"));
  for (const pem of rootCertificates.slice(0, 2)) {
    write("team/ca.pem", pem);
    expect(await settle()).toHaveLength(1);
    const app = await host.api.json("GET", "/v1/apps/a.test");
    expect(JSON.stringify(app)).toContain(pem.split("\n")[1]?.slice(0, 60));
  }
});

test("a cordon survives a change to the machine's file and a restart", async () => {
  write("a.json", machines("a1"));
  await settle();
  await host.api.json("POST", "/v1/machines/a1/cordon");
  await restart();
  write("a.json", machines("a1").replace(":80", ":8080"));
  await settle();
  expect(await host.machine("a1")).toMatchObject({
    services: [{ address: "192.0.2.1:8080" }],
    cordonedAtMs: expect.any(Number),
  });
});

test.each<[string, () => void]>([
  ["a truncated file", () => write("a.json", '[{"id":')],
  ["an empty file", () => write("a.json", "")],
  [
    "a misspelled field",
    () => write("a.json", '{"id":"x","app":"a","state":"started","check":[]}'),
  ],
  ["an empty directory", () => fs.rmSync(join(directory, "a.json"))],
  ["a missing directory", () => fs.rmSync(directory, { recursive: true })],
  ["a broken link", () => replaceBy(() => fs.symlinkSync("gone", join(directory, "a.json")))],
  ["an invalid replacement", () => replaceBy(() => write("a.toml", "machines = ["))],
  ["an empty replacement", () => replaceBy(() => write("a.toml", "# soon"))],
])("%s is logged and removes nothing, also after a restart", async (_name, damage) => {
  write("a.json", machines("a1"));
  await settle();
  const { writes } = host;
  damage();
  expect(await settle()).toEqual(["a1"]);
  expect(host.problems).not.toEqual([]);
  await restart();
  expect(await settle()).toEqual(["a1"]);
  expect(host.writes).toBe(writes);
});

test("an invalid file does not block changes to other files", async () => {
  write("a.json", machines("a1"));
  write("b.json", machines("b1"));
  await settle();
  write("a.json", "{");
  write("b.json", machines("b2"));
  await expect.poll(() => settle(), { timeout: 60_000 }).toEqual(["a1", "b2"]);
});

test("a file that is renamed, or absent or incomplete for one scan, replicates nothing", async () => {
  write("a.json", machines("a1", "a2"));
  write("b.json", machines("b1"));
  await settle();
  const commits = host.base.commits.length;
  fs.renameSync(join(directory, "a.json"), join(directory, "c.json"));
  await settle();
  fs.rmSync(join(directory, "c.json"));
  await settle(1);
  write("c.json", machines("a1"));
  await settle(1);
  write("c.json", machines("a1", "a2"));
  await settle();
  expect(host.base.commits).toHaveLength(commits);
});

test("a file that was deleted while Patina was stopped loses its objects at startup", async () => {
  write("a.json", machines("a1"));
  write("b.json", machines("b1"));
  await settle();
  fs.rmSync(join(directory, "a.json"));
  await restart();
  await expect.poll(() => settle(), { timeout: 60_000 }).toEqual(["b1"]);
});

const COUNT = IS_FULL ? 10_000 : 300;
test(`rescanning ${COUNT} unchanged machines writes nothing, and keeps an operator's change`, async () => {
  const content = machines(...Array.from({ length: COUNT }, (_, at) => `m${at}`));
  write("a.json", content);
  expect(await settle()).toHaveLength(COUNT);
  await host.api.json("POST", "/v1/transactions", ["UPDATE machines SET state = 'stopped'"]);
  const { writes } = host;
  write("a.json", `${content}\n`);
  await settle();
  await restart();
  await settle();
  expect(host.writes).toBe(writes);
}, 120_000);

test("an object that was deleted through the API or SQL is published again", async () => {
  write("a.json", machines("a1", "a2"));
  await settle();
  await host.api.json("DELETE", "/v1/machines/a1");
  await host.api.json("POST", "/v1/transactions", ["DELETE FROM machines"]);
  await reconciler.retry({ shouldVerify: true });
  expect(await host.ids()).toEqual(["a1", "a2"]);
});

test("a second definition of an object is logged and does not replace the first", async () => {
  write("b.json", machines("m"));
  await settle();
  write("a.json", machines("m").replace("shop", "other"));
  await settle();
  expect((await host.machine("m"))?.appId).toBe("shop");
  expect(host.problems).toEqual([
    "a.json: machines/m is ignored, because b.json defines it too; remove one of the two",
  ]);
});

test("a slow DNS lookup does not delay other machines", async () => {
  const slow = Promise.withResolvers<string[]>();
  host.dns.set("slow.test", slow.promise);
  write("a.json", machines("named").replace("192.0.2.1", "slow.test"));
  write("b.json", machines("plain"));
  expect(await settle()).toEqual(["plain"]);
  slow.resolve(["192.0.2.8"]);
  await vi.waitFor(async () => expect(await host.ids()).toEqual(["named", "plain"]), 30_000);
});

test("a hostname of another host is a problem only if it differs, and is never removed", async () => {
  await host.api.json("POST", "/v1/transactions", [
    "INSERT INTO hostnames (hostname, app_id, node_id) VALUES ('a.test', 'shop', 'far'), ('b.test', 'x', 'far')",
  ]);
  write("h.yaml", "hostnames: [{id: a.test, app: shop}, {id: b.test, app: shop}]");
  await settle();
  expect(host.problems).toEqual([expect.stringMatching(/b.test was not published.*far/)]);
  write("h.yaml", "hostnames: []");
  await settle();
  expect(await host.ids("hostnames")).toEqual(["a.test", "b.test"]);
});

test("a write that keeps failing is retried with backoff until it succeeds", async () => {
  const sql = (text: string): Promise<unknown> => host.api.json("POST", "/v1/transactions", [text]);
  await sql("INSERT INTO machines (id, node_id) VALUES ('m', 'far')");
  write("a.json", machines("m"));
  await settle();
  const attempts: boolean[] = [];
  for (let retry = 0; retry < 6; retry++) {
    const { writes } = host;
    await reconciler.retry();
    attempts.push(host.writes > writes);
  }
  expect(attempts).toEqual([true, false, true, false, false, false]);
  await sql("DELETE FROM machines");
  await reconciler.retry();
  expect((await host.machine("m"))?.nodeId).toBe("here");
});

test("a replaced machine and its access rules stay until the new one is healthy, also across a restart", async () => {
  const services = [{ name: "web", address: "192.0.2.1:80" }];
  const checks = [{ name: "up", service: "web", type: "tcp" }];
  const deploy = (id: string, settings: object): Promise<string[]> => {
    const machine = { id, app: "shop", state: "started", services, checks };
    write("a.json", JSON.stringify({ apps: [{ id: "shop", settings }], machines: [machine] }));
    return settle();
  };
  const pass = (id: string): Promise<unknown> =>
    host.api.json("POST", "/v1/transactions", [
      `UPDATE checks SET status = 'passing' WHERE machine_id = '${id}'`,
    ]);
  const settings = async () => (await host.base.backend.get("apps", "shop"))?.settings;
  await deploy("old", { ip_allow: ["192.0.2.0/24"] });
  await pass("old");
  expect(await deploy("broken", {})).toEqual(["broken", "old"]);
  await restart();
  expect(await settle()).toEqual(["broken", "old"]);
  expect(await deploy("new", {})).toEqual(["new", "old"]);
  expect(await settings()).toContain("192.0.2.0/24");
  await pass("new");
  await expect
    .poll(async () => [await host.ids(), await settings()], { timeout: 60_000 })
    .toEqual([["new"], "{}"]);
});

test("a machine that is replaced by one with an unresolved name stays until it is cordoned", async () => {
  write("a.json", machines("old"));
  await settle();
  write("a.json", machines("new").replace("192.0.2.1", "missing.test"));
  expect(await settle()).toEqual(["old"]);
  await host.api.json("POST", "/v1/machines/old/cordon");
  await reconciler.retry();
  expect(await host.ids()).toEqual([]);
});

test("an object that the API has changed is reported without its values, and a cordon is not", async () => {
  write(
    "a.yaml",
    "sites: [{hostnames: a.test, backends: '192.0.2.1:80', check: /, ip_allow: 10.0.0.0/8}]",
  );
  const [machine] = await settle();
  await host.api.json("POST", `/v1/machines/${machine}/cordon`);
  await reconciler.retry({ shouldVerify: true });
  expect(host.warnings).toEqual([]);
  await host.api.json("PATCH", "/v1/apps/a.test", { unset: ["ip_allow"] });
  await reconciler.retry();
  expect(host.warnings).toEqual([
    expect.stringMatching(/^a.yaml: apps.a.test differs from this file in settings.ip_allow;/),
  ]);
  await host.api.json("PATCH", "/v1/apps/a.test", { set: { ip_allow: ["10.0.0.0/8"] } });
  await reconciler.retry();
  expect(host.warnings).toEqual([]);
});

test("access rules are reported for as long as no hostname or machine has their app", async () => {
  write("a.yaml", "apps: [{id: Shop, settings: {ip_allow: [10.0.0.0/8]}}]");
  write("b.json", machines("a1"));
  await settle();
  expect(host.warnings).toEqual([expect.stringContaining("app Shop has ip_allow")]);
  await host.api.json("PUT", "/v1/hostnames/a.test", { app: "Shop" });
  await reconciler.retry();
  expect(host.warnings).toEqual([]);
});

test("a changed site causes no problem if the host that owns its app has the same change", async () => {
  write("a.yaml", "sites: [{hostnames: a.test, backends: '192.0.2.1:80', via: false}]");
  await settle();
  await host.merge("UPDATE apps SET node_id = 'other', settings = NULL");
  write("a.yaml", "sites: [{hostnames: a.test, backends: '192.0.2.1:80'}]");
  await settle();
  expect(host.problems).toEqual([]);
});

test("the name of an HTTPS backend is stored with its machine, unless the address has none", async () => {
  host.dns.set("origin.test", ["192.0.2.1"]);
  await host.publisher.resolver.resolve("origin.test");
  write("a.yaml", "sites: [{hostnames: a.test, backends: 'https://origin.test', check: /}]");
  const [id = ""] = await settle();
  const service = { address: "192.0.2.1:443", serverName: "origin.test" };
  expect(await host.machine(id)).toMatchObject({
    services: [service],
    checks: [{ name: "health" }],
  });
  expect(await host.base.store.readChecks()).toMatchObject([service]);
  write("a.yaml", "sites: [{hostnames: a.test, backends: 'https://192.0.2.1'}]");
  const [replacement = ""] = await settle();
  expect((await host.machine(replacement))?.services[0]).not.toHaveProperty("serverName");
});

function startSource(): void {
  reconciler = host.reconciler("files");
  source = new FileSource(directory, reconciler.publishedUnits());
}

async function restart(): Promise<void> {
  await host.restart();
  startSource();
}

/** Scans until a change has taken effect, and returns the IDs of all machines. */
async function settle(scans = 3): Promise<string[]> {
  for (let scan = 0; scan < scans; scan++) {
    const update = source.scan();
    if (update !== null) await reconciler.update(update);
  }
  return host.ids();
}

function write(name: string, text: string): void {
  fs.mkdirSync(dirname(join(directory, name)), { recursive: true });
  fs.writeFileSync(join(directory, name), text);
}

function replaceBy(create: () => void): void {
  fs.rmSync(join(directory, "a.json"));
  create();
}

function machines(...ids: string[]): string {
  const services = [{ name: "web", address: "192.0.2.1:80" }];
  return JSON.stringify(ids.map((id) => ({ id, app: "shop", state: "started", services })));
}
