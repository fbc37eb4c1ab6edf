/**
 * A process that fills a routing table with MACHINES machines and then rebuilds it with a
 * replacement builder. It prints the cost on stdout as `{ residentMiB, replacedMiB, usedMiB,
 * machines, hostnames, uncounted, rowsPerSecond }`.
 *
 * `node --expose-gc bench/table/memory.ts MACHINES`
 */
import { readFileSync } from "node:fs";
import { RoutingTable } from "#routing/routing-table.ts";
import { allocateSharedTable, planOfNextBuilder } from "#routing/table/shared-table.ts";
import { regionEvents } from "./rows.ts";

const machines = Number(process.argv[2]);
const shared = allocateSharedTable({
  bytesMax: 2 ** 30,
  servicesMax: 2 ** 21,
  hostsMax: 2 ** 13,
  readers: 2,
  salt: [1, 2],
});
const table = new RoutingTable({ standpoint: { region: "ams" }, shared });
const before = residentBytes();
let cpuUs = 0;
for (const event of regionEvents(machines)) {
  const start = process.cpuUsage();
  table.apply(event);
  const { user, system } = process.cpuUsage(start);
  cpuUs += user + system;
}
const after = residentBytes();
const { machineCount, hostnameCount, bytesUsed, stats } = table;
const next = new RoutingTable({
  standpoint: { region: "ams" },
  shared: planOfNextBuilder(shared),
});
next.apply({ kind: "reset", reason: "benchmark" });
for (const event of regionEvents(machines)) next.apply(event);
next.apply({ kind: "caughtUp", watermark: { databaseId: "bench", dbVersion: 1 } });
process.stdout.write(
  JSON.stringify({
    residentMiB: (after - before) / 2 ** 20,
    replacedMiB: (residentBytes() - before) / 2 ** 20,
    usedMiB: bytesUsed / 2 ** 20,
    machines: machineCount,
    hostnames: hostnameCount,
    uncounted: stats.uncounted,
    rowsPerSecond: (stats.rowsApplied * 1e6) / cpuUs,
  }),
);

/**
 * Returns the anonymous resident memory after a full garbage collection, which also releases the
 * pages that V8 would keep for a few seconds. File-backed pages are excluded, because their number
 * depends on the kernel's read-ahead.
 */
function residentBytes(): number {
  globalThis.gc?.({ type: "major", execution: "sync", flavor: "last-resort" });
  const status = readFileSync("/proc/self/status", "latin1");
  const [, kilobytes] = /^RssAnon:\s+(\d+) kB$/m.exec(status) ?? [];
  if (kilobytes === undefined) throw new Error("/proc/self/status has no RssAnon field");
  return Number(kilobytes) * 1_024;
}
