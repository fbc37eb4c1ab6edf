/** Distinguishes a host that has moved with a join from a clone, while the old disk runs at the former address. */
import { splitHostPort } from "#base/net/host-port.ts";
import type { GossipConfig } from "#replica/config.ts";
import { certificatesIn } from "../../../tls/pem-files.ts";
import { ownRecordOf } from "../enrollment/host-identity.ts";

/** Returns whether a signer has certified this host for another IP address than that of `formerAddress`. */
export function hasJoinedSince({ plaintext, tls }: GossipConfig, formerAddress: string): boolean {
  const [certificate] = plaintext || tls === undefined ? [] : certificatesIn(tls.cert_file);
  if (certificate === undefined || ownRecordOf(certificate) === null) return false;
  return certificate.checkIP(splitHostPort(formerAddress).host) === undefined;
}
