/** Reads and replaces the certificate files that a renewal maintains. */
import { randomUUID, X509Certificate } from "node:crypto";
import { readFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import {
  isDueForRenewal,
  isWellAhead,
  periodOf,
  type RenewalClock,
} from "#base/net/renewal-rule.ts";
import { readStateFile } from "#base/state-file.ts";
import { ownRecordOf } from "../host-identity.ts";
import { readIfPresent } from "../record-files.ts";
import { memberList } from "../protocol.ts";

export async function readCertificate(file: string): Promise<X509Certificate> {
  return new X509Certificate(await readFile(file));
}

/**
 * Returns whether a host's certificate is due, which is after a third of its lifetime. `next` is a successor
 * that a signer has just issued. Its start shows the signer's time, even if no member is reachable.
 */
export function isDue(
  current: X509Certificate,
  clock: RenewalClock,
  next?: X509Certificate,
): Promise<boolean> {
  const { nowMs } = clock;
  const signerMs = next?.validFromDate.getTime() ?? nowMs;
  const isClockDisputed = async (): Promise<boolean> =>
    isWellAhead(signerMs, nowMs) ||
    isWellAhead(nowMs, signerMs) ||
    (await clock.isClockDisputed?.()) === true;
  return isDueForRenewal(periodOf(current), 1 / 3, { nowMs, isClockDisputed });
}

/** Returns whether a signer has given the host a later address than its current certificate has. */
export function hasNewIdentity(current: X509Certificate, next: X509Certificate): boolean {
  return (ownRecordOf(next)?.addressedAtMs ?? 0) > (ownRecordOf(current)?.addressedAtMs ?? 0);
}

/** Returns the members that a signer listed last. If the file is damaged, the next renewal replaces it. */
export async function readListedMembers(certificateFile: string): Promise<string[]> {
  const file = membersFileOf(certificateFile);
  return (await readStateFile(file, memberList, { onDamage: "ignore" })) ?? [];
}

export function membersFileOf(certificateFile: string): string {
  return join(dirname(certificateFile), "members.json");
}

/** Returns whether it replaced the file. */
export async function replaceIfChanged(file: string, text: string): Promise<boolean> {
  if ((await readIfPresent(file)) === text) return false;
  // `patina tls renew` can run at the same time as the replica's own renewal.
  await writeAtomically(file, text, {
    durable: true,
    temporaryPath: `${file}.${randomUUID()}.tmp`,
  });
  return true;
}
