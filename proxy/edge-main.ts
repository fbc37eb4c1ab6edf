/**
 * Entry point of an edge or agent process. It reads the effective config from the path in its
 * argument, adopts the supervisor's sockets, and runs until it receives a stop signal.
 *
 * Do not move this file. A running supervisor refers to it by path, and would not find it after an
 * in-place upgrade.
 */
import { flushCompileCache } from "node:module";
import { setFlagsFromString } from "node:v8";
import { type PatinaError, withCode } from "#base/errors.ts";
import { type Logger, LogLevelCell, type LogLevel } from "#base/logger.ts";
import { shareCacheMemory } from "./filters/cache/purge-channel.ts";
import { App, type AppOptions } from "./process/app.ts";
import { preventSweeperPolling, setSteadyFlagsSoon } from "./process/v8-flags.ts";
import { loadEffectiveConfig } from "./process/effective-config.ts";
import { exitCodeOf } from "./process/exit-code-of.ts";
import { returnMemoryWhenIdle } from "./process/idle-memory.ts";
import { inheritedFds } from "./process/inherited-fds.ts";
import { hostShortage } from "./listeners/host-limits.ts";
import { listenersOf } from "./process/listener-access.ts";
import { shareAddonPath } from "./process/shared-addon.ts";
import { prioritizeRequests } from "./process/thread-priority.ts";
import { createThreadLog } from "./process/threads/thread-log.ts";
import { followCommands, type CommandHandlers } from "./process/supervisor-commands.ts";
import { shareQuicheLoads } from "#replica/driver/quic/backends/quiche-binding.ts";
import { BoundListeners } from "#watchdog/bound-listeners.ts";
import { startProcessLog } from "#watchdog/log/process-log.ts";
import { writeText } from "#watchdog/write-line.ts";
import { shareConditions } from "#watchdog/process-conditions.ts";

/** Interval of a timer that only keeps the process alive. Any large value works. */
const KEEP_ALIVE_MS = 3_600_000;

await main(process.argv[2] ?? "");

async function main(configPath: string): Promise<void> {
  // The process is started with this flag for its main thread. Reset it, or it would override the
  // `resourceLimits` of other threads.
  setFlagsFromString("--max-semi-space-size=0");
  preventSweeperPolling();
  startProcessLog();
  const effective = await loadEffectiveConfig(configPath);
  shareAddonPath(effective.addonPath);
  BoundListeners.share();
  shareConditions();
  shareQuicheLoads();
  const startsMachines = effective.config.autostart.start_command !== undefined;
  const { promise: caughtUp, resolve: onCaughtUp } = Promise.withResolvers<void>();
  if (effective.mode === "edge") prioritizeRequests({ startsMachines, caughtUp });
  // The last step of startup flushes the compile cache.
  returnMemoryWhenIdle({ flush: "never" });
  const logLevel = new LogLevelCell(effective.config.log.level as LogLevel);
  const log = createThreadLog(logLevel, "main");
  if (effective.mode === "edge") shareCache(effective.config.cache, log);
  const fail = (error: PatinaError): void => {
    log.error("edge-failed", error.message, { code: error.code });
    process.exit(exitCodeOf(error.code));
  };
  const fds = inheritedFds(process.env["PATINA_FDS"]);
  const app = createApp({ effective, fds, log, logLevel, onCaughtUp, onFailure: fail });
  // An agent has no socket on this thread, and threads that are still starting do not keep the
  // process alive.
  setInterval(() => undefined, KEEP_ALIVE_MS);
  let isStopping = false;
  for (const signal of ["SIGTERM", "SIGINT"] as const) {
    process.on(signal, () => {
      // The supervisor handles a second signal by killing the process.
      if (isStopping) return;
      isStopping = true;
      app.stop().then(
        () => process.exit(0),
        (error: unknown) => fail(withCode(error)),
      );
    });
  }
  // Reloads certificates and schema files. The config is only read at startup.
  process.on("SIGHUP", () => app.reload());
  const failed = (error: unknown): void => {
    // Errors caused by stopping during startup are not failures.
    if (isStopping) return;
    fail(withCode(error));
  };
  const awaits = process.env["PATINA_AWAITS"];
  // A standby has the same config and limits as the active process, which has already logged them.
  if (awaits !== "begin") {
    log.info?.(
      "listeners",
      "this process listens on the addresses in the listeners field, which also shows who" +
        " may use each one",
      {
        listeners: listenersOf(effective),
      },
    );
    const shortage = hostShortage(effective.config, effective.mode);
    if (shortage !== null) log.warn?.("connections-limited", shortage);
  }
  const { promise: begins, resolve: begin } = Promise.withResolvers<void>();
  const { beat: beatFd } = fds;
  try {
    // Commands that arrive in the meantime wait in the pipe.
    if (awaits === "begin") {
      await app.load();
      void app.warmStart.whenWanted();
    }
    const begun = startOf(app, awaits, begins);
    if (beatFd !== null) {
      followCommands(process.stdin, commandsOf(app, { begin, begun, beatFd }), failed);
      // The supervisor has died. A new one needs the ports that this process still holds.
      process.stdin.once("end", () => app.supervisorStopping());
    }
    await begun;
    if (awaits === "takeOver") await app.warmStart.beforeUpgrade();
    if (awaits === "takeOver" && beatFd !== null) writeText(beatFd, "p\n");
    // `start` flushes the cache itself, but it is not called for an upgrade.
    if (awaits === "takeOver") flushCompileCache();
    setSteadyFlagsSoon();
  } catch (error) {
    failed(error);
  }
}

function shareCache(section: Parameters<typeof shareCacheMemory>[0], log: Logger): void {
  const { bytesMax } = shareCacheMemory(section);
  if (bytesMax === section.bytes_max) return;
  const text = `the system cannot reserve cache.bytes_max, so the cache uses ${bytesMax} bytes; lower the value`;
  log.warn?.("cache-limited", text);
}

/** Creates the app, and reports an error in its constructor like any other startup failure. */
function createApp(options: AppOptions): App {
  try {
    return new App(options);
  } catch (error) {
    options.onFailure(withCode(error));
    throw error;
  }
}

/**
 * Starts the app. A process that will take over in an upgrade only does the steps that are possible
 * while the old one is serving.
 */
function startOf(app: App, awaits: string | undefined, begins: Promise<void>): Promise<void> {
  if (awaits === "takeOver") return app.prepare();
  return awaits === "begin" ? startAfter(begins, app) : app.start();
}

/**
 * Starts a standby process when the supervisor sends `begin`. Exits if the supervisor dies first.
 */
async function startAfter(begins: Promise<void>, app: App): Promise<void> {
  const leave = (): never => process.exit(0);
  process.stdin.once("end", leave);
  await begins;
  process.stdin.off("end", leave);
  await app.start(performance.now());
}

/** Returns the command handlers. Those for upgrades wait until the process has `begun`. */
function commandsOf(
  app: App,
  parts: { readonly begin: () => void; readonly begun: Promise<void>; readonly beatFd: number },
): CommandHandlers {
  const { begin, begun, beatFd } = parts;
  return {
    cover: () => app.cover(),
    coverAll: () => app.coverAll(),
    substitute: () => app.substitute(),
    begin: async () => begin(),
    closeIdle: async () => app.supervisorStopping(),
    takeOver: async () => {
      await begun;
      await app.takeOver();
    },
    handOver: async () => {
      await begun;
      await app.handOver();
      writeText(beatFd, "h\n");
    },
    resume: async () => {
      await begun;
      await app.resume();
    },
  };
}
