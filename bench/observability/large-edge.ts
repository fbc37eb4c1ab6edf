/**
 * Starts an edge whose database has many apps, each with a hostname. Machines have one service each,
 * and are dealt to the apps in order.
 *
 * Publishing a million machines takes minutes, so the rows are inserted with cr-sqlite's triggers
 * removed. They get the row keys that the change stream reads, but no column versions.
 */
import { copyFileSync, mkdtempSync } from "node:fs";
import { join } from "node:path";
import Database from "better-sqlite3";
import { freePorts } from "#cli/demo/ports.ts";
import { untilTrue } from "#tests/support/request-fixture.ts";
import {
  type Host,
  type HostSpec,
  type LocalCluster,
  machineOn,
} from "../support/local-cluster.ts";
import { readMetrics } from "../support/process-figures.ts";

export interface EdgeSize {
  readonly apps: number;
  readonly machines: number;
  /** The address of every machine's service. */
  readonly address: string;
}

export function appIdOf(app: number): string {
  return `shop-${String(app).padStart(8, "0")}`;
}

export function hostnameOf(app: number): string {
  return `${appIdOf(app)}.example.test`;
}

/** Resolves when the edge routes all machines. */
export async function startLargeEdge(cluster: LocalCluster, size: EdgeSize): Promise<Host> {
  // With a saved routing table, the edge reads the new rows in pages, which needs far less memory.
  const seeded = await cluster.start(EDGE);
  await seeded.ready();
  await seeded.put("machines/seed", machineOn(9, "seed"));
  await untilRouted(seeded, 1);
  await seeded.stop();
  fill(seeded.databasePath, size);
  const edge = await startUntilCurrent(cluster, { ...EDGE, after: seeded });
  await untilRouted(edge, size.machines + 1);
  return edge;
}

/** Starts an edge on a copy of a stopped edge's files. */
export async function startCopy(
  cluster: LocalCluster,
  stopped: Host,
  config: NonNullable<HostSpec["config"]>,
): Promise<Host> {
  const [gossip = 0, api = 0, metrics = 0, http = 0] = await freePorts(4);
  const folder = mkdtempSync(`${stopped.folder}-`);
  for (const name of ["patina.db", "patina.db.run", "patina.db.table"])
    copyFileSync(join(stopped.folder, name), join(folder, name));
  const after = { ...stopped, folder, ports: { gossip, api, metrics, http } };
  return await startUntilCurrent(cluster, { ...EDGE, after, config });
}

async function startUntilCurrent(cluster: LocalCluster, spec: HostSpec): Promise<Host> {
  const log: string[] = [];
  const edge = await cluster.start({ ...spec, onLog: (line) => log.push(line) });
  await untilTrue(() => log.some((line) => line.includes('"event":"table-current"')), LOAD_PACE);
  return edge;
}

function untilRouted({ metricsPort }: Host, machines: number): Promise<void> {
  return untilTrue(
    async () => (await readMetrics(metricsPort)).get("patina_route_machines") === machines,
    LOAD_PACE,
  );
}

/** The database gets a new ID, so that the edge reads all of its rows again. */
function fill(path: string, { apps, machines, address }: EdgeSize): void {
  const database = new Database(path);
  const triggers = database
    .prepare<[], { name: string; sql: string }>(
      "SELECT name, sql FROM sqlite_master WHERE type = 'trigger'",
    )
    .all();
  const numbers = (count: number) =>
    `WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i + 1 < ${count})`;
  const app = "printf('shop-%08d', i)";
  const machine = "printf('%014x', i)";
  database.exec(`
    PRAGMA synchronous = OFF;
    PRAGMA cache_size = -65536;
    BEGIN;
    ${triggers.map(({ name }) => `DROP TRIGGER "${name}";`).join("")}
    ${numbers(apps)} INSERT INTO apps (id, name, node_id) SELECT ${app}, 'Shop ' || i, 'edge' FROM n;
    ${numbers(apps)} INSERT INTO hostnames (hostname, app_id, node_id)
      SELECT ${app} || '.example.test', ${app}, 'edge' FROM n;
    ${numbers(machines)} INSERT INTO machines (id, app_id, node_id, region, state)
      SELECT ${machine}, printf('shop-%08d', i % ${apps}), 'edge', 'lo', 'started' FROM n;
    ${numbers(machines)} INSERT INTO services (machine_id, name, node_id, address, protocol)
      SELECT ${machine}, 'web', 'edge', '${address}', 'http' FROM n;
    INSERT INTO apps__crsql_pks (id) SELECT id FROM apps WHERE id LIKE 'shop-%';
    INSERT INTO hostnames__crsql_pks (hostname) SELECT hostname FROM hostnames;
    INSERT OR IGNORE INTO machines__crsql_pks (id) SELECT id FROM machines;
    INSERT OR IGNORE INTO services__crsql_pks (machine_id, name) SELECT machine_id, name FROM services;
    ${triggers.map(({ sql }) => `${sql};`).join("")}
    DELETE FROM __patina_state WHERE key = 'database_id';
    COMMIT;`);
  database.close();
}

const EDGE: HostSpec = { name: "edge", kind: "edge", bootstrap: [] };
const LOAD_PACE = { limitMs: 120_000, pauseMs: 100 };
