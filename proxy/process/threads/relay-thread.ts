/** Entry point of the relay thread, which replaces the relay process under a supervisor of 0.5. */
import { parentPort, workerData } from "node:worker_threads";
import { LogLevelCell } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { attachLoop } from "../../../watchdog/attach-loop.ts";
import { RelayListener } from "../../relay/host/relay-listener.ts";
import { openSockets } from "../../sockets/open-sockets.ts";
import { machineHostTest } from "../../table-builder/routing-guards.ts";
import { returnMemoryWhenIdle } from "../idle-memory.ts";
import type { ServerThreadData } from "../server-thread-handle.ts";
import type { ThreadCommand } from "./messages.ts";
import { createThreadLog } from "./thread-log.ts";

const data = workerData as ServerThreadData;
const { config, mode, stateFolder, addonPath } = data.effective;
const loop = attachLoop(data.beat);
returnMemoryWhenIdle({ flush: "now" });
const log = createThreadLog(new LogLevelCell(data.logLevel), "relay");
const listener = new RelayListener({
  config,
  mode,
  stateFolder,
  log,
  sockets: openSockets(addonPath, log),
  metrics: MetricSlots.attach(data.metrics).writer(data.bank),
  isMachineHost: machineHostTest(config.routing),
  isUpgrade: data.isUpgrade,
  onProgress: () => loop.beat.finishStep(),
});
loop.beat.enter("steady");
parentPort?.on("message", (command: ThreadCommand) => {
  if (command.kind !== "stop") return;
  const { deadlineMs, leave } = command;
  void (leave ? listener.stop(deadlineMs) : listener.retire(deadlineMs)).then(() => {
    loop.leave();
    parentPort?.close();
  });
});
void listener.start().then((problems) => parentPort?.postMessage(problems));
