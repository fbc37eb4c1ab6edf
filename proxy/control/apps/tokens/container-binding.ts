/**
 * Binds a token's services on container networks to its app's containers. Docker gives a free address to any
 * container, so such a machine is in service only while a container of its app has the address.
 *
 * A check marks each bound service. The binding thus survives a restart, and spares the operator's machines.
 */
import type { MachineDocument, ServiceDocument } from "#replica/store/write/objects.ts";

export const CONTAINER_CHECK = "patina-container";
/** Replaces the state `started`. A failing check would not suffice, because edges use failing machines as a last resort. */
export const DETACHED = "detached";

/** Returns the bound services of a machine. */
export function boundServicesOf({ services, checks }: MachineDocument): ServiceDocument[] {
  const bound = checks.filter(({ name }) => name === CONTAINER_CHECK);
  return services.filter(({ name }) => bound.some(({ service }) => service === name));
}

/** Returns a machine in which exactly the named services are bound. */
export function withBindings(
  machine: MachineDocument,
  services: Iterable<string>,
): MachineDocument {
  const marks = [...services].map((service) => ({
    service,
    name: CONTAINER_CHECK,
    status: "passing",
  }));
  return {
    ...machine,
    checks: [...machine.checks.filter(({ name }) => name !== CONTAINER_CHECK), ...marks],
  };
}

/** Returns the state that a machine must have. `isUsable` tests the address of a bound service. */
export function boundStateOf(
  machine: MachineDocument,
  isUsable: (address: string) => boolean,
): string {
  const bound = boundServicesOf(machine);
  if (bound.length === 0 || (machine.state !== "started" && machine.state !== DETACHED))
    return machine.state;
  return bound.every(({ address }) => isUsable(address)) ? "started" : DETACHED;
}

/** Selects the bound services of a node's machines that are or could be in service. */
export const BOUND_SERVICES = `SELECT m.id, m.app_id, m.state, s.address FROM patina_machines m
  CROSS JOIN patina_checks c ON c.machine_id = m.id AND c.name = '${CONTAINER_CHECK}'
  CROSS JOIN patina_services s ON s.machine_id = m.id AND s.name = c.service
  WHERE m.node_id = ? AND m.state IN ('started', '${DETACHED}')`;
