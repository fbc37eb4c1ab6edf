/** Tests watched files with an access rule that cannot work, which an earlier release may have applied. */
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { guardedRulesOf } from "#model/rows/route-guards.ts";
import { PublishingFixture } from "../../apps/objects/publishing-fixture.ts";
import { declareWorkload } from "../labels.ts";
import { loadDocumentFile } from "./document-directory.ts";
import { FileSource } from "./file-source.ts";

const SITE = { hostnames: "shop.test", app: "shop" };
const GLOB = { routes: [{ match: { path: "/admin/*" }, respond: { status: 403 } }] };
const OPTION = { auth_public_paths: ["/up"] };
const FOREIGN = { routes: [{ hostnames: "shpo.test", respond: { status: 403 } }] };
const IN_USE = expect.stringContaining("in use despite this mistake");
const NOT_APPLIED = expect.stringContaining("changes are not applied");
const OFFICE = { ip_allow: ["10.0.0.0/8"] };

let host: PublishingFixture;
let directory: string;

beforeEach(async () => {
  host = await PublishingFixture.start();
  directory = fs.mkdtempSync(join(tmpdir(), "patina-files-"));
});

afterEach(async () => {
  await host[Symbol.asyncDispose]();
  fs.rmSync(directory, { recursive: true, force: true });
});

test("an edit that empties a rule changes nothing, even after a restart", async () => {
  write({ ...SITE, ...OFFICE });
  const scan = await start();
  const { writes } = host;
  write({ ...SITE, ip_allow: null });
  await scan();
  expect(host.currentProblems).toEqual([
    expect.stringContaining("ip_allow: the access rule has no"),
  ]);
  await start();
  expect(host.writes).toBe(writes);
});

test.each([{ ip_allow: null }, GLOB, OPTION, { ...FOREIGN, app: undefined }])(
  "a new site with %j stays closed",
  async (settings) => {
    write({ ...SITE, backends: 3000, ...settings });
    await start();
    expect([await host.ids("hostnames"), await host.ids()]).toEqual([[], []]);
  },
);

test.each([{ ip_allow: null }, GLOB])(
  "a site with %j that was applied before still gets its containers, and is reported until it is corrected",
  async (settings) => {
    await applyUnchecked({ ...SITE, ...settings });
    const scan = await start();
    expect(host.currentProblems).toEqual([expect.stringContaining("site.json:1:")]);
    await runContainer();
    expect(await host.ids()).toEqual(["container"]);
    write({ ...SITE, ...OFFICE });
    await scan();
    expect(host.currentProblems).toEqual([]);
  },
);

test.each([{ hostnames: ["shop.test", "admin.test"] }, { backends: 3000 }, GLOB])(
  "such a site is not used if it has gained %j while the host was stopped",
  async (fields) => {
    await applyUnchecked({ ...SITE, ip_allow: null });
    const { writes } = host;
    write({ ...SITE, ip_allow: null, ...fields });
    await start();
    await runContainer();
    expect(host.writes).toBe(writes);
  },
);

test.each([{ ip_allow: null }, { ...FOREIGN, app: undefined }])(
  "the problem of an applied site with %j shows whether an edit is applied",
  async (settings) => {
    const site = { ...SITE, backends: "192.0.2.1:80", ...settings };
    await applyUnchecked(site);
    const scan = await start();
    expect(host.currentProblems).toEqual([IN_USE]);
    const { writes } = host;
    write({ ...site, basic_auth: [] });
    await scan();
    expect([host.currentProblems, host.writes]).toEqual([[NOT_APPLIED], writes]);
    write(site);
    await scan();
    expect(host.currentProblems).toEqual([IN_USE]);
  },
);

test("an edit that leaves only the options of authentication waits until the edges have a default", async () => {
  write({ ...SITE, ...OPTION, basic_auth: [] });
  await start();
  const { writes } = host;
  write({ ...SITE, ...OPTION });
  await start();
  expect([host.currentProblems, host.writes]).toEqual([[NOT_APPLIED], writes]);
  host.edgeDefaults = ["basic_auth"];
  await start();
  expect([host.currentProblems, await rulesOf("shop")]).toEqual([[], []]);
});

test("an edit that moves a site's rule to an app with a similar ID is not applied", async () => {
  const site = { hostnames: "c.test", backends: "192.0.2.1:80" };
  write({ ...site, ...OFFICE });
  const scan = await start();
  write(site, [{ id: "c", settings: OFFICE }]);
  await scan();
  expect(host.currentProblems).toEqual([expect.stringContaining('did you mean "c.test"')]);
  expect([await rulesOf("c.test"), await host.ids("hostnames")]).toEqual([
    ["ip_allow"],
    ["c.test"],
  ]);
});

test("rules that only await their hostnames or machines are applied", async () => {
  write({ ...SITE, ...FOREIGN }, [{ id: "wiki", settings: OFFICE }]);
  await start();
  expect([host.currentProblems, await rulesOf("wiki")]).toEqual([[], ["ip_allow"]]);
});

async function rulesOf(app: string): Promise<readonly string[]> {
  return guardedRulesOf((await host.base.backend.get("apps", app))?.settings);
}

/** Restarts the host, and returns a function that applies later changes. */
async function start(): Promise<() => Promise<void>> {
  await host.restart();
  const reconciler = host.reconciler("files");
  const source = new FileSource(directory, reconciler.publishedUnits());
  const scan = async (): Promise<void> => {
    for (let count = 0; count < 3; count += 1) {
      const update = source.scan();
      if (update !== null) await reconciler.update(update);
    }
  };
  await scan();
  return scan;
}

/** Publishes a site despite its errors, as 0.8 did. */
async function applyUnchecked(site: object): Promise<void> {
  const { objects } = loadDocumentFile(write(site));
  const declarations = objects.map((one) => ({ ...one.declaration, site: one.site }));
  const changed = new Map([["site.json", declarations]]);
  const update = { units: ["site.json"], changed, unread: [], problems: [], warnings: [] };
  await host.reconciler("files").update(update);
}

async function runContainer(): Promise<void> {
  const labels = new Map([["app", "shop"]]);
  const address = { host: "192.0.2.1", port: 80 };
  const declared = declareWorkload(
    {
      source: "docker",
      machineId: "container",
      labels,
      state: "started",
      address,
      status: "passing",
    },
    { node: "here", region: "ams", address: "192.0.2.1" },
  );
  const changed = new Map([["c", declared.ok ? declared.value.declarations : []]]);
  await host.reconciler("docker").update({ units: ["c"], changed, problems: [], warnings: [] });
}

function write(site: object, apps: readonly object[] = []): string {
  const path = join(directory, "site.json");
  fs.writeFileSync(path, JSON.stringify({ sites: [site], apps }));
  return path;
}
