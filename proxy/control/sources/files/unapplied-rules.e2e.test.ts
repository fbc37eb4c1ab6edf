/** Tests that a host withdraws its machines while an edit of its files adds protection that is not in effect. */
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { PublishingFixture } from "../../apps/objects/publishing-fixture.ts";
import { declareWorkload, machineIdOf } from "../labels.ts";
import type { Reconciler } from "../reconciler.ts";
import { FileSource } from "./file-source.ts";

const OFFICE = { ip_allow: ["10.0.0.0/8"] };
const DESK = { ip_allow: ["10.1.0.0/16"] };
const user = (name: string) => ({ basic_auth: [`${name}:$2b$10$${".".repeat(53)}`] });
const site = (settings: object) => ({
  sites: [
    { hostnames: "shop.test", app: "shop", backends: "192.0.2.1:80", via: true, ...settings },
  ],
});
const longForm = (settings: object) => ({
  apps: [{ id: "shop", settings: { via: true, ...settings } }],
  hostnames: [{ id: "shop.test", app: "shop" }],
  machines: [{ id: "shop-1", app: "shop", state: "started" }],
});
const FORMS = [
  { name: "site", form: site },
  { name: "app", form: longForm },
];

let host: PublishingFixture;
let directory: string;
let source: FileSource;
let files: Reconciler;
let docker: Reconciler;

beforeEach(async () => {
  host = await PublishingFixture.start();
  directory = fs.mkdtempSync(join(tmpdir(), "patina-files-"));
  fs.writeFileSync(join(directory, "none.json"), "[]");
  await open();
});

afterEach(async () => {
  await host[Symbol.asyncDispose]();
  fs.rmSync(directory, { recursive: true, force: true });
});

test.each(
  FORMS.flatMap((one) => [
    { ...one, edit: "adds a password", before: {}, after: user("alice") },
    { ...one, edit: "changes a password", before: user("alice"), after: user("bob") },
    { ...one, edit: "narrows an allow list", before: OFFICE, after: DESK },
    { ...one, edit: "adds a deny list", before: {}, after: { ip_deny: ["192.0.2.9"] } },
  ]),
)(
  "an edit that $edit in another host's $name withdraws the machines of all sources until the owner has it",
  async ({ form, before, after }) => {
    await publishElsewhere(before);
    await edit(form(before));
    await edit(form(after), 4_999);
    expect(await host.ids()).toHaveLength(2);
    await wait(1);
    expect(await host.ids()).toEqual([]);
    expect(host.problems.join()).toContain("has withdrawn its machines of the app shop");
    await publishElsewhere(after);
    await wait(0);
    expect(await host.ids()).toHaveLength(2);
  },
);

test.each([
  ["another invalid entry", { ...site(OFFICE), machines: [{ id: "broken", state: 1 }] }],
  ["an invalid value of the rule", site({ basic_auth: ["alice:plain"] })],
  ["another invalid setting", site({ ...OFFICE, via: "maybe" })],
  ["a second definition", { ...site({}), apps: [{ id: "shop", settings: OFFICE }] }],
])(
  "a new rule in a file with %s withdraws the machines until the edit is undone",
  async (_, file) => {
    await edit(site({}));
    await edit(file);
    expect(await host.ids()).toEqual([]);
    await edit(site({}));
    expect(await host.ids()).toHaveLength(2);
  },
);

test("a rule in a file that another file overrides withdraws the machines", async () => {
  await edit(longForm({}));
  const apps = [{ id: "shop", settings: OFFICE }];
  fs.writeFileSync(join(directory, "second.json"), JSON.stringify({ apps }));
  await wait(5_000);
  expect(await host.ids()).toEqual([]);
});

test("a new rule withdraws the machines if the edit is rejected because it lacks another rule", async () => {
  await edit(site({}));
  await host.api.json("PUT", "/v1/apps/shop", { settings: { via: true, ...OFFICE } });
  await edit(site(user("alice")));
  expect(await host.ids()).toEqual([]);
  await edit(site({ ...user("alice"), ...OFFICE }));
  expect(await host.ids()).toHaveLength(2);
});

test("a rejected edit that also changes the site's app ID withdraws the machines of the former app", async () => {
  await edit(site({}));
  await host.api.json("PUT", "/v1/apps/shop", { settings: { via: true, ...OFFICE } });
  await edit(site({ ...user("alice"), app: "store" }));
  expect(await host.ids()).toEqual([]);
});

