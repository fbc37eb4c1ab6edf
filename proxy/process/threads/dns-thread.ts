/** Entry point of the DNS thread, which reads the routing table and serves `[dns]`. */
import { parentPort, workerData } from "node:worker_threads";
import { assert } from "#base/errors.ts";
import { LogLevelCell } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { DirectoryReader } from "#routing/directory/directory-reader.ts";
import { attachLoop } from "#watchdog/attach-loop.ts";
import { standpointOf } from "../../config/host-role.ts";
import { DnsServer } from "../../dns/dns-server.ts";
import { sharedNowMs } from "../../threads/shared-clock.ts";
import type { DnsThreadData } from "../dns-thread-handle.ts";
import { returnMemoryWhenIdle } from "../idle-memory.ts";
import type { ThreadCommand } from "./messages.ts";
import { createThreadLog } from "./thread-log.ts";

const data = workerData as DnsThreadData;
const { dns, replica } = data.effective.config;
assert(dns !== undefined, "the DNS thread runs only with [dns]");
const loop = attachLoop(data.beat);
returnMemoryWhenIdle({ flush: "now" });
const metrics = MetricSlots.attach(data.metrics).writer(data.bank);
const server = new DnsServer({
  config: dns,
  directory: new DirectoryReader(data.table, { ...standpointOf(replica), node: replica.node }),
  metrics,
  nowMs: sharedNowMs,
  log: createThreadLog(new LogLevelCell(data.logLevel), "dns"),
  isUpgrade: data.isUpgrade,
});
if (data.isReady) server.setReady();
await server.listen();
loop.beat.enter("steady");
parentPort?.on("message", (command: ThreadCommand) => {
  if (command.kind === "ready") server.setReady();
  if (command.kind !== "stop") return;
  server.close();
  loop.leave();
  parentPort?.close();
});
parentPort?.postMessage(server.problems);
