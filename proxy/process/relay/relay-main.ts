/**
 * Entry point of the relay process: `relay-main.ts EFFECTIVE_CONFIG [upgrade]`. It connects edges to this
 * host's services, and keeps doing so with its last list of services while the agent is down.
 *
 * Every host with a relay pays for the memory of this process, so it has a single thread. The supervisor
 * writes its log and detects its stalls.
 *
 * Do not move this file. A running supervisor refers to it by path.
 */
import { errorText } from "#base/errors.ts";
import { OWNER_ONLY_UMASK } from "#base/file-permissions.ts";
import { LogLevelCell, type LogLevel } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { repeat } from "#base/periodic-task.ts";
import { BoundListeners } from "#watchdog/bound-listeners.ts";
import { RELAY_BEAT_MS, type RelayCommand } from "#watchdog/relay-messages.ts";
import { shareConditions } from "#watchdog/process-conditions.ts";
import { RELAY_METRICS } from "../../relay/host/metrics.ts";
import { RelayListener } from "../../relay/host/relay-listener.ts";
import { openSockets } from "../../sockets/open-sockets.ts";
import { machineHostTest } from "../../table-builder/routing-guards.ts";
import { loadEffectiveConfig } from "../effective-config.ts";
import { returnMemoryWhenIdle } from "../idle-memory.ts";
import { shareAddonPath } from "../shared-addon.ts";
import { AgentLink } from "./agent-link.ts";
import type { ToRelay } from "./messages.ts";
import { SupervisorLink } from "./supervisor-link.ts";

const REPORT_MS = 1_000;

const supervisor = new SupervisorLink();
process.on("uncaughtException", (error) => {
  supervisor.send({ kind: "crashed", error: error.stack ?? errorText(error) });
  process.exit(1);
});
process.umask(OWNER_ONLY_UMASK);
const { config, mode, stateFolder, addonPath } = await loadEffectiveConfig(process.argv[2] ?? "");
shareAddonPath(addonPath);
shareConditions();
BoundListeners.share();
BoundListeners.ofProcess()?.watchThread();
returnMemoryWhenIdle({ flush: "now" });

const logLevel = new LogLevelCell(config.log.level as LogLevel);
const log = supervisor.createLog(logLevel);
const metrics = MetricSlots.allocate(RELAY_METRICS, 1);
const listener = new RelayListener({
  config,
  mode,
  stateFolder,
  log,
  sockets: openSockets(addonPath, log),
  metrics: metrics.writer(0),
  onCount: (): void => agent.reportSoon(),
  isMachineHost: machineHostTest(config.routing),
  isUpgrade: process.argv[3] === "upgrade",
  onProgress: () => supervisor.beatIfDue(),
});
const agent = new AgentLink({
  config,
  metrics,
  logLevel,
  problems: () => listener.problems,
  send: (body) => supervisor.send({ kind: "forward", body }),
});
const agentExited = Promise.withResolvers<void>();
const drainMs = config.proxy.drain_timeout_ms;

process.on("message", (command: RelayCommand) => {
  if (command.kind === "forward") agent.receive(command.body as ToRelay);
  else if (command.kind === "retire") void listener.retire(command.deadlineMs).then(exit);
  else if (command.kind === "stop") void listener.stop(drainMs, agentExited.promise).then(exit);
  else if (command.kind === "exit") agentExited.resolve();
});
// The supervisor has died, and the relay of the next one needs the port.
const onOrphaned = (): void => void listener.retire(drainMs).then(exit);
if (process.connected) process.on("disconnect", onOrphaned);
else onOrphaned();
// A service manager may signal every process of the service.
for (const signal of ["SIGTERM", "SIGINT"] as const)
  process.on(signal, () => void listener.stop(drainMs).then(exit));
process.on("SIGHUP", () => undefined);

supervisor.beat();
setInterval(() => supervisor.beat(), RELAY_BEAT_MS);
repeat(REPORT_MS, () => agent.report());
void listener.start().then(() => {
  agent.report();
  supervisor.send({ kind: "started" });
});

function exit(): void {
  agent.report();
  process.exit(0);
}