test("an edit that is made while the host is stopped withdraws the machines once the host has caught up", async () => {
  await publishElsewhere({});
  await edit(site({}));
  await restart();
  host.isCurrent = false;
  await edit(site(OFFICE));
  expect(await host.ids()).toHaveLength(2);
  host.isCurrent = true;
  await wait(5_000);
  expect(await host.ids()).toEqual([]);
});

test("withdrawn machines stay withdrawn during a restart, even if the file has become unreadable", async () => {
  await publishElsewhere(user("alice"));
  await edit(site(user("alice")));
  await edit(site(user("bob")));
  await restart();
  expect(await host.ids()).toEqual([]);
  fs.writeFileSync(join(directory, "shop.json"), '{"sites": [{"app": "shop"');
  await wait(5_000);
  expect(await host.ids()).toEqual([]);
  await edit(site(user("alice")));
  expect(await host.ids()).toHaveLength(2);
});

test.each(FORMS)(
  "the $name of a file serves after its owner has removed the rule",
  async ({ form }) => {
    await publishElsewhere(OFFICE);
    await edit(form(OFFICE));
    await publishElsewhere({});
    await restart();
    await edit(form({ ...OFFICE, compression: true }));
    expect(await host.ids()).toHaveLength(2);
  },
);

test.each(FORMS)(
  "a late copy of a replaced rule in a $name withdraws nothing, but a return to that rule does",
  async ({ form }) => {
    await publishElsewhere({});
    await edit(form({}));
    for (const settings of [OFFICE, {}]) await publishElsewhere(settings);
    for (const settings of [OFFICE, {}]) {
      await edit(form(settings));
      expect(await host.ids()).toHaveLength(2);
    }
    await edit(form(OFFICE));
    expect(await host.ids()).toEqual([]);
  },
);

test("the files that an upgraded host finds are not edits", async () => {
  await publishElsewhere(OFFICE);
  await edit(site(OFFICE));
  await publishElsewhere({});
  fs.rmSync(`${host.base.databasePath}.accepted-rules.json`);
  await restart();
  await wait(5_000);
  expect(await host.ids()).toHaveLength(2);
});

test.each([
  ["removes the rule", {}],
  ["is invalid in another setting", { ...OFFICE, via: "maybe" }],
])("a rejected edit that %s withdraws nothing", async (_, settings) => {
  await publishElsewhere(OFFICE);
  await edit(site(OFFICE));
  await edit(site(settings));
  expect(await host.ids()).toHaveLength(2);
});

/** Writes the app with another host as its owner. */
async function publishElsewhere(settings: object): Promise<void> {
  const column = APP_SETTINGS.toColumn({ via: true, ...settings });
  await host.merge(
    `INSERT INTO apps (id, node_id, settings) VALUES ('shop', 'far', '${column}')
     ON CONFLICT DO UPDATE SET settings = excluded.settings`,
  );
}

async function edit(content: unknown, waitMs = 5_000): Promise<void> {
  fs.writeFileSync(join(directory, "shop.json"), JSON.stringify(content));
  await wait(waitMs);
}

/** Runs the sources before and after the clock advances. */
async function wait(ms: number): Promise<void> {
  for (const update of [source.scan(), source.scan(), source.scan()])
    if (update !== null) await files.update(update);
  await files.retry();
  host.nowMs += ms;
  await files.retry();
  await docker.retry();
}

async function restart(): Promise<void> {
  await host.restart();
  await open();
}

/** Starts the sources. Docker has a container of the app, and reports it before the files are read. */
async function open(): Promise<void> {
  files = host.reconciler("files");
  docker = host.reconciler("docker");
  source = new FileSource(directory, files.publishedUnits(), "here");
  const declared = declareWorkload(
    {
      source: "docker",
      machineId: machineIdOf("here", "docker", "c"),
      labels: new Map([["app", "shop"]]),
      state: "started",
      address: { host: "192.0.2.2", port: 80 },
      status: "passing",
    },
    { node: "here", region: "ams", address: "192.0.2.1" },
  );
  const changed = new Map([["c", declared.ok ? declared.value.declarations : []]]);
  await docker.update({ units: ["c"], changed, problems: [], warnings: [] });
}
