/** Tests that sources never leave an app reachable without the access rules that a file gives it. */
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { guardedRulesOf } from "#model/rows/route-guards.ts";
import { PublishingFixture } from "../../apps/objects/publishing-fixture.ts";
import { AppQueries } from "../../hosts/uplink/agent/app-queries.ts";
import { declareWorkload, machineIdOf } from "../labels.ts";
import type { Reconciler } from "../reconciler.ts";
import { FileSource } from "./file-source.ts";

const PROTECTED = { apps: [{ id: "staff", settings: { ip_allow: ["10.0.0.0/8"] } }] };
const HOSTNAMES = { hostnames: [{ id: "staff.test", app: "staff" }] };
const ROUTES = { ...HOSTNAMES, machines: [{ id: "staff-1", app: "staff", state: "started" }] };

let host: PublishingFixture;
let directory: string;
let source: FileSource;
let reconciler: Reconciler;

beforeEach(async () => {
  host = await PublishingFixture.start();
  directory = fs.mkdtempSync(join(tmpdir(), "patina-files-"));
  reconciler = host.reconciler("files");
  source = new FileSource(directory, []);
  write("none.json", []);
});

afterEach(async () => {
  await host[Symbol.asyncDispose]();
  fs.rmSync(directory, { recursive: true, force: true });
});

test("deleting a file removes the hostname, then the machine, then the app", async () => {
  write("staff.json", { ...PROTECTED, ...ROUTES });
  await settle();
  const remove = vi.spyOn(host.publisher.backend, "remove");
  fs.rmSync(join(directory, "staff.json"));
  await settle();
  expect(remove.mock.calls.map(([kind]) => kind)).toEqual(["hostnames", "machines", "apps"]);
  expect(await host.ids("apps")).toEqual([]);
});

test("an edit that removes both a rule and a hostname removes the hostname first", async () => {
  write("staff.json", { ...PROTECTED, ...ROUTES });
  await settle();
  const before = host.base.commits.length;
  write("staff.json", { ...ROUTES, apps: [{ id: "staff" }], hostnames: [] });
  await settle();
  const hasHostname = host.base.commits
    .slice(before)
    .map(({ changesets }) => changesets[0]?.changes.some(({ table }) => table === "hostnames"));
  expect(hasHostname).toEqual([true, false]);
  expect(await rules()).toEqual([]);
});

test("a protected app outlives its file until its last route is removed", async () => {
  write("app.json", PROTECTED);
  write("routes.json", ROUTES);
  await settle();
  fs.rmSync(join(directory, "app.json"));
  await settle();
  expect(await rules()).toEqual(["ip_allow"]);
  expect(host.problems).toEqual([expect.stringContaining("apps/staff is not removed")]);
  fs.rmSync(join(directory, "routes.json"));
  await settle();
  expect(await host.ids("apps")).toEqual([]);
});

test.each([
  ["an invalid rule", '{"apps":[{"id":"staff","settings":{"ip_allow":["x"]}}]}'],
  ["a syntax error", '{"apps":[{"id":"staff","settings":{"ip_allow":'],
  ["a misspelled list", '{"app":[{"id":"staff","settings":{"ip_allow":[]}}]}'],
  ["UTF-16", Buffer.from(JSON.stringify(PROTECTED), "utf16le")],
  [
    "Latin-1",
    Buffer.from(JSON.stringify(PROTECTED).replace('"id"', '"name":"B\xfcro","id"'), "latin1"),
  ],
])("an app file with %s keeps only that app unreachable until it is fixed", async (_name, text) => {
  fs.writeFileSync(join(directory, "app.json"), text);
  write("routes.json", ROUTES);
  write("shop.json", { hostnames: [{ id: "shop.test", app: "shop" }] });
  await settle();
  expect(await host.ids("hostnames")).toEqual(["shop.test"]);
  expect(host.problems).toContainEqual(
    expect.stringMatching(/staff.test is not .*app.json is inv/),
  );
  write("app.json", PROTECTED);
  await settle();
  expect(await host.ids("hostnames")).toEqual(["shop.test", "staff.test"]);
});

test("a new app waits for a file that is still being written", async () => {
  write("routes.json", ROUTES);
  await settle(1);
  write("app.json", PROTECTED);
  await settle(1);
  expect(await host.ids("hostnames")).toEqual([]);
  await settle(1);
  expect([await host.ids("hostnames"), await rules()]).toEqual([["staff.test"], ["ip_allow"]]);
  expect(host.problems).toEqual([]);
});

test("routes wait if the store rejects their app's protected definition", async () => {
  const sql = "INSERT INTO apps (id, node_id) VALUES ('staff', 'far')";
  await host.api.json("POST", "/v1/transactions", [sql]);
  write("staff.json", { ...PROTECTED, ...ROUTES });
  await settle();
  expect(await host.ids("hostnames")).toEqual([]);
});

test("machines of all sources wait while another host's serving app lacks the rule of their file", async () => {
  await host.merge("INSERT INTO apps (id, node_id, settings) VALUES ('staff', 'far', '{}')");
  await host.merge("INSERT INTO hostnames (hostname, app_id) VALUES ('staff.test', 'staff')");
  await host.merge("INSERT INTO machines (id, app_id, node_id) VALUES ('far-1', 'staff', 'far')");
  write("staff.json", { ...PROTECTED, machines: ROUTES.machines });
  await settle();
  await declareContainer();
  expect(await host.ids()).toEqual(["far-1"]);
  expect(host.problems.join()).toContain(
    "app staff lacks the ip_allow of staff.json; add that on far",
  );
  write("staff.json", { machines: ROUTES.machines });
  await settle();
  expect(await host.ids()).toContain("staff-1");
});

