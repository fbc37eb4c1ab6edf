/**
 * Replaces machines in one replica's store, and compares its size and speed after a fifth of the
 * deletes with those at the end. The production collector runs on a virtual clock, which advances
 * with the number of deleted machines.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setImmediate as nextIteration } from "node:timers/promises";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { readSchemaFiles } from "#proxy/process/replicas/schema-sources.ts";
import { EPOCHS_PER_RETENTION } from "#replica/core/collection/collector.ts";
import { Store } from "#replica/store/store.ts";
import type { Statement } from "#replica/types.ts";
import type { Bench, BenchContext, Sample } from "./support/measure.ts";

const QUANTITIES = [
  ["database size", "MB"],
  ["resident memory", "MB"],
  ["CPU per replaced machine", "us"],
] as const;

export const bench: Bench = {
  about: "database size, memory and CPU under machine churn; --machines 1000000 --collect yes|no",
  figures: QUANTITIES.flatMap(([name, unit]) => [
    { name: `${name}, after a fifth`, unit },
    { name: `${name}, at the end`, unit },
    { name: `${name}, growth`, unit: "%", target: { atMost: 10 } },
  ]),
  defaultRuns: 1,
  async *run(context) {
    for (;;) yield await churn(context);
  },
};

async function churn({ flags, note, progress }: BenchContext): Promise<Sample> {
  const machines = Number(flags.get("machines") ?? 1_000_000);
  if (!(machines > 0 && machines % (10 * EPOCH_MACHINES) === 0)) {
    throw new Error(`--machines must be a multiple of ${10 * EPOCH_MACHINES}`);
  }
  const collects = flags.get("collect") !== "no";
  using stack = new DisposableStack();
  const directory = mkdtempSync(join(tmpdir(), "patina-churn-"));
  stack.defer(() => rmSync(directory, { recursive: true, force: true }));
  const store = stack.adopt(openStore(join(directory, "patina.db")), (opened) => opened.close());
  if (collects) advanceEpoch(store, 0);
  for (let at = 0; at < LIVE; at += BATCH) store.transact(insertsOf(at), 0n);
  const samples: number[][] = [];
  let cpuMs = cpuTimeMs();
  for (let deleted = BATCH; deleted <= machines; deleted += BATCH) {
    store.transact([...deletesOf(deleted - BATCH), ...insertsOf(LIVE + deleted - BATCH)], 0n);
    if (collects && deleted % EPOCH_MACHINES === 0) advanceEpoch(store, deleted);
    // Lets the store's background maintenance run.
    await nextIteration();
    if (deleted % (machines / 10) !== 0) continue;
    const cpuUs = ((cpuTimeMs() - cpuMs) * 1000) / (machines / 10);
    samples.push([databaseBytes(store) / 1e6, process.memoryUsage.rss() / 1e6, cpuUs]);
    progress(
      `${deleted} deleted: ${samples
        .at(-1)
        ?.map((value) => value.toFixed(1))
        .join(", ")}`,
    );
    cpuMs = cpuTimeMs();
  }
  const retained = (EPOCH_MACHINES * EPOCHS_PER_RETENTION).toLocaleString("en");
  note(
    `${LIVE.toLocaleString("en")} live machines with a service and a check each,` +
      ` ${machines.toLocaleString("en")} deleted, ${BATCH} per transaction;` +
      (collects ? ` the retention lasts for ${retained} deletes` : " collection is off"),
  );
  const entries = QUANTITIES.flatMap(([name], at) => {
    const [early = NaN, late = NaN] = [samples[1]?.[at], samples.at(-1)?.[at]];
    return [
      [`${name}, after a fifth`, early],
      [`${name}, at the end`, late],
      [`${name}, growth`, (late / early - 1) * 100],
    ] as const;
  });
  return Object.fromEntries(entries);
}

function openStore(path: string): Store {
  const options = { extensionPath: crsqlitePath(), deadlinePath: sqlDeadlinePath() };
  const clocks = { nowMs: () => performance.now(), wallMs: () => Date.now() };
  return new Store({ ...options, path, nodeId: "bench", schemaFiles: readSchemaFiles([]) }, clocks);
}

/** One deleted machine stands for one millisecond of uptime. */
function advanceEpoch({ collector, actorId }: Store, uptimeMs: number): void {
  const retentionMs = EPOCH_MACHINES * EPOCHS_PER_RETENTION;
  const start = { retentionMs, members: [actorId], retiredMax: 0 };
  collector.run({ name: "startEpoch", args: [start], uptimeMs });
  while (collector.view.isPurgeDue) collector.run({ name: "purge", args: [], uptimeMs });
}

function insertsOf(first: number): Statement[] {
  return INSERTS.flatMap((sql) => idsFrom(first).map((id) => ({ sql, params: [id] })));
}

function deletesOf(first: number): Statement[] {
  const params = [JSON.stringify(idsFrom(first))];
  return DELETES.map((sql) => ({ sql: `${sql} IN (SELECT value FROM json_each(?))`, params }));
}

/** Returns IDs of 14 hexadecimal digits in no particular order, like those of real machines. */
function idsFrom(first: number): string[] {
  return Array.from({ length: BATCH }, (_, at) => {
    const scattered = Math.imul(first + at, 0x9e3779b1) >>> 0;
    return scattered.toString(16).padStart(8, "0").padEnd(14, "0");
  });
}

/** Returns the size of the file, including its free pages. */
function databaseBytes({ databaseForTests: database }: Store): number {
  const pragma = (name: string): number => Number(database.pragma(name, { simple: true }));
  return pragma("page_count") * pragma("page_size");
}

function cpuTimeMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}

const INSERTS = [
  "INSERT INTO machines (id, app_id, node_id, region, state) VALUES (?, 'app', 'bench', 'ams', 'started')",
  "INSERT INTO services (machine_id, name, node_id, address) VALUES (?, 'web', 'bench', '10.0.0.1:80')",
  "INSERT INTO checks (machine_id, service, name, node_id, status) VALUES (?, 'web', 'up', 'bench', 'passing')",
];
const DELETES = [
  "DELETE FROM machines WHERE id",
  "DELETE FROM services WHERE machine_id",
  "DELETE FROM checks WHERE machine_id",
];
const LIVE = 5_000;
const BATCH = 250;
const EPOCH_MACHINES = 2_500;
