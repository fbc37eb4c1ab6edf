/** Finds out whether Patina itself runs in a container, and whether its host or container has restarted. */
import { readFileSync } from "node:fs";
import { addressesOf, networkChainOf } from "./container-address.ts";
import type { DockerEngine } from "./docker-engine.ts";

/**
 * Returns the ID of the container that this process runs in, or null. Docker and Podman mount the
 * container's `/etc/hostname` from a directory that is named after that ID.
 */
export function findOwnContainerId(mounts = readProc("self/mountinfo")): string | null {
  return /\/([0-9a-f]{64})\/(?:userdata\/)?hostname \/etc\/hostname /.exec(mounts)?.[1] ?? null;
}

/**
 * Returns the IP addresses of Patina's container by network. Returns undefined if the container uses
 * the host's network, or belongs to another engine.
 */
export async function readOwnNetworks(
  id: string | null,
  engine: Pick<DockerEngine, "inspect">,
): Promise<ReadonlyMap<string, string> | undefined> {
  const own = id === null ? null : await engine.inspect(id);
  const owner = own === null ? undefined : (await networkChainOf(own, engine)).at(-1);
  if (owner === undefined || owner.HostConfig?.NetworkMode === "host") return undefined;
  return addressesOf(owner);
}

/** Returns a string that changes when the host reboots or Patina's container restarts. */
export function readBootId(): string {
  // The start time of process 1 is the 20th field after its name, which can contain spaces.
  const startTime = readProc("1/stat").split(") ").at(-1)?.split(" ")[19] ?? "";
  return `${readProc("sys/kernel/random/boot_id").trim()} ${startTime}`;
}

/** Returns an empty string for a file that a sandbox hides, as systemd's `ProtectProc` does. */
function readProc(path: string): string {
  try {
    return readFileSync(`/proc/${path}`, "utf8");
  } catch (error) {
    const { code = "" } = error as NodeJS.ErrnoException;
    if (["ENOENT", "EACCES", "EPERM"].includes(code)) return "";
    throw error;
  }
}
