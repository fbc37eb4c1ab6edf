/**
 * Loaded into an edge process ahead of everything else (`NODE_OPTIONS=--import`): says on standard
 * output when a service's row is in the routing table. Each thread loads it, and one builds the table.
 *
 * It wraps `RoutingTable.apply`, which returns when the table answers picks with the rows it was
 * given, so the time taken right after it is the time from which requests are routed by them. The
 * clock is the kernel's monotonic one, which all processes of a machine share. The line is written
 * after its time was taken; it costs the edge some 20 microseconds per change. The edge is otherwise
 * the one that `patina run` starts.
 *
 * A line is `in-table <nanoseconds> <machine id> <address>`.
 */
import { writeSync } from "node:fs";
import { RoutingTable } from "../routing/routing-table.ts";

const prototype = RoutingTable.prototype;
// oxlint-disable-next-line typescript/unbound-method -- it is called with the table below.
const apply = prototype.apply;
prototype.apply = function observed(event) {
  apply.call(this, event);
  if (event.kind !== "rows") return;
  const atNs = process.hrtime.bigint();
  for (const { table, key, row } of event.rows) {
    if (table !== "services" && table !== "machines") continue;
    const news = table === "services" ? row?.["address"] : row?.["state"];
    writeSync(1, `in-table ${atNs} ${String(key[0])} ${String(news)}\n`);
  }
};
