/**
 * Tests a user table that has the same name as a built-in table, in a cluster with an
 * earlier-version replica whose schema cannot have it. That replica is then upgraded with its
 * database and gets the table.
 */
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parse, stringify } from "smol-toml";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { until } from "../support/request-fixture.ts";
import { Cluster, type TestHost } from "../support/cluster-fixture.ts";
import { earlierTree, RELEASES } from "../support/earlier-tree.ts";
import { IS_FULL } from "../support/rounds.ts";
import { ROOT } from "../support/source-tree.ts";

/** The last version that rejects such a table. */
const EARLIER = RELEASES["0.1-first"];

// Runs only in the full suite, because it uses 10 seconds of CPU time.
describe.runIf(IS_FULL)(`a worker host of ${EARLIER} in a cluster with the current version`, () => {
  let code: Awaited<ReturnType<typeof earlierTree>>;
  let cluster: Cluster | null = null;
  let earlier: TestHost;
  let today: TestHost;

  beforeAll(async () => {
    code = await earlierTree(EARLIER);
    if (!code.ok) return;
    const env = { NODE_COMPILE_CACHE: join(code.value, "compile-cache") };
    cluster = await Cluster.create([
      { name: "earlier", kind: "worker", env, code: code.value },
      { name: "today", kind: "worker", env, bootstrap: ["earlier"] },
      { name: "late", kind: "worker", env, bootstrap: ["earlier"] },
    ]);
    [earlier, today] = [cluster.host("earlier"), cluster.host("today")];
    for (const host of [today, cluster.host("late")]) addTable(host);
    await cluster.start("earlier", "today");
  });

  beforeEach(({ skip }) => {
    if (!code.ok) skip(code.error);
  });

  afterAll(async () => {
    await cluster?.close();
    if (code.ok) rmSync(code.value, { recursive: true, force: true });
  });

  test("built-in tables replicate in both directions, and rows of the user table never end up in them", async () => {
    await earlier.put("/v1/machines/one", MACHINE);
    await today.put("/v1/machines/two", MACHINE);
    await today.api("POST", "/v1/transactions", ["INSERT INTO machines VALUES ('one', 'mine')"]);
    const { actor } = await today.status();
    const head = (await today.status()).heads[actor];
    await until("the earlier replica has all versions", async () => {
      return (await earlier.status()).heads[actor] === head;
    });
    await until("both replicas have both machines", async () => {
      const known = [await query(earlier, "SELECT id FROM machines ORDER BY id")];
      known.push(await query(today, "SELECT id FROM patina_machines ORDER BY id"));
      return JSON.stringify(known) === '[[["one"],["two"]],[["one"],["two"]]]';
    });
    expect(await query(today, "SELECT * FROM machines")).toEqual([["one", "mine"]]);
    expect(await query(earlier, "SELECT state FROM machines")).toEqual([["started"], ["started"]]);
  });

  test("the earlier replica relays the user table's rows to replicas that have the table", async () => {
    today.signal("SIGTERM");
    expect(await today.ending()).toMatchObject({ code: 0 });
    await cluster!.start("late");
    const late = cluster!.host("late");
    await until("the user row has arrived", async () => {
      return JSON.stringify(await query(late, "SELECT * FROM machines")) === '[["one","mine"]]';
    });
    expect(await query(late, "SELECT id FROM patina_machines ORDER BY id")).toEqual([
      ["one"],
      ["two"],
    ]);
  });

  test("after an upgrade, the earlier replica keeps its rows and their versions, and gains the user table's rows", async () => {
    const before = await query(earlier, changesOf("machines"));
    expect(before).toHaveLength(10);
    earlier.signal("SIGTERM");
    expect(await earlier.ending()).toMatchObject({ code: 0 });
    addTable(earlier);
    earlier.start({ code: ROOT });
    await earlier.ready();
    expect(await query(earlier, changesOf("patina_machines"))).toEqual(before);
    expect(await query(earlier, "SELECT * FROM machines")).toEqual([["one", "mine"]]);
    expect(await earlier.api("GET", "/v1/machines/one")).toMatchObject({ status: 200 });
  });
});

const MACHINE = { app: "shop", region: "test", state: "started", services: [] };

/** Adds a schema file with a user table named `machines` to the host's config. */
function addTable({ folder, configFile }: TestHost): void {
  const sql =
    "CREATE TABLE machines (id TEXT NOT NULL PRIMARY KEY, info TEXT NOT NULL DEFAULT '');";
  writeFileSync(join(folder, "own.sql"), sql);
  const config = parse(readFileSync(configFile, "utf8")) as { db: Record<string, unknown> };
  config.db["schema_paths"] = ["own.sql"];
  writeFileSync(configFile, stringify(config));
}

function changesOf(table: string): string {
  return (
    "SELECT hex(pk), cid, val, col_version, db_version, hex(site_id), cl, seq FROM crsql_changes" +
    ` WHERE "table" = '${table}' ORDER BY pk, cid`
  );
}

async function query(host: TestHost, sql: string): Promise<unknown[]> {
  const { status, text } = await host.api("POST", "/v1/queries", sql);
  expect({ status, text }).toMatchObject({ status: 200 });
  const lines = text.trim().split("\n");
  return lines.flatMap((line) => {
    const { row } = JSON.parse(line) as { row?: [number, unknown] };
    return row === undefined ? [] : [row[1]];
  });
}
