/**
 * Finds the services that are an edge's dashboard. Each edge has its own token, so an edge that publishes its
 * dashboard in an app must not send that app's requests to the dashboards of other edges. The API's site is
 * treated in the same way, which saves a hop.
 */
import { isBuiltInPath } from "#model/rows/dashboard-address.ts";
import { portAt, readPlace } from "../memory/addresses.ts";
import { MACHINE, SERVICE } from "../memory/layout.ts";
import type { TableMemory } from "../memory/table-memory.ts";
import type { Rows } from "../records/rows.ts";

interface Parts {
  readonly memory: TableMemory;
  readonly rows: Rows;
  readonly ownNodeId: string;
}

/**
 * Returns "own" if an app has this edge's dashboard and it is in service, "others" if it has any other
 * dashboard, or null. An edge whose own is cordoned or stopped therefore uses another edge's.
 */
export function dashboardsOf(parts: Parts, app: number): "own" | "others" | null {
  const { machines, services } = parts.rows;
  let found: "others" | null = null;
  let count = 0;
  for (let machine = machines.first(app); machine !== 0; machine = machines.next(machine)) {
    for (let one = services.first(machine); one !== 0; one = services.next(one)) {
      const host = dashboardHostOf(parts, one);
      if (host === parts.ownNodeId && isInService(parts, machine)) return "own";
      if (host !== undefined) found = "others";
    }
    count += 1;
    if (found === null && count === SEARCHED_MAX) break;
  }
  return found;
}

/** Returns the name of the edge whose dashboard a service is, or undefined for any other service. */
export function dashboardHostOf(
  { memory }: Pick<Parts, "memory">,
  service: number,
): string | undefined {
  if (portAt(memory, service + SERVICE.address) !== 0) return undefined;
  const place = readPlace(memory, service + SERVICE.address);
  return place && isBuiltInPath(place.host) ? place.via?.name : undefined;
}

function isInService({ memory, rows }: Parts, machine: number): boolean {
  const isStarted = memory.words[machine + MACHINE.state] === rows.started;
  return isStarted && rows.failingServices(machine).size === 0;
}

/** Keeps changes to large apps cheap. A dashboard's app has other machines only for its site's `paths`. */
const SEARCHED_MAX = 32;
