/** Copies, restores and wipes the disks of the operator test's hosts, and keeps the oracle up to date. */
import { mkdirSync, renameSync, rmSync } from "node:fs";
import type { Fleet } from "./fleet.ts";
import type { Host } from "./host.ts";

/** Copies the disk of a running or a stopped host. Returns the oracle's position before the copy. */
export async function copyDisk(
  fleet: Fleet,
  host: Host,
  target = `${host.dataFolder}.copy`,
): Promise<number> {
  const isStopped = fleet.prng.below(3) === 0;
  if (isStopped) await host.stop("SIGTERM");
  const { position } = fleet.oracle;
  await host.copyDisk(target);
  fleet.trace(
    `# the disk of ${host.id} was copied while it was ${isStopped ? "stopped" : "running"}`,
  );
  if (isStopped) await host.start();
  return position;
}

/** Replaces the disk of a stopped host with its copy from `position`. See `Fleet.destroyDisk`. */
export async function restoreDisk(
  fleet: Fleet,
  host: Host,
  position: number,
  survivors?: readonly Host[],
): Promise<void> {
  await fleet.destroyDisk(host, position, survivors);
  rmSync(host.dataFolder, { recursive: true });
  renameSync(`${host.dataFolder}.copy`, host.dataFolder);
  // A VM that is resumed from a snapshot keeps its boot ID.
  host.boots += fleet.prng.below(2);
  fleet.trace(`# ${host.id} is rolled back, in boot ${host.boots}`);
}

/** Kills a host, and reinstalls it under its first name without starting it. */
export async function wipeDisk(fleet: Fleet, host: Host): Promise<void> {
  await host.stop("SIGKILL");
  await fleet.destroyDisk(host, 0);
  rmSync(host.dataFolder, { recursive: true });
  mkdirSync(host.dataFolder);
  host.hostname = host.node;
  host.boots += 1;
  fleet.trace(`# ${host.id} is wiped`);
}
