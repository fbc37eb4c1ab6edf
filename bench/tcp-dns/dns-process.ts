/**
 * A process that serves DNS from a routing table with MACHINES machines, and prints its address once
 * it is listening. All apps are in one group with a machine at 127.0.0.1, so each query from there
 * passes through tenant isolation.
 *
 * `node bench/tcp-dns/dns-process.ts MACHINES`
 */
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { dnsSection } from "#proxy/config/dns-section.ts";
import { DnsServer } from "#proxy/dns/dns-server.ts";
import { DNS_METRICS } from "#proxy/dns/metrics.ts";
import { machineAt } from "#proxy/testing/test-dns.ts";
import { sharedNowMs } from "#proxy/threads/shared-clock.ts";
import { DirectoryReader } from "#routing/directory/directory-reader.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { settingsRow } from "#routing/rows-fixture.ts";
import { allocateSharedTable, planOfReader } from "#routing/table/shared-table.ts";
import { eventOf, regionEvents } from "../table/rows.ts";

const group = { dns_group: "bench" };
const standpoint = { region: "ams" };
const size = { bytesMax: 2 ** 30, servicesMax: 2 ** 22, hostsMax: 2 ** 16 };
const shared = allocateSharedTable({ ...size, readers: 2, salt: [1, 2] });
const table = new RoutingTable({ standpoint, shared, hasDirectory: true });
for (const event of regionEvents(Number(process.argv[2]))) {
  if (event.kind !== "rows") continue;
  const rows = event.rows.map((row) =>
    row.table === "apps" ? settingsRow(group, String(row.key[0])) : row,
  );
  table.apply(eventOf(rows));
}
const client = machineAt("client", "127.0.0.1:80", { app: "client" });
table.apply(eventOf([...client, settingsRow(group, "client")]));
const server = new DnsServer({
  config: dnsSection.parse({ addr: "127.0.0.1:0" }),
  directory: new DirectoryReader(planOfReader(shared, 1), { ...standpoint, node: "edge" }),
  metrics: MetricSlots.allocate(DNS_METRICS, 1).writer(0),
  nowMs: sharedNowMs,
  log: createLogger({
    level: "warn",
    nowMs: () => Date.now(),
    write: (line) => process.stderr.write(line),
  }),
  isUpgrade: false,
});
server.setReady();
await server.listen();
process.stdout.write(`${server.addresses[0]}\n`);
