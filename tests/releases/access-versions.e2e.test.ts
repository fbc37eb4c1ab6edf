/** Edits access rules while a cluster of 0.8 is upgraded, rolled back and upgraded again. */
import { appendFileSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { Cluster, type TestHost } from "../support/cluster-fixture.ts";
import { earlierTree, RELEASES } from "../support/earlier-tree.ts";
import { until } from "../support/request-fixture.ts";
import { ROOT } from "../support/source-tree.ts";

/** The apps that are edited. `moved` changes its owner with each edit. */
const EDITED = ["api", "sql", "site", "moved"];

test(
  "edits that follow each other apply across releases, and apps stay open or closed on purpose",
  { timeout: 600_000 },
  async ({ skip }) => {
    const tree = await earlierTree(RELEASES["0.8"]);
    if (!tree.ok) return skip(tree.error);
    const old = { code: tree.value, env: { NODE_COMPILE_CACHE: join(tree.value, "cache") } };
    const api = { authz: { "bearer-token": "token-of-both-releases" } };
    const sources = { files: { path: "sites" } };
    const cluster = await Cluster.create([
      { ...old, name: "edge", kind: "edge", bootstrap: ["worker"], config: { api } },
      { ...old, name: "worker", kind: "worker", bootstrap: ["edge"], config: { api, sources } },
    ]);
    onTestFinished(async () => {
      await cluster.close();
      rmSync(tree.value, { recursive: true, force: true });
    });
    const edge = cluster.host("edge");
    const worker = cluster.host("worker");
    const machine = await cluster.startMachine("backend");
    const writeSite = (app: string, settings: object): void => {
      const site = { app, hostnames: `${app}.test`, backends: machine.address, ...settings };
      writeFileSync(join(worker.folder, `sites/${app}.json`), JSON.stringify({ sites: [site] }));
    };
    mkdirSync(join(worker.folder, "sites"));
    writeSite("site", rulesOf(0));
    writeSite("opened", { ip_allow: ["192.0.2.0/24"] });
    await cluster.start("edge", "worker");
    for (const app of ["api", "sql", "moved", "deleted"]) {
      await worker.put(`/v1/apps/${app}`, { settings: rulesOf(0) });
      await worker.put(`/v1/hostnames/${app}.test`, { app });
      await worker.put(`/v1/machines/${app}`, machine.document(app));
      await edge.routes(`${app}.test`, "backend");
    }
    await edge.refuses("opened.test", 403);
    await worker.put("/v1/apps/opened", { settings: {} });
    expect((await worker.api("DELETE", "/v1/apps/deleted")).status).toBe(200);

    let applied: number | null = 0;
    let edits = 0;
    const expectApplied = async (): Promise<void> => {
      for (const app of EDITED)
        await until(`${app} has the rules ${applied}`, async () => {
          const refused = await refusedVersionsOf(edge, app);
          return refused.join() === String(applied ?? "");
        });
      await edge.routes("opened.test", "backend");
      await edge.refuses("deleted.test", 403);
    };
    const edit = async (version: number | null): Promise<void> => {
      const settings = version === null ? {} : rulesOf(version);
      const [mover, owner] = edits++ % 2 === 0 ? [edge, worker] : [worker, edge];
      const read = async (host: TestHost) => (await host.api("GET", "/v1/apps/moved")).text;
      const versionsIn = (text: string) => text.match(/\/v\d/g)?.join();
      await until("the next owner has the last edit", async () => {
        return versionsIn(await read(mover)) === versionsIn(await read(owner));
      });
      await write(mover, "PUT", "/v1/apps/moved?take_over=true", { settings });
      await write(worker, "PUT", "/v1/apps/api", { settings });
      const column = APP_SETTINGS.toColumn(settings);
      const statement = ["UPDATE apps SET settings = ? WHERE id = 'sql'", [column]];
      await write(worker, "POST", "/v1/transactions", [statement]);
      writeSite("site", settings);
      applied = version;
      await expectApplied();
    };
    const switchTo = async (code: string, ...hosts: TestHost[]): Promise<void> => {
      await Promise.all(hosts.map((host) => host.end()));
      for (const host of hosts) host.start({ code });
      for (const host of hosts) await host.ready();
      await expectApplied();
    };

    await expectApplied();
    await switchTo(ROOT, edge);
    for (const version of [1, null, 2]) await edit(version);
    await switchTo(ROOT, worker);
    for (const version of [null, 1, 3]) await edit(version);
    // The upgrade guide requires this key for a rollback.
    appendFileSync(worker.configFile, '\n[sites]\nlimit_profile = "relaxed"\n');
    await switchTo(old.code, worker, edge);
    // This returns to a version that the current release has replaced.
    for (const version of [null, 1]) await edit(version);
    await switchTo(ROOT, edge, worker);
    for (const version of [3, null]) await edit(version);

    const messages = [...edge.log, ...worker.log].map(
      ({ event, msg }) => `${event}: ${String(msg)}`,
    );
    expect(messages.filter((text) => /^access-rule-conflict|has withdrawn/.test(text))).toEqual([]);
  },
);

/** Returns rules that admit the test, except to `/vVERSION`. No version is as strict as another. */
function rulesOf(version: number) {
  return {
    ip_allow: ["127.0.0.0/8", `10.${version}.0.0/16`],
    routes: [{ match: { path_prefix: `/v${version}` }, respond: { status: 403 } }],
  };
}

/** Returns the versions whose path an edge refuses. For a closed app, those are all. */
async function refusedVersionsOf(edge: TestHost, app: string): Promise<number[]> {
  const refused: number[] = [];
  for (const version of [0, 1, 2, 3])
    if ((await edge.request(`${app}.test`, `/v${version}`)).status !== 200) refused.push(version);
  return refused;
}

/** A host that has just started can be busy. */
async function write(host: TestHost, ...request: Parameters<TestHost["api"]>): Promise<void> {
  await until(`${host.options.name} accepts ${request[1]}`, async () => {
    const { status, text } = await host.api(...request);
    if (status !== 503) expect(status, text).toBe(200);
    return status === 200;
  });
}
