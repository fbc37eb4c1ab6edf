/**
 * The stored form of the addresses that a host has lost to newer hosts. Its machines there receive no
 * traffic. See docs/internals/decisions/0070-address-owners.md.
 *
 * A host has one hidden row of `apps`, next to the grants. Each key is an IP address, or one with a port.
 *
 *     settings/@grant/displaced/NAME   {"192.0.2.7": {"by": "worker-9", "own": true}}
 *
 * A member that has changed its address also lists its former ones in `settings/@grant/moved/NAME`, in the
 * same form. That row expires and returns with its machines, so it is never older than they are.
 */
import { joinHostPort } from "#base/net/host-port.ts";
import { isObject, parseObject } from "../settings/setting-values.ts";

export interface Displacement {
  /** The address's new owner, or the host itself if it has moved away. */
  readonly by: string;
  /** Whether the host itself was at this IP address, and so must return there to regain it. */
  readonly isOwn: boolean;
}

/** One host's displacements by `IP` or `IP:PORT`, in canonical form. */
export type Displacements = ReadonlyMap<string, Displacement>;

/** Skips malformed entries. An empty column has none. */
export function parseDisplacements(column: string): Map<string, Displacement> {
  const entries = Object.entries((column === "" ? null : parseObject(column)) ?? {});
  return new Map(
    entries.flatMap(([address, value]) =>
      isObject(value) && typeof value["by"] === "string"
        ? [[address, { by: value["by"], isOwn: value["own"] === true }] as const]
        : [],
    ),
  );
}

/** Reverses `parseDisplacements`. Returns null if there are none, so that the row is deleted. */
export function displacementsColumn(all: Displacements): string | null {
  if (all.size === 0) return null;
  const entries = [...all.keys()].toSorted().map((address) => {
    const { by, isOwn } = all.get(address) as Displacement;
    return [address, { by, own: isOwn }] as const;
  });
  return JSON.stringify(Object.fromEntries(entries));
}

/** Returns why a service of `name` may not use its address, or null if it may. */
export function displacementProblem(
  name: string,
  all: Displacements,
  { host, port }: { readonly host: string; readonly port: number },
): string | null {
  const address = all.has(host) ? host : joinHostPort(host, port);
  const displacement = all.get(address);
  return displacement === undefined ? null : displacementText(name, address, displacement);
}

export function displacementText(name: string, address: string, { by }: Displacement): string {
  return by === name
    ? `the host ${name} has moved away from ${address}`
    : `${address} has passed from the host ${name} to the newer host ${by}`;
}
