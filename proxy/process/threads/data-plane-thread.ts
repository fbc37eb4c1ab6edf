/**
 * Entry point of each additional data-plane (HTTP proxy) thread, which has its own HTTP engine and
 * listening sockets.
 */
import { parentPort, workerData } from "node:worker_threads";
import { errorText, PatinaError } from "#base/errors.ts";
import { LogLevelCell } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { attachLoop } from "#watchdog/attach-loop.ts";
import { DataPlane } from "../../data-plane/data-plane.ts";
import { returnMemoryWhenIdle } from "../idle-memory.ts";
import { runWarmUp } from "../warm-up/run-warm-up.ts";
import type {
  DataPlaneThreadData,
  DataPlaneThreadEvent,
  EarlyThreadCommand,
  EarlyThreadData,
  ThreadCommand,
} from "./messages.ts";
import { createThreadLog } from "./thread-log.ts";

const initial = workerData as DataPlaneThreadData | EarlyThreadData;
returnMemoryWhenIdle({ flush: "now" });
if ("isEarly" in initial) warmUpUntilAdopted(initial);
else await main(initial);

function warmUpUntilAdopted({ effective, logLevel, pauseFactor }: EarlyThreadData): void {
  const cancellation = new AbortController();
  const onCommand = (command: EarlyThreadCommand): void => {
    cancellation.abort();
    if (command.kind !== "serve") return;
    // `main` adds its listener synchronously, so it receives all later commands.
    void main(command.data);
    parentPort?.off("message", onCommand);
  };
  parentPort?.on("message", onCommand);
  if (pauseFactor === null) return;
  const log = createThreadLog(new LogLevelCell(logLevel), "data-plane");
  const pace = { signal: cancellation.signal, pauseFactor };
  void runWarmUp(effective, log, pace).then(() => sendToMain({ kind: "warmedUp" }));
}

async function main(data: DataPlaneThreadData): Promise<void> {
  const loop = attachLoop(data.beat);
  const metrics = MetricSlots.attach(data.metrics).writer(data.bank);
  // Clear any values left by a thread that this one replaces.
  metrics.resetGauges();
  const plane = new DataPlane({
    loop: data.loop,
    config: data.effective.config,
    stateFolder: data.effective.stateFolder,
    addonPath: data.effective.addonPath,
    metrics,
    beat: loop.beat,
    log: createThreadLog(new LogLevelCell(data.logLevel), "data-plane"),
    table: data.table,
    load: data.load,
    limits: data.limits,
    rates: data.rates,
    usage: data.usage?.banks[data.loop],
    ticketKeys: data.ticketKeys,
    outputs: data.outputs,
    onWake: sendToMain,
    onAppUsed: (use) => sendToMain({ kind: "appUsed", ...use }),
    onHostMoved: (nodeId) => sendToMain({ kind: "hostMoved", nodeId }),
    // The main thread listens on the same addresses and reports them.
    onBound: () => undefined,
  });
  const ready = Promise.withResolvers<void>();
  const listening = Promise.withResolvers<void>();
  parentPort?.on("message", (command: ThreadCommand) => {
    switch (command.kind) {
      case "bound":
      case "reload":
      case "keepIdle":
      case "tookOver":
      case "caughtUp":
      case "firstSync":
      case "lastDrain":
        return plane.handleUpdate(command);
      case "http3":
        return void listening.promise.then(() => plane.listenForHttp3(command.socket)).catch(fail);
      case "ready":
        ready.resolve();
        return plane.setReady();
      case "answer":
      case "holdVersions":
      case "available":
      case "publish":
      case "wake":
      case "unattended":
        // These commands are only sent to the replica thread.
        return;
      case "stop":
        void plane.drain(command.deadlineMs).then((abortedCount) => {
          loop.leave();
          sendToMain({ kind: "drained", abortedCount });
          parentPort?.close();
        });
        return;
    }
  });
  if (data.isReady) plane.setReady();
  try {
    plane.prepare(data.fds);
    if (data.listensWhenReady === true && !data.isReady) {
      loop.beat.enter("steady");
      await ready.promise;
    }
    await plane.listen();
    listening.resolve();
    loop.beat.enter("steady");
    sendToMain({ kind: "listening", port: plane.address?.port ?? 0 });
  } catch (error) {
    fail(error);
  }
}

/**
 * Reports a known error to the main thread. Other errors are rethrown, which crashes this thread
 * and produces a crash report.
 */
function fail(error: unknown): void {
  if (!(error instanceof PatinaError)) throw error;
  sendToMain({ kind: "failed", code: error.code, message: errorText(error) });
}

function sendToMain(event: DataPlaneThreadEvent): void {
  parentPort?.postMessage(event);
}
