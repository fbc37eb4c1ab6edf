/**
 * Stores the IP addresses that a host has moved away from. The cluster deletes the displacements of an
 * expired host, but the host's database can still have machines at those addresses when it returns.
 */
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { z } from "zod";
import { errorText, PatinaError } from "#base/errors.ts";
import { isLoopbackHost } from "#base/net/host-port.ts";
import { displacementsColumn } from "#model/rows/displacements.ts";
import { readStateFile } from "#base/state-file.ts";
import { writePrivately } from "../enrollment/record-files.ts";

export async function readFormerIps(stateFolder: string): Promise<string[]> {
  const file = fileOf(stateFolder);
  const ips = z.array(z.union([z.ipv4(), z.ipv6()]));
  return (await readStateFile(file, ips, { onDamage: "ignore" }).catch(failureOf(file))) ?? [];
}

export async function recordMove(stateFolder: string, from: string, to: string): Promise<void> {
  if (from === to) return;
  const all = new Set([...(await readFormerIps(stateFolder)), from]);
  const former = [...all].filter((ip) => ip !== to && !isLoopbackHost(ip));
  await saveFormerIps(stateFolder, former.slice(-FORMER_IPS_MAX));
}

export async function saveFormerIps(stateFolder: string, ips: readonly string[]): Promise<void> {
  const file = fileOf(stateFolder);
  const saving =
    ips.length === 0 ? rm(file, { force: true }) : writePrivately(file, JSON.stringify(ips));
  await saving.catch(failureOf(file));
}

/** Returns the content of a member's `moved` row, or null if it needs no such row. */
export function movedColumn(name: string, formerIps: readonly string[]): string | null {
  return displacementsColumn(new Map(formerIps.map((ip) => [ip, { by: name, isOwn: true }])));
}

/** Returns a handler that rethrows the error of a file operation as a `PatinaError`. */
export function failureOf(path: string): (cause: unknown) => never {
  return (cause) => {
    throw new PatinaError("SIGNER_STATE", `cannot use ${path}: ${errorText(cause)}`, { cause });
  };
}

function fileOf(stateFolder: string): string {
  return join(stateFolder, "former-addresses.json");
}

/** Time after startup in which a source or a repair may publish a machine at a former address again. */
export const REPUBLISH_MS = 15 * 60_000;
const FORMER_IPS_MAX = 64;
