/** Compares the work of two edges with different numbers of apps, so that a new scan fails a test. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, beforeAll, expect, test } from "vitest";
import { EVERYDAY_WORK, OVERVIEW_CACHE_MS } from "#bench/scale/everyday-work.ts";
import { Cluster, type TestMachine } from "../../support/cluster-fixture.ts";
import { globalListeners } from "../../support/global-fixture.ts";
import { PATIENT_WATCHDOG } from "../../support/host-files.ts";
import { LIMIT_MS, send, until } from "../../support/request-fixture.ts";
import type { WorkRecord } from "./work-counter.ts";

const SIZES = { small: 300, large: 3_000 };
/** The dashboard also scans at these sizes. `app-catalog.test.ts` covers larger ones. */
const SCANS = ["a search in the dashboard", "a search inside all names"];
const directory = mkdtempSync(join(tmpdir(), "patina-work-"));
let cluster: Cluster;
let machine: TestMachine;
let deploys = 0;

beforeAll(async () => {
  const globals = [...(await globalListeners(1)), ...(await globalListeners(1))];
  const counter = new URL("work-counter.ts", import.meta.url).href;
  cluster = await Cluster.create(
    Object.keys(SIZES).map((name, at) => ({
      name,
      kind: "edge",
      env: { NODE_OPTIONS: `--import ${counter}`, WORK_FILE: join(directory, name) },
      config: { ...PATIENT_WATCHDOG, global: globals[at]!.section },
    })),
  );
  machine = await cluster.startMachine("m");
  await cluster.start(...Object.keys(SIZES));
  for (const [at, [name, apps]] of Object.entries(SIZES).entries()) {
    const ids = `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${apps}),
      a(id) AS (SELECT printf('app-%040d', i) FROM n)`;
    const statements = [
      `apps (id, settings) SELECT id, '{"cache":{"purge_on_deploy":true}}'`,
      "hostnames (hostname, app_id) SELECT id || '.test', id",
      "machines (id, app_id, state) SELECT id, id, 'started'",
      `patina_certificates SELECT id || '.test', 'status', '{"at":1,"state":"active","reason":""}'`,
    ].map((insert) => `${ids} INSERT INTO ${insert} FROM a`);
    expect((await cluster.host(name).api("POST", "/v1/transactions", statements)).status).toBe(200);
    const headers = cluster.host(name).authorization;
    const query = { method: "POST", headers, body: '"SELECT count(*) FROM hostnames"' };
    await until("the region is published", async () =>
      (await send(globals[at]!.apiPort, "/v1/queries", query)).text.includes(`[${apps}]`),
    );
  }
}, LIMIT_MS);

afterAll(async () => {
  await cluster.close();
  rmSync(directory, { recursive: true });
});

test(
  "deploys, commands and views read and send no more with ten times the apps",
  async () => {
    const names = Object.keys(EVERYDAY_WORK).filter((name) => !SCANS.includes(name));
    // The first rounds include work that an edge does once. A scan would appear in every round.
    await expect.poll(() => excessOf(names, OVERVIEW_CACHE_MS), { timeout: 90_000 }).toEqual([]);
  },
  LIMIT_MS,
);

test("the comparison detects the scan of a search", async () => {
  expect(await excessOf(["a search inside all names"], 0)).toContainEqual(
    expect.stringContaining("LIKE"),
  );
});

/** Runs a deploy and the named work on both edges. Describes whatever has cost the large edge more. */
async function excessOf(names: readonly string[], idleMs: number): Promise<string[]> {
  const app = `new-${++deploys}`;
  const hosts = Object.keys(SIZES).map((name) => cluster.host(name));
  for (const name of Object.keys(SIZES)) writeFileSync(join(directory, name), "");
  for (const host of hosts) {
    await host.put(`/v1/apps/${app}`, {});
    await host.put(`/v1/machines/${app}`, machine.document(app));
    await host.put(`/v1/hostnames/${app}.test`, { app });
    await host.routes(`${app}.test`, "m");
    const target = { folder: host.folder, apiPort: host.ports.api, headers: host.authorization };
    for (const name of names) await EVERYDAY_WORK[name]!(target, app);
  }
  await sleep(idleMs);
  const [small, large] = [readWork("small"), readWork("large")];
  expect(Math.min(small.get("rows") ?? 0, small.get("messages") ?? 0)).toBeGreaterThan(0);
  // A scan adds 2,700 rows or messages, or over 30 pages. Timers and deeper B-trees add far fewer.
  return [...large]
    .filter(
      ([name, count]) => count - (small.get(name) ?? 0) > (name.startsWith("pages") ? 20 : 500),
    )
    .map(([name, count]) => `${count} instead of ${small.get(name)} ${name}`);
}

/** Returns the total rows and messages, and the most pages that each query has read. */
function readWork(host: string): Map<string, number> {
  const counts = new Map<string, number>();
  for (const line of readFileSync(join(directory, host), "utf8").split("\n").slice(0, -1)) {
    const { sql, rows = 1, pages = 0 } = JSON.parse(line) as WorkRecord;
    const [total, query] = [sql === undefined ? "messages" : "rows", `pages of ${sql}`];
    counts.set(total, (counts.get(total) ?? 0) + rows);
    counts.set(query, Math.max(counts.get(query) ?? 0, pages));
  }
  return counts;
}
