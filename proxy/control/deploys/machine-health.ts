/** Finds out whether a machine can serve, from probes and from its stored state. */
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import { PORT_CHECK } from "#replica/store/write/check-definition.ts";
import type { MachineDocument, StoredObject } from "#replica/store/write/objects.ts";
import type { CheckRunner } from "../apps/checks/check-runner.ts";
import { usesDashboard } from "../apps/objects/publisher.ts";

export type Machine = StoredObject<"machines">;
export type MachineProbes = Pick<CheckRunner, "tryCheck" | "checkPort">;

/**
 * Returns why a machine fails one of its checks, or null. It probes the machine, because a stored status can be
 * half a minute old. An HTTP service without a check must respond, and a TCP service must accept a connection.
 */
export async function findFailingCheck(
  probes: MachineProbes,
  machine: MachineDocument,
  signal: AbortSignal,
): Promise<string | null> {
  for (const { written, service } of probedServices(machine)) {
    const own = machine.checks.filter((one) => one.service === service.name || one.service === "");
    const defined = own.flatMap(({ definition }) => definition ?? []);
    // One probe runs at a time, because a customer's machine can have 1,000 checks.
    for (const definition of defined.length > 0 ? defined : [RESPONSE_CHECK]) {
      signal.throwIfAborted();
      const failure = await probes.tryCheck(machine.appId, service, definition);
      const path = definition.type === "http" ? `${definition.path} on ` : "";
      if (failure !== null) return `the check of ${path}${written} fails: ${failure}`;
    }
  }
  return null;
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
