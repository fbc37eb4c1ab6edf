import { once } from "node:events";
import { Worker } from "node:worker_threads";
import { expect, test } from "vitest";
import { roundsOf } from "#tests/support/rounds.ts";
import {
  addressOf,
  type ReaderThreadData,
  type ReaderThreadReport,
} from "./reader-thread-fixture.ts";
import { TableMemory } from "./memory/table-memory.ts";
import { RoutingTable } from "../routing-table.ts";
import { allocateSharedTable, planOfReader } from "./shared-table.ts";
import type { RowChange } from "../types.ts";

const APPS = 8;
const MACHINES = 3;

test("concurrent reader threads always find a machine among an app's complete old or new candidates, and never another app's", async () => {
  const changes = roundsOf("PATINA_TABLE_CHANGES", { usual: 5_000, full: 100_000 });
  const limits = { bytesMax: 2 ** 25, servicesMax: 256, hostsMax: 16, readers: 3 };
  const shared = allocateSharedTable({ ...limits, salt: [1, 2] });
  const table = new RoutingTable({ standpoint: { region: "ams" }, shared });
  const versions = Array.from({ length: APPS }, () => 0);
  for (let app = 0; app < APPS; app += 1) {
    feed(table, [...machineRows(app, 0), hostnameRow(app)]);
  }
  const end = new SharedArrayBuffer(4);
  const hosts = versions.map((_, app) => hostnameOf(app));
  const readers = [1, 2].map((reader) => {
    const plan = planOfReader(shared, reader);
    const workerData: ReaderThreadData = { plan, hosts, machines: MACHINES, end };
    return new Worker(new URL("./reader-thread-fixture.ts", import.meta.url), { workerData });
  });
  const reports = readers.map((reader) => once(reader, "message"));
  await Promise.all(readers.map((reader) => once(reader, "online")));
  for (let change = 0; change < changes; change += 1) {
    const app = (change * 5) % APPS;
    const version = versions[app] as number;
    versions[app] = (version + 1) % 60_000;
    const old = machineRows(app, version).map((row) => ({ ...row, row: null }));
    feed(table, [...old, ...machineRows(app, versions[app])]);
    // Also add and remove hostnames, so that freed memory is reused for other record types.
    if (change % 7 === 0) feed(table, [{ ...hostnameRow(APPS + (change % 5)), row: null }]);
    if (change % 7 === 3) feed(table, [hostnameRow(APPS + (change % 5))]);
    if (change % 16 === 0) poison(new TableMemory(shared.memory));
  }
  Atomics.store(new Int32Array(end), 0, 1);
  for (const report of await Promise.all(reports)) {
    const { reads, versions: seen, wrong } = report[0] as ReaderThreadReport;
    expect(wrong).toEqual([]);
    expect(reads).toBeGreaterThan(100);
    expect(seen).toBeGreaterThan(APPS);
  }
  await Promise.all(readers.map((reader) => reader.terminate()));
});

/**
 * Overwrites the free chunks with garbage, so that a reader that still accesses one returns a wrong
 * result.
 */
function poison(memory: TableMemory): void {
  const free: number[] = [];
  for (let length = 1; length <= 32; length += 1) {
    // Word `8 + length` is the head of the free list for that length.
    while (memory.words[8 + length] !== 0) {
      const at = memory.allocate(length);
      memory.words.fill(0x5a5a_5a5a, at, at + length);
      free.push(at, length);
    }
  }
  memory.reclaim(Int32Array.from(free));
}

function hostnameOf(app: number): string {
  return `shop-${app}.test`;
}

function hostnameRow(app: number): RowChange {
  const hostname = hostnameOf(app);
  return rowOf("hostnames", [hostname], { hostname, app_id: `app-${app}` });
}

function machineRows(app: number, version: number): RowChange[] {
  return Array.from({ length: MACHINES }, (_, machine) => {
    const id = `${app}-${version}-${machine}`;
    const address = addressOf(app, version, machine);
    const [node_id, region, state] = [`node-${machine}`, "ams", "started"];
    return [
      rowOf("machines", [id], { id, app_id: `app-${app}`, node_id, region, state }),
      rowOf("services", [id, "web"], { machine_id: id, name: "web", protocol: "http", address }),
    ];
  }).flat();
}

function rowOf(table: string, key: string[], row: RowChange["row"]): RowChange {
  return { table, key, row, actorId: "00112233-4455-6677-8899-aabbccddeeff", version: 1 };
}

function feed(table: RoutingTable, rows: readonly RowChange[]): void {
  table.apply({ kind: "rows", rows, watermark: { databaseId: "d", dbVersion: 1 } });
}
