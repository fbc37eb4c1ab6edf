/** Stores what a signer sends to a restricted host at each renewal. */
import { X509Certificate } from "node:crypto";
import { PatinaError } from "#base/errors.ts";
import { certificatesAmong, readPemBlocks } from "#base/net/pem.ts";
import type { RenewalClock } from "#base/net/renewal-rule.ts";
import type { UplinkConfig } from "#proxy/config/uplink-section.ts";
import { type RestrictedRenewal } from "../protocol.ts";
import {
  hasNewIdentity,
  isDue,
  readCertificate,
  replaceIfChanged,
  membersFileOf,
  readListedMembers,
} from "./renewed-files.ts";
import { voucherOf } from "#proxy/tls/restricted-claim.ts";

/** Returns the files that it replaced. It changes nothing unless the new certificate is usable. */
export async function installRestricted(
  uplink: UplinkConfig,
  response: RestrictedRenewal,
  { force = false, ...clock }: RenewalClock & { readonly force?: boolean },
): Promise<string[]> {
  const { ca_file, cert_file } = uplink;
  const current = await readCertificate(cert_file);
  const next = new X509Certificate(response.client);
  const voucher = voucherOf(next, certificatesAmong(readPemBlocks(response.authorities)));
  if (voucher === undefined || !next.publicKey.equals(current.publicKey)) {
    const text = `the signer's certificate does not match the key of ${cert_file}`;
    throw new PatinaError("SIGNER_REFUSED", `${text}; join the host again`);
  }
  const replaced: string[] = [];
  // The CAs come first, so that the host always trusts the CA that has vouched for it.
  if (await replaceIfChanged(ca_file, response.authorities)) replaced.push(ca_file);
  const isWanted =
    force ||
    (await isDue(current, clock, next)) ||
    hasNewIdentity(current, next) ||
    voucherOf(current, [voucher]) === undefined;
  if (isWanted && (await replaceIfChanged(cert_file, response.client))) replaced.push(cert_file);
  await replaceIfChanged(membersFileOf(uplink.cert_file), JSON.stringify(response.members));
  return replaced;
}

/** Returns the configured members, followed by those that a signer listed at the last renewal. */
export async function knownMembers(uplink: UplinkConfig): Promise<string[]> {
  return [...new Set([...uplink.members, ...(await readListedMembers(uplink.cert_file))])];
}
