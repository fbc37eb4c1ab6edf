/** Runs a restricted host's sources against a member's store. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { success } from "#base/result.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { PublishingFixture } from "../../apps/objects/publishing-fixture.ts";
import { listRequests, type SourceDefinitions } from "../../hosts/uplink/agent/request-list.ts";
import { type AppQuery, digestOfValue, readAppQuery } from "../../hosts/uplink/app-comparison.ts";
import type { AppRequest } from "../../hosts/uplink/app-requests.ts";
import { findDifferences } from "../../hosts/uplink/member/app-differences.ts";
import { declareApp, declareRequiredRules } from "../docker/settings-labels.ts";
import { FileSource } from "../files/file-source.ts";
import { declareWorkload } from "../labels.ts";
import type { Reconciler } from "../reconciler.ts";
import type { Declaration, SourceName } from "../source-update.ts";
import { UnitSet } from "../unit-set.ts";

const OFFICE = { ip_allow: ["10.0.0.0/8"] };
const LOGIN = { forward_auth: { app: "sso", path: "/check" } };
const BACKEND = "here:site:shop:549cf7cb";
const BLOCK = { routes: [{ match: { path_prefix: "/admin" }, respond: { status: 403 } }] };
const POLL = { timeout: 60_000 };
let host: PublishingFixture;
let member: PublishingFixture;
let stateFolder: string;
let reconciler: Reconciler;
const queries = {
  obstacle: null as string | null,
  sources: new Map<string, () => SourceDefinitions>(),
  compare: (query: AppQuery) =>
    findDifferences(query, query.app.startsWith("shop"), member.base.store),
};

beforeEach(async () => {
  host = await PublishingFixture.start({ isRestrictedHost: true });
  member = await PublishingFixture.start();
  stateFolder = mkdtempSync(join(tmpdir(), "patina-member-apps-"));
  mkdirSync(join(stateFolder, "sites"));
  queries.obstacle = null;
  queries.sources.clear();
  await member.base.backend.put("hostnames", { id: "shop.test", appId: "shop" });
});

afterEach(async () => {
  queries.obstacle = "the host has stopped";
  await host[Symbol.asyncDispose]();
  await member[Symbol.asyncDispose]();
  rmSync(stateFolder, { recursive: true });
});

test("a site is open only while the member has its rule, with the same value and no further exemption", async () => {
  start("files");
  await writeSite(LOGIN);
  for (const [settings, missing] of [
    [{}, "forward_auth"],
    [{ forward_auth: { app: "sso", path: "/" } }, "forward_auth"],
    [{ ...LOGIN, auth_public_paths: ["/api"] }, "auth_public_paths"],
  ] as const) {
    await setOnMember(settings);
    await expectState([], `is closed, and needs a change on a member: ${missing}`);
    await setOnMember({ ...LOGIN, ...OFFICE });
    await expectState([BACKEND]);
  }
});

test("a site's named backend is not published until the member has its default service", async () => {
  start("files");
  await writeSite({ backends: ["192.0.2.1:80", { name: "admin", address: "192.0.2.1:81" }] });
  await expect
    .poll(() => host.warnings, POLL)
    .toEqual([expect.stringContaining("default_service")]);
  await expectState([BACKEND]);
  await member.base.backend.put("apps", { id: "shop", name: "", defaultService: "web" });
  await expectState([BACKEND, "here:site:shop:a5bb45f1"].toSorted());
});

test("a replaced backend serves until the new one starts, unless an edit removes an access rule", async () => {
  start("files");
  await setOnMember(OFFICE);
  await writeSite(OFFICE);
  await expectState([BACKEND]);
  host.closed.add("192.0.2.2:80");
  await writeSite({ ...OFFICE, backends: "192.0.2.2:80" });
  expect(await host.ids()).toHaveLength(2);
  await writeSite({ backends: "192.0.2.2:80" });
  expect(await host.ids()).toEqual([expect.not.stringContaining(BACKEND)]);
});

test.each([
  ["adds a path behind a block", BLOCK, { ...BLOCK, paths: { "/api": "192.0.2.1:81" } }, true],
  ["widens an allow list", OFFICE, { ip_allow: ["10.0.0.0/8", "192.0.2.0/24"] }, true],
  ["adds a path and an allow list", {}, { ...OFFICE, paths: { "/api": "192.0.2.1:81" } }, false],
])(
  "an unapproved edit that %s closes the site only if that adds protection",
  async (_title, before, after, staysOpen) => {
    start("files");
    await writeSite(before);
    await approve();
    await expectState([BACKEND]);
    await writeSite(after);
    await expect.poll(readMessages, POLL).toContain("needs a change");
    expect((await host.ids()).includes(BACKEND)).toBe(staysOpen);
    await approve();
    await expect.poll(readMessages, POLL).toBe("");
    expect(await host.ids()).toContain(BACKEND);
  },
);

test("a site stays open while the member's rule is stricter than its own, and reports its confirmed values", async () => {
  start("files");
  await setOnMember({ ip_allow: ["10.0.0.1"], compression: true });
  await writeSite({ ...OFFICE, compression: true });
  await expectState([BACKEND]);
  await writeSite({ ...OFFICE, compression: false });
  expect(requests()[0]?.previous).toEqual({ compression: digestOfValue(true) });
  await setOnMember({ ip_allow: ["10.0.0.1", "192.0.2.1"] });
  await expectState([], "is closed");
});

test("a site with a weakened rule is closed once the member loses the approved rule", async () => {
  start("files");
  await setOnMember(OFFICE);
  await writeSite(OFFICE);
  await expectState([BACKEND]);
  await writeSite({ ip_allow: ["10.0.0.0/8", "192.0.2.0/24"] });
  await setOnMember({});
  await expectState([], "is closed");
});

test.each([{ paths: { "/api": "192.0.2.1:81" } }, { forward_auth: "http://192.0.2.1:81/check" }])(
  "the backend of %j stays across a restart, until its removal is approved",
  async (fields) => {
    start("files");
    await writeSite(fields);
    await approve();
    await expect.poll(readMessages, POLL).toBe("");
    const machines = await host.ids();
    expect(machines).toHaveLength(2);
    await writeSite({});
    await host.restart();
    start("files");
    await writeSite({});
    expect(await readMessages()).toContain("keeps a removed backend");
    expect(await host.ids()).toEqual(machines);
    await approve();
    await expectState([BACKEND]);
  },
);

test("a backend that a redirect replaces stays until the redirect is approved", async () => {
  start("files");
  await writeSite({});
  await approve();
  await expectState([BACKEND]);
  await writeSite({ backends: undefined, redirect: "https://example.com" });
  expect(await readMessages()).toContain("keeps a removed backend");
  expect(await host.ids()).toEqual([BACKEND]);
  await approve();
  await expectState([]);
});

test("an edit that adds protection also withdraws the backends that it removes", async () => {
  start("files");
  await writeSite({ paths: { "/api": "192.0.2.1:81" } });
  await approve();
  await expect.poll(readMessages, POLL).toBe("");
  await writeSite({ ...OFFICE, backends: undefined, redirect: "https://example.com" });
  await expectState([], "is closed");
});

test("a backend that is removed without another change leaves immediately", async () => {
  start("files");
  await writeSite(BLOCK);
  await approve();
  await expectState([BACKEND]);
  await writeSite({ ...BLOCK, backends: undefined });
  expect(await host.ids()).toEqual([]);
});

test("a missing limit_profile is requested, but not reported", async () => {
  start("files");
  await writeSite({ limit_profile: "relaxed", compression: true });
  await expect.poll(readMessages, POLL).toContain("compression");
  await setOnMember({ compression: true });
  await expect.poll(readMessages, POLL).toBe("");
  expect(requests()).toMatchObject([{ set: { limit_profile: "relaxed" } }]);
});

test("after a restart without a member, a confirmed site stays open until its rule changes", async () => {
  start("files");
  await setOnMember(OFFICE);
  await writeSite(OFFICE);
  await expectState([BACKEND]);
  queries.obstacle = "no member is connected";
  await host.restart();
  const { writes } = host;
  start("files");
  await writeSite(OFFICE);
  expect(host.writes).toBe(writes);
  await writeSite({ ip_allow: ["10.1.0.0/16"] });
  await expectState([], "no member is connected");
});

test("a label's rule closes all containers of its app until the member has it", async () => {
  start("docker");
  const ruled = container("ruled", { "settings.ip_allow": "10.0.0.0/8" });
  const rejected = declareRequiredRules("shop", ["patina.settings.ip_alow"]);
  await setContainers({ plain: container("plain") });
  await expectState(["plain"]);
  await setContainers({ plain: container("plain"), rejected });
  await expectState([], "a rejected container has ip_allow");
  await setContainers({ plain: container("plain"), ruled });
  await expectState([], "member: ip_allow");
  await setOnMember(OFFICE);
  await setContainers({ plain: container("plain"), ruled, rejected });
  await expectState(["plain", "ruled"]);
});

test("a host lists its other names only while all of its files can be read", async () => {
  start("files");
  const readReserved = () => listRequests(definitions()).reserved;
  expect(readReserved()).toBeNull();
  await writeSite({});
  expect(readReserved()).toEqual([]);
  await writeSite({ hostnames: 7 });
  expect(readReserved()).toBeNull();
  await writeSite({});
  expect(readReserved()).toEqual([]);
  await reconciler.update(new FileSource(join(stateFolder, "missing"), []).scan()!);
  expect(readReserved()).toBeNull();
});

test("a stopped container reserves its app and hostnames, and its settings unless a running one has others", async () => {
  start("docker");
  const stopped = container("old", { hostnames: "old.test", "settings.via": "true" }).flatMap(
    (one) => (one.kind === "machines" ? [] : { ...one, isReserved: true }),
  );
  const units = new UnitSet([]);
  const run = async (running: Declaration[]) => {
    const all = { stopped, running, worker: [] };
    for (const [unit, declarations] of Object.entries(all))
      units.set(
        unit,
        unit,
        success({ declarations, warnings: [], app: unit === "worker" ? "jobs" : "shop" }),
      );
    await reconciler.update(units.takeUpdate()!);
    return listRequests(definitions()).reserved;
  };
  expect(await run(container("new"))).toEqual([
    { app: "shop", settings: ["via"], hostnames: ["old.test"] },
    { app: "jobs", settings: [], hostnames: [] },
  ]);
  const [shop] = (await run(container("new", { "settings.compression": "true" }))) ?? [];
  expect(shop).toEqual({ app: "shop", settings: [], hostnames: ["old.test"] });
});

test("a member's responses do not depend on other apps or their hostnames", async () => {
  const query = { settings: { ip_allow: "" }, hostnames: [{ id: "other.test" }] };
  const compare = () =>
    Promise.all(["shop", "other"].map((app) => queries.compare({ ...query, app })));
  const before = await compare();
  await setOnMember(OFFICE, "other");
  await member.base.backend.put("hostnames", { id: "other.test", appId: "other" });
  expect(await compare()).toEqual(before);
  const invalid = [
    { app: "settings/@grant/host/other" },
    { settings: { ip_allow: [] } },
    { hostnames: [{}] },
    { rules: { routes: JSON.parse(`${"[".repeat(20)}${"]".repeat(20)}`) as unknown } },
    { hostnames: Array.from({ length: 51 }, () => ({ id: "shop.test" })) },
  ];
  for (const fields of invalid)
    expect(readAppQuery({ ...query, app: "shop", ...fields })).toBeNull();
});

function start(source: SourceName): void {
  reconciler = host.reconciler(source, { queries, stateFolder });
}

async function writeSite(fields: object): Promise<void> {
  const site = { hostnames: "shop.test", app: "shop", backends: "192.0.2.1:80", ...fields };
  writeFileSync(join(stateFolder, "sites/shop.json"), JSON.stringify({ sites: [site] }));
  const source = new FileSource(join(stateFolder, "sites"), reconciler.publishedUnits(), "here");
  for (const update of [source.scan(), source.scan()]) await reconciler.update(update!);
}

function container(machineId: string, more: object = {}): Declaration[] {
  const labels = new Map(Object.entries({ app: "shop", hostnames: "shop.test", ...more }));
  const address = { host: "192.0.2.1", port: 80 };
  const workload = declareWorkload(
    { source: "docker", machineId, labels, state: "started", address, status: "passing" },
    { node: "here", region: "ams", address: address.host },
  );
  return [workload, declareApp("shop", labels)].flatMap((one) =>
    one.ok ? one.value.declarations : [],
  );
}

function setContainers(all: Record<string, Declaration[]>): Promise<void> {
  const changed = new Map(Object.entries(all));
  return reconciler.update({ units: Object.keys(all), changed, problems: [], warnings: [] });
}

async function setOnMember(written: object, id = "shop"): Promise<void> {
  const settings = APP_SETTINGS.toColumn(APP_SETTINGS.read(written).settings);
  await member.base.backend.put("apps", { id, name: "", settings });
}

function definitions(): SourceDefinitions[] {
  return [...queries.sources.values()].map((list) => list());
}

function requests(): readonly AppRequest[] {
  return listRequests(definitions()).apps;
}

/** Applies the host's requests to the member, as `patina grants approve` does, and waits until the host has noticed. */
async function approve(): Promise<void> {
  for (const { app, set, unset } of requests()) {
    const stored = await member.base.backend.get("apps", app);
    const { default_service: service, ...values } = set;
    const kept = Object.entries(APP_SETTINGS.readColumn(stored?.settings ?? "").settings).filter(
      ([name]) => !unset.includes(name),
    );
    const settings = APP_SETTINGS.toColumn({ ...Object.fromEntries(kept), ...values });
    const defaultService = typeof service === "string" ? service : null;
    await member.base.backend.put("apps", { id: app, name: "", defaultService, settings });
  }
  const listPending = async () => {
    await readMessages();
    return definitions().flatMap(({ apps }) => apps.filter(({ isPending }) => isPending));
  };
  await expect.poll(listPending, POLL).toEqual([]);
}

async function readMessages(): Promise<string> {
  host.nowMs += 60_000;
  await reconciler.retry();
  return [...host.currentProblems, ...host.warnings].join("\n");
}

async function expectState(machines: string[], ...problems: string[]): Promise<void> {
  const read = async () => {
    host.nowMs += 60_000;
    await reconciler.retry();
    return [await host.ids(), host.currentProblems];
  };
  await expect
    .poll(read, POLL)
    .toEqual([machines, problems.map((text) => expect.stringContaining(text))]);
}
