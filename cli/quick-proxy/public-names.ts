/** Decides which hostnames of `patina proxy --https` get a certificate by ACME, and where it is kept. */
import { hash } from "node:crypto";
import { dirname, join } from "node:path";
import { isPublicName } from "#base/net/public-names.ts";
import { obstacleOf } from "#proxy/certificates/certificate-obstacles.ts";
import { localCaDirectory } from "./local-ca.ts";

/** Returns whether a CA can validate a name. A public CA cannot validate the reserved domains. */
export function isAcmeName(
  host: string,
  { isPublicCa }: { readonly isPublicCa: boolean },
): boolean {
  return obstacleOf(host, {}) === null && (!isPublicCa || isPublicName(host));
}

/** Returns the directory that keeps the account and certificates, so that a restart needs no order. */
export function acmeDirectory(hosts: readonly string[], ca = ""): string {
  const sorted = hosts.toSorted();
  const id = hash("sha256", [ca, ...sorted].join()).slice(0, 12);
  return join(dirname(localCaDirectory()), "acme", id);
}
