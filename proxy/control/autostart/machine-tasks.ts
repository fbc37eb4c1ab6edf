/**
 * Starts, stops and probes a host's machines within the configured timeout, and logs and counts the
 * results.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import { isTcpProtocol } from "#model/rows/tcp-claims.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import type { StoredMachine } from "#replica/replica.ts";
import type { Task, TaskResult } from "#routing/autostart/autostart-host.ts";
import type { AutostartConfig } from "../../config/autostart-section.ts";
import { hookOf, runHook } from "./machine-hook.ts";
import type { CheckRunner } from "../apps/checks/check-runner.ts";

interface TaskContext {
  readonly config: AutostartConfig;
  readonly checks: Pick<CheckRunner, "checkPort">;
  readonly log: Logger;
  readonly metrics: MetricWriter;
  /**
   * Returns the machine's current row, since a hook may publish a new address. Undefined if it was
   * deleted.
   */
  readonly machine: () => StoredMachine | undefined;
}

/** Runs a start, stop or probe task. Never rejects. */
export async function runTask(task: Task, context: TaskContext): Promise<TaskResult> {
  if (task === "probe") return await probe(context);
  const { config, log, metrics } = context;
  const sinceMs = performance.now();
  const signal = AbortSignal.timeout(config.timeout_ms);
  const action = task === "stop" ? "stop" : "start";
  const machine = context.machine();
  const hook = hookOf(config, action);
  if (machine === undefined || hook === undefined) return "failed";
  const ids = { machine: machine.id, app: machine.appId };
  let failure = await runHook(hook, { action, ...ids, node: machine.nodeId }, signal);
  if (action === "start" && failure === null) failure = await untilServing(context, signal);
  else if (action === "start" && !signal.aborted) {
    // Many start commands fail for a machine that is already running.
    const probing = task === "repeat-start" ? untilServing(context, signal) : firstFailure(context);
    if ((await probing) === null) failure = null;
  }
  const durationMs = Math.round(performance.now() - sinceMs);
  const result = failure === null ? "ok" : "failed";
  metrics.counter("patina_autostart_actions_total", { action, result }).add();
  if (failure !== null) {
    log.warn?.(`auto${action}-failed`, `machine ${machine.id} did not ${action}: ${failure}`, ids);
    return result;
  }
  const done = action === "start" ? "started" : "stopped";
  log.info?.(`machine-${done}`, `machine ${machine.id} was ${done}`, { ...ids, durationMs });
  if (action === "start")
    metrics.histogram("patina_autostart_start_seconds").observe(durationMs / 1_000);
  return result;
}

/**
 * Probes a machine. Fails only if none of its HTTP services is running, because a restart would
 * interrupt the rest.
 */
async function probe({ machine, checks }: TaskContext): Promise<TaskResult> {
  const services = probedServicesOf(machine());
  let failures = 0;
  for (const service of services) {
    if ((await checks.checkPort(service, RUNNING_CONNECT_MS)) !== null) failures += 1;
  }
  if (failures === 0) return "ok";
  return failures < services.length ? "partial" : "failed";
}

/**
 * Polls until all probed services are running, then returns null. The polling adds at most 5% to the
 * start time.
 */
async function untilServing(context: TaskContext, signal: AbortSignal): Promise<string | null> {
  const sinceMs = performance.now();
  while (context.machine() !== undefined) {
    const failure = await firstFailure(context);
    if (failure === null) return null;
    if (signal.aborted) return `it did not listen within autostart.timeout_ms: ${failure}`;
    await sleep(Math.max(PROBE_PAUSE_MIN_MS, (performance.now() - sinceMs) / 20));
  }
  return "it was deleted, or the agent is stopping";
}

async function firstFailure({ machine, checks }: TaskContext): Promise<string | null> {
  for (const service of probedServicesOf(machine())) {
    const failure = await checks.checkPort(service, STARTING_CONNECT_MS);
    if (failure !== null) return failure;
  }
  return null;
}

/** Returns a machine's HTTP services or, if it has none, its TCP services. */
function probedServicesOf(machine: StoredMachine | undefined): StoredMachine["services"] {
  const services = machine?.services ?? [];
  const http = services.filter(({ protocol }) => HTTP_PROTOCOLS.has(protocol));
  return http.length > 0 ? http : services.filter(({ protocol }) => isTcpProtocol(protocol));
}

const PROBE_PAUSE_MIN_MS = 3;
/**
 * Connect timeout for a booting machine. It may drop the SYN, which TCP retransmits only after 1 s.
 */
const STARTING_CONNECT_MS = 250;
/**
 * Connect timeout for a running machine. It allows for a SYN retransmission, so that an overloaded
 * machine is not mistaken for one that has exited.
 */
const RUNNING_CONNECT_MS = 2_500;
