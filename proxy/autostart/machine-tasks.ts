/** Carries out a host's starts, stops and probes, each within the timeout, and reports them. */
import { setTimeout as sleep } from "node:timers/promises";
import { HTTP_PROTOCOLS } from "#base/http-protocols.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/metric-slots.ts";
import type { Replica, StoredMachine } from "../../replica/replica.ts";
import type { Task } from "../../routing/core/autostart/autostart-host.ts";
import type { AutostartConfig } from "../config-autostart.ts";
import { hookOf, runHook } from "./machine-hook.ts";

export interface TaskContext {
  readonly config: AutostartConfig;
  readonly replica: Pick<Replica, "checkPort">;
  readonly log: Logger;
  readonly metrics: MetricWriter;
  /** As it is now, because a hook may publish another address; undefined = it is gone. */
  readonly machine: () => StoredMachine | undefined;
}

/** Whether it succeeded. Never rejects. */
export async function runTask(task: Task, context: TaskContext): Promise<boolean> {
  const { config, log, metrics } = context;
  const sinceMs = performance.now();
  const signal = AbortSignal.timeout(config.timeout_ms);
  if (task === "probe") {
    // One that is published as stopped meanwhile needs a start.
    const machine = () => (context.machine()?.state === "started" ? context.machine() : undefined);
    return (await untilListening({ ...context, machine }, signal)) === null;
  }
  const [machine, hook] = [context.machine(), hookOf(config, task)];
  if (machine === undefined || hook === undefined) return false;
  const ids = { machine: machine.id, app: machine.appId };
  let failure = await runHook(hook, { action: task, ...ids, node: machine.nodeId }, signal);
  if (task === "start" && failure === null) failure = await untilListening(context, signal);
  // Many commands fail for a machine that runs already.
  else if (task === "start" && !signal.aborted && (await probe(machine, context)) === null)
    failure = null;
  const durationMs = Math.round(performance.now() - sinceMs);
  const result = failure === null ? "ok" : "failed";
  metrics.counter("patina_autostart_actions_total", { action: task, result }).add();
  if (failure !== null) {
    log.warn?.(`auto${task}-failed`, `machine ${machine.id} did not ${task}: ${failure}`, ids);
    return false;
  }
  const done = task === "start" ? "started" : "stopped";
  log.info?.(`machine-${done}`, `machine ${machine.id} was ${done}`, { ...ids, durationMs });
  if (task === "start")
    metrics.histogram("patina_autostart_start_seconds").observe(durationMs / 1_000);
  return true;
}

/** Why it does not; null = it does. The pauses add at most a twentieth to a start. */
async function untilListening(context: TaskContext, signal: AbortSignal): Promise<string | null> {
  const sinceMs = performance.now();
  for (let machine = context.machine(); machine !== undefined; machine = context.machine()) {
    const failure = await probe(machine, context);
    if (failure === null) return null;
    if (signal.aborted) return `it did not listen within autostart.timeout_ms: ${failure}`;
    await sleep(Math.max(PROBE_PAUSE_MIN_MS, (performance.now() - sinceMs) / 20));
  }
  return "it was deleted, or the agent is stopping";
}

async function probe(
  { services }: StoredMachine,
  { replica }: TaskContext,
): Promise<string | null> {
  for (const { address, protocol } of services) {
    if (!HTTP_PROTOCOLS.has(protocol)) continue;
    const failure = await replica.checkPort(address);
    if (failure !== null) return failure;
  }
  return null;
}

const PROBE_PAUSE_MIN_MS = 3;
