/** Decides which routes a cluster may have once its hosts have converged. */
import type { Routes } from "./virtual-host.ts";

/** An acknowledged write. A null app is a delete. */
export interface Write {
  readonly hostname: string;
  readonly appId: string | null;
}

export interface Violation {
  readonly kind:
    | "diverged"
    | "lost write"
    | "deleted route stays"
    | "ready without routes"
    | "never ready";
  readonly text: string;
}

/**
 * Checks the routes of all hosts. Each hostname must have the value of its last write that some disk still
 * has, or of a later one. `writes` is in the order of their acknowledgement.
 */
export function findViolation(
  hosts: readonly Routes[],
  writes: readonly Write[],
  surviving: ReadonlySet<Write>,
): Violation | null {
  const [routes = {}] = hosts;
  const differences = [...new Set(hosts.flatMap((one) => Object.keys(one)))]
    .filter((hostname) => hosts.some((one) => one[hostname] !== routes[hostname]))
    .map((hostname) => `${hostname} is ${hosts.map((one) => one[hostname] ?? "absent").join("/")}`);
  if (differences.length > 0) return { kind: "diverged", text: differences.join(", ") };
  for (const [hostname, own] of Map.groupBy(writes, (write) => write.hostname)) {
    const last = own.findLastIndex((write) => surviving.has(write));
    const found = routes[hostname] ?? null;
    if (last < 0 || own.slice(last).some(({ appId }) => appId === found)) continue;
    const { appId } = own[last]!;
    const text = `${hostname} is ${found ?? "absent"} instead of ${appId ?? "absent"}`;
    return { kind: appId === null ? "deleted route stays" : "lost write", text };
  }
  return null;
}
