/**
 * A schema change adds a nullable column to a large table, on one host after another. Writing
 * replication metadata for the new column would make every host send the table to all others.
 */
import { readSchemaFiles } from "#proxy/process/replicas/schema-sources.ts";
import { backfillClocks } from "#replica/store/schema/backfill-fixture.ts";
import { rowsOf } from "#replica/store/store-fixture.ts";
import type { OutageCluster } from "./outage-cluster.ts";
import type { Outage } from "./outage.ts";
import type { SqliteHost } from "./sqlite-host.ts";

export const nullableColumn: Outage = {
  name: "nullable-column",
  summary: "A nullable column is added to the table of machines",
  protection: "adding a column without writing metadata for each row",
  configure: ({ isProtected }) => (isProtected ? {} : { store: { renewTriggers: backfillClocks } }),
  async play(cluster) {
    const { hosts, workers } = cluster;
    const writer = workers[0]!;
    const inserts = Array.from({ length: ROWS }, (_, at) => {
      return { sql: "INSERT INTO machines (id, state) VALUES (?, 'stopped')", params: [`m${at}`] };
    });
    writer.write((store, ts) => store.transact(inserts, ts).commit);
    const hasAll = (host: SqliteHost): boolean => countMachines(host, "state = 'stopped'") === ROWS;
    await cluster.expect(`every host has ${ROWS} machines`, () => hosts.every(hasAll), 10_000);
    await cluster.run(2_000);
    const bytesBefore = broadcastBytes(cluster);
    let changes = 0;
    cluster.note(`the rollout starts on ${writer.name}, which sets the column in one row`);
    for (const host of [writer, ...hosts.filter((other) => other !== writer)]) {
      host.write((store, ts) => {
        const { commit } = store.applySchema(schemaWithNote(), ts);
        changes += commit === null ? 0 : commit.lastSeq + 1;
        return commit;
      });
      const update = { sql: "UPDATE machines SET note = 'new' WHERE id = 'm0'", params: [] };
      if (host === writer) host.write((store, ts) => store.transact([update], ts).commit);
      await cluster.run(ROLLOUT_MS / hosts.length);
    }
    const kilobytes = Math.round((broadcastBytes(cluster) - bytesBefore) / 1_000);
    cluster.check(
      changes === 0,
      `the rollout has finished; it caused ${changes} changes, and the hosts broadcast ${kilobytes} kB`,
    );
    const hasNote = (host: SqliteHost): boolean => countMachines(host, "note = 'new'") === 1;
    await cluster.expect(
      "every host has the value, although it arrived before the column",
      () => hosts.every(hasNote),
      10_000,
    );
  },
};

function schemaWithNote(): ReturnType<typeof readSchemaFiles> {
  return readSchemaFiles([]).map((file) => {
    if (file.name !== "machines.sql") return file;
    return { ...file, text: file.text.replace("\n);", ",\n  note TEXT\n);") };
  });
}

function countMachines({ store }: SqliteHost, condition: string): number {
  return rowsOf(store, `SELECT id FROM machines WHERE ${condition}`).length;
}

function broadcastBytes({ hosts }: OutageCluster): number {
  return hosts.reduce((sum, { driver }) => sum + driver.core.broadcast.stats.bytesSent, 0);
}

const ROWS = 200;
const ROLLOUT_MS = 3_000;
