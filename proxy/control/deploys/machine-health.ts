/** Finds out whether a machine can serve, from probes and from its stored state. */
import { addAbortListener } from "node:events";
import { evictOldest } from "#base/bounded-map.ts";
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import { PORT_CHECK } from "#replica/store/write/check-definition.ts";
import type { MachineDocument, StoredObject } from "#replica/store/write/objects.ts";
import type { AppUpstream } from "../apps/checks/app-upstreams.ts";
import { statusIn } from "../apps/checks/check-probe.ts";
import type { CheckRunner } from "../apps/checks/check-runner.ts";
import { type Publisher, usesDashboard } from "../apps/objects/publisher.ts";

export type Machine = StoredObject<"machines">;
export type MachineProbes = Pick<CheckRunner, "tryCheck" | "checkPort">;

export interface ProbeContext {
  readonly probes: MachineProbes;
  readonly publisher: Pick<Publisher, "excusedServices">;
  /** The machines of the version that is being replaced. */
  readonly previous: readonly MachineDocument[];
  /** The settings to probe with, if the stored app does not have them yet. */
  readonly upstream?: AppUpstream | undefined;
  readonly signal: AbortSignal;
}

/**
 * Returns why a machine fails one of its checks, or null. It probes the machine, because a stored status can be
 * half a minute old. Without a check, a TCP service must accept a connection, and an HTTP service must respond
 * without a server error, unless the previous version also responds with one.
 */
export async function findFailingCheck(
  machine: MachineDocument,
  context: ProbeContext,
): Promise<string | null> {
  const { probes, upstream, signal } = context;
  for (const { written, service } of probedServices(machine)) {
    const own = machine.checks.filter((one) => one.service === service.name || one.service === "");
    const defined = own.flatMap(({ definition }) => definition ?? []);
    // One probe runs at a time, because a customer's machine can have 1,000 checks.
    for (const definition of defined.length > 0 ? defined : [RESPONSE_CHECK]) {
      signal.throwIfAborted();
      const failure = await probes.tryCheck(machine.appId, service, definition, upstream);
      if (failure === null) continue;
      const path = definition.type === "http" ? `${definition.path} on ` : "";
      const text = `the check of ${path}${written} fails: ${failure}`;
      if (definition.type !== "tcp" || statusIn(failure) === null) return text;
      if (!(await isErrorExcused(machine.id, service.name, context)))
        return `${text} (if the app responds like that to OPTIONS / when it is healthy, give it an HTTP check)`;
    }
  }
  return null;
}

/**
 * Returns whether all previous machines of a service that respond do so with a server error. If none responds,
 * as after their removal, the last result for this machine stands.
 */
async function isErrorExcused(
  id: string,
  name: string,
  { probes, publisher: { excusedServices }, previous, signal }: ProbeContext,
): Promise<boolean> {
  // An old container is declared together with its successor.
  if (previous.some((one) => one.id === id)) return true;
  const services = previous
    .filter((one) => !isStarting(one))
    .flatMap((one) => probedServices(one).map(({ service }) => ({ appId: one.appId, service })))
    .filter(({ service }) => service.name === name);
  signal.throwIfAborted();
  const failures = await Promise.all(
    services
      .slice(0, COMPARED_MAX)
      .map(({ appId, service }) => probes.tryCheck(appId, service, RESPONSE_CHECK)),
  );
  if (failures.includes(null)) excusedServices.get(id)?.delete(name);
  else if (failures.some((failure) => statusIn(failure) !== null)) {
    excusedServices.getOrInsert(id, new Set()).add(name);
    evictOldest(excusedServices, EXCUSED_MAX);
  }
  return excusedServices.get(id)?.has(name) === true;
}

/** Abandons a probe after an interruption or soon after the limit, because a check's own timeout can be a day. */
export async function findInTime<Result>(
  find: (signal: AbortSignal) => Promise<Result>,
  limits: { deadlineMs: number; signals: AbortSignal[]; abandoned: Result },
): Promise<Result> {
  const ending = new AbortController();
  const { promise: abandoned, resolve } = Promise.withResolvers<Result>();
  const abandon = (): void => {
    resolve(limits.abandoned);
    ending.abort();
  };
  const leftMs = Math.max(limits.deadlineMs - performance.now(), 0);
  using listeners = new DisposableStack();
  listeners.use(setTimeout(abandon, Math.min(leftMs, PROBE_MS_MAX) + GRACE_MS));
  for (const signal of limits.signals) listeners.use(addAbortListener(signal, abandon));
  return await Promise.race([abandoned, find(ending.signal)]);
}

/** Returns why a machine's server is not running, or null. Its workers may be too busy to pass a check in time. */
export async function findExit(probes: MachineProbes, machine: Machine): Promise<string | null> {
  for (const { written, service } of probedServices(machine)) {
    const failure = await (HTTP_PROTOCOLS.has(service.protocol)
      ? probes.checkPort(service, RESPONSE_CHECK.timeoutMs)
      : probes.tryCheck(machine.appId, service, RESPONSE_CHECK));
    if (failure !== null) return `${written} is not running: ${failure}`;
  }
  return null;
}

/** Returns why a machine's rows keep traffic away from it, apart from a cordon. */
export function findStoredProblem(machine: Machine): string | null {
  const critical = machine.checks.find(({ status }) => status === "critical");
  if (critical) return `the check ${critical.name} of ${addressOf(machine)} is critical`;
  return machine.state === "started" ? null : `${addressOf(machine)} is ${machine.state}`;
}

export function isServing(machine: Machine, name: string): boolean {
  const { state, cordonedAtMs, services, checks } = machine;
  const isUp = state === "started" && cordonedAtMs === undefined;
  const isFailing = checks.some(
    ({ service, status }) => status === "critical" && (service === name || service === ""),
  );
  return isUp && !isFailing && services.some((service) => service.name === name);
}

/** Returns whether a machine has never been admitted by its handover. */
export function isStarting({ checks }: { readonly checks: readonly { name: string }[] }): boolean {
  return checks.some(({ name }) => name === STARTING_CHECK.name);
}

/** Returns the name of a machine in messages. */
export function addressOf({ id, services }: Pick<MachineDocument, "id" | "services">): string {
  return services[0]?.address ?? id;
}

function probedServices(machine: MachineDocument) {
  return (usesDashboard(machine) ? [] : machine.services).map((one) => ({
    written: one.address,
    service: { ...one, address: one.resolvedAddress ?? one.address },
  }));
}

/** Keeps requests away from a new machine until a handover has admitted it. */
export const STARTING_CHECK = { service: "", name: "patina-deploy", status: "critical" };
const RESPONSE_CHECK = { ...PORT_CHECK, timeoutMs: 2_000 };
/** Number of previous machines that are probed for a comparison. */
const COMPARED_MAX = 8;
const EXCUSED_MAX = 1_000;
/** Time after a limit in which the last probe can still finish, so that the error has its reason. */
const GRACE_MS = 10_000;
/** Equals the longest timeout of a deploy. */
const PROBE_MS_MAX = 600_000;