test.each(["has expired", "is lost"])(
  "an old file whose claim %s does not remove a rule that it has never had",
  async (state) => {
    write("staff.json", { apps: [{ id: "staff" }], ...ROUTES });
    await settle();
    await host.api.json("PUT", "/v1/apps/staff", { settings: PROTECTED.apps[0]?.settings });
    const origin = host.publisher.origins.get("apps/staff")!;
    const claim = state === "is lost" ? null : { ...origin.claim!, digest: "" };
    await host.publisher.saveOrigin({ ...origin, claim });
    await reconciler.retry();
    expect(await rules()).toEqual(["ip_allow"]);
    expect(host.currentProblems).toEqual([expect.stringContaining("lacks the published ip_allow")]);
    write("staff.json", { ...PROTECTED, ...ROUTES });
    await settle();
    write("staff.json", { apps: [{ id: "staff" }], ...ROUTES });
    await settle();
    expect([await rules(), await host.base.store.readContestedApps()]).toEqual([[], []]);
  },
);

test("routes wait if a public definition of their app takes priority over a protected one", async () => {
  write("a.json", { apps: [{ id: "staff" }], ...ROUTES });
  write("b.json", PROTECTED);
  await settle();
  expect(await host.ids("hostnames")).toEqual([]);
  write("a.json", ROUTES);
  await settle();
  expect([await host.ids("hostnames"), await rules()]).toEqual([["staff.test"], ["ip_allow"]]);
});

test("the routes of an app that has only a deny list wait while its file is invalid", async () => {
  write("app.json", { apps: [{ id: "staff", settings: { ip_deny: ["192.0.2.9"] } }] });
  await settle();
  write("app.json", { apps: [{ id: "staff", settings: { ip_allow: ["x"] } }] });
  write("routes.json", ROUTES);
  await settle();
  expect(await host.ids("hostnames")).toEqual([]);
});

test("a container waits while its app's file is invalid, and is published once it is fixed", async () => {
  write("app.json", { apps: [{ id: "staff", settings: { ip_allow: ["x"] } }] });
  write("names.json", HOSTNAMES);
  await host.api.json("PUT", "/v1/hostnames/staff.test", { app: "staff" });
  await settle();
  await declareContainer();
  expect(await host.ids()).toEqual([]);
  write("app.json", PROTECTED);
  await settle();
  await expect.poll(() => host.ids(), { timeout: 20_000 }).toEqual(["here:docker:c"]);
});

test.each(["missing", "an empty mount point"])(
  "a container waits while the directory is %s, until its app's rules are published",
  async (state) => {
    fs.rmSync(directory, { recursive: true });
    if (state !== "missing") fs.mkdirSync(directory);
    await host.api.json("PUT", "/v1/hostnames/staff.test", { app: "staff" });
    await settle();
    await declareContainer();
    expect(await host.ids()).toEqual([]);
    fs.mkdirSync(directory, { recursive: true });
    write("app.json", PROTECTED);
    await settle(1);
    expect(await host.ids()).toEqual([]);
    await settle();
    await expect.poll(() => host.ids(), { timeout: 20_000 }).toEqual(["here:docker:c"]);
    expect(await rules()).toEqual(["ip_allow"]);
  },
);

test("a running app can be deployed while its file is invalid", async () => {
  write("app.json", { apps: [{ id: "staff" }] });
  write("routes.json", ROUTES);
  await settle();
  write("app.json", { apps: [{ id: "staff", settings: { via: "maybe" } }] });
  write("routes.json", {
    ...ROUTES,
    machines: [{ id: "staff-2", app: "staff", state: "started" }],
  });
  await settle();
  expect(await host.ids()).toEqual(["staff-2"]);
});

test("a restricted host withdraws a running app's machines of all sources while its file has an access rule", async () => {
  await host[Symbol.asyncDispose]();
  host = await PublishingFixture.start({ isRestrictedHost: true });
  const queries = new AppQueries();
  reconciler = host.reconciler("files", { queries, stateFolder: directory });
  const machines = [...ROUTES.machines, { id: "open-1", app: "open", state: "started" }];
  write("staff.json", { machines });
  await settle();
  const docker = await declareContainer();
  const all = ["here:docker:c", "open-1", "staff-1"];
  expect(await host.ids()).toEqual(all);
  for (const [content, ids] of [
    [PROTECTED, ["open-1"]],
    [{}, all],
  ] as const) {
    write("staff.json", { ...content, machines });
    await settle();
    await docker.retry();
    expect(await host.ids()).toEqual(ids);
  }
  expect(host.problems).toContainEqual(expect.stringContaining("the app staff is closed"));
});

async function declareContainer(): Promise<Reconciler> {
  const labels = new Map([["app", "staff"]]);
  const declared = declareWorkload(
    {
      source: "docker",
      machineId: machineIdOf("here", "docker", "c"),
      labels,
      state: "started",
      address: { host: "192.0.2.1", port: 80 },
      status: "passing",
    },
    { node: "here", region: "ams", address: "192.0.2.1" },
  );
  const changed = new Map([["c", declared.ok ? declared.value.declarations : []]]);
  const docker = host.reconciler("docker");
  await docker.update({ units: ["c"], changed, problems: [], warnings: [] });
  return docker;
}

async function settle(scans = 3): Promise<void> {
  for (let scan = 0; scan < scans; scan++) {
    const update = source.scan();
    if (update !== null) await reconciler.update(update);
  }
}

async function rules(): Promise<readonly string[]> {
  return guardedRulesOf((await host.base.backend.get("apps", "staff"))?.settings);
}

function write(name: string, content: unknown): void {
  fs.writeFileSync(join(directory, name), JSON.stringify(content));
}
