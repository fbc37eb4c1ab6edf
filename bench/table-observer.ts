/**
 * Preloaded into an edge process with `NODE_OPTIONS=--import`. It prints a line on stdout when a
 * service or machine row reaches the routing table. Every thread loads it, but only one builds the
 * table.
 *
 * It wraps `RoutingTable.apply`. Requests are routed by the new rows as soon as that returns, so
 * the timestamp is taken right afterwards. The timestamp comes from the kernel's monotonic clock,
 * which all processes on a host share. Writing the line costs the edge about 20 microseconds per
 * change, after the timestamp. Otherwise the edge is the same as under `patina run`.
 *
 * The line format is `in-table <nanoseconds> <machine id> <address or state>`.
 */
import { writeSync } from "node:fs";
import { RoutingTable } from "#routing/routing-table.ts";

const prototype = RoutingTable.prototype;
// oxlint-disable-next-line typescript/unbound-method -- it is called with the table below.
const apply = prototype.apply;
prototype.apply = function observed(event) {
  apply.call(this, event);
  if (event.kind !== "rows") return;
  const atNs = process.hrtime.bigint();
  for (const { table, key, row } of event.rows) {
    if (table !== "services" && table !== "machines") continue;
    const value = table === "services" ? row?.["address"] : row?.["state"];
    writeSync(1, `in-table ${atNs} ${String(key[0])} ${String(value)}\n`);
  }
};
