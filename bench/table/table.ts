/**
 * Measures the routing table: memory for a large region, update throughput, and the time to pick a
 * machine for a request.
 *
 * Times are CPU times, so other work on the host does not affect them. Each request's hostname is a
 * newly allocated string, as it is when parsed from a real request.
 */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { RoutingTable } from "#routing/routing-table.ts";
import { allocateSharedTable } from "#routing/table/shared-table.ts";
import type { RowChange } from "#routing/types.ts";
import { percentile, type Bench, type BenchContext, type Sample } from "../support/measure.ts";
import { eventOf, hostnameOf, machineRows, regionEvents } from "./rows.ts";

/** `--machines N` sets the size for the memory measurement. */
export const bench: Bench = {
  about: "routing table memory, update rate, and the time to pick a machine",
  figures: [
    { name: "memory of 1,000,000 machines", unit: "MiB", target: { atMost: 250 } },
    { name: "of which rows and indexes", unit: "MiB" },
    { name: "memory after a replacement", unit: "MiB", target: { atMost: 500 } },
    { name: "services without their limits", unit: "", target: { atMost: 0 } },
    { name: "first rows of 1,000,000 machines", unit: "rows/s" },
    { name: "changed rows", unit: "rows/s" },
    { name: "changed rows, one per app", unit: "rows/s" },
    { name: "rows that say nothing new", unit: "rows/s" },
    ...[64, 4_096].map((hostnames) => ({ name: `pick, ${hostnames} hostnames`, unit: "ns" })),
  ],
  defaultRuns: 3,
  canRepeatRuns: true,
  run,
};

async function* run(context: BenchContext): AsyncIterable<Sample> {
  const shared = allocateSharedTable({
    bytesMax: 2 ** 28,
    servicesMax: 2 ** 17,
    hostsMax: 2 ** 13,
    readers: 1,
    salt: [1, 2],
  });
  const table = new RoutingTable({ standpoint: { region: "ams" }, shared });
  for (const event of regionEvents(MACHINES)) table.apply(event);
  for (let version = 0; ; version += 2) {
    yield {
      ...(await measureMemory(context)),
      ...measureChanges(table, version),
      ...measurePicks(table, 64),
      ...measurePicks(table, 4_096),
    };
  }
}

/** Measures memory in a separate process, so that nothing else is counted. */
async function measureMemory({ flags, stack }: BenchContext): Promise<Sample> {
  const code = new URL("memory.ts", import.meta.url).pathname;
  const machines = flags.get("machines") ?? "1000000";
  const ending = new AbortController();
  stack.defer(() => ending.abort());
  const { signal } = ending;
  // Use a small young generation, as a real edge does.
  const args = ["--expose-gc", "--max-semi-space-size=1", code, machines];
  const { stdout } = await promisify(execFile)(process.execPath, args, { signal });
  const result = JSON.parse(stdout) as Readonly<Record<string, number>>;
  if (result["machines"] !== Number(machines))
    throw new Error(`the routing table is missing machines: ${stdout}`);
  return {
    "memory of 1,000,000 machines": result["residentMiB"] as number,
    "of which rows and indexes": result["usedMiB"] as number,
    "memory after a replacement": result["replacedMiB"] as number,
    "services without their limits": result["uncounted"] as number,
    "first rows of 1,000,000 machines": result["rowsPerSecond"] as number,
  };
}

function measureChanges(table: RoutingTable, version: number): Sample {
  const next = version + 1;
  return {
    "changed rows": measureRows(table, 333, (machine) => machineRows(machine, next)),
    "rows that say nothing new": measureRows(table, 333, (machine) => machineRows(machine, next)),
    "changed rows, one per app": measureRows(table, 999, (machine) => [
      machineRows(machine, version)[2],
    ]),
  };
}

/** Returns the rows applied per second of CPU time, with `machines` machines per event. */
function measureRows(
  table: RoutingTable,
  machines: number,
  rowsOf: (machine: number) => readonly RowChange[],
): number {
  let us = 0;
  let count = 0;
  for (let from = 0; from < MACHINES; from += machines) {
    const rows = Array.from({ length: machines }, (_, at) =>
      rowsOf(((from + at) * STEP) % MACHINES),
    ).flat();
    // Clone the rows, as a message from the store's thread would.
    const event = structuredClone(eventOf(rows));
    us += cpuUsOf(() => table.apply(event));
    count += rows.length;
  }
  return (count * 1e6) / us;
}

function measurePicks(table: RoutingTable, hostnames: number): Sample {
  const bytes = Array.from({ length: hostnames }, (_, app) => Buffer.from(hostnameOf(app)));
  const ns = Array.from({ length: ROUNDS }, () => pickNs(table, bytes));
  return { [`pick, ${hostnames} hostnames`]: percentile(ns, 0.5) };
}

/** Returns the nanoseconds per pick in one round. Creating the strings is not measured. */
function pickNs(table: RoutingTable, bytes: readonly Buffer[]): number {
  let us = 0;
  for (let done = 0; done < PICKS_PER_ROUND; done += PICKS_AT_ONCE) {
    const hosts = Array.from({ length: PICKS_AT_ONCE }, (_, at) =>
      (bytes[((done + at) * STEP) % bytes.length] as Buffer).toString("latin1"),
    );
    us += cpuUsOf(() => {
      for (const host of hosts) {
        if (table.pick(host, NONE, 0).candidate === null) throw new Error(`${host} has no machine`);
      }
    });
  }
  return (us * 1e3) / PICKS_PER_ROUND;
}

function cpuUsOf(work: () => void): number {
  const start = process.cpuUsage();
  work();
  const { user, system } = process.cpuUsage(start);
  return user + system;
}

const MACHINES = 50_000;
/** A prime stride that visits all machines or hostnames in a scattered order. */
const STEP = 7_919;
const ROUNDS = 15;
const PICKS_PER_ROUND = 2 ** 17;
const PICKS_AT_ONCE = 2 ** 12;
const NONE: readonly string[] = [];
