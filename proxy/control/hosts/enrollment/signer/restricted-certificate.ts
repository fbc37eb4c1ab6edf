/**
 * Issues the client certificates of restricted hosts.
 *
 * Gossip and gateways accept every certificate that chains to the cluster's CA, in all releases. A
 * restricted host's certificate is therefore issued by a key that is discarded, and chains to nothing.
 * The cluster's CA vouches for it with a separate signature in its only name:
 *
 *     urn:patina:restricted:REGION:NAME:POOL:IP:SIGNATURE      (IP and SIGNATURE in base64url)
 *
 * That signature covers the identity, the key and the expiry. Members thus need no second CA,
 * and a rotation of the cluster's CA covers restricted hosts too.
 */
import { sign, type KeyObject } from "node:crypto";
import type { RestrictedIdentity } from "#model/rows/grants.ts";
import { DAY_MS } from "#base/text/duration.ts";
import {
  certifyKey,
  createCertificateAuthority,
  type CertificatePems,
} from "#replica/driver/certificates/certificates.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import { P1363, signedBytes } from "#proxy/tls/restricted-claim.ts";

/** Returns a certificate in PEM format. `authority` is the cluster's CA. */
export async function issueRestrictedCertificate(
  authority: CertificatePems,
  publicKey: KeyObject,
  identity: RestrictedIdentity,
  options: { readonly nowMs: number; readonly validityDays: number; readonly comment?: string },
): Promise<string> {
  // A certificate stores whole seconds.
  const nowMs = Math.floor(options.nowMs / 1_000) * 1_000;
  const { validityDays, comment } = options;
  const host = { ...identity, pin: pinOf(publicKey), expiresAtMs: nowMs + validityDays * DAY_MS };
  const signature = sign("sha256", signedBytes(host), { key: authority.keyPem, ...P1363 });
  const { region, name, pool, ip } = identity;
  const encoded = [Buffer.from(ip), signature].map((bytes) => bytes.toString("base64url"));
  const value = ["urn:patina:restricted", region, name, pool ?? "", ...encoded].join(":");
  const issuer = await createCertificateAuthority({ nowMs, commonName: "Patina restricted host" });
  const names = [{ type: "url", value }] as const;
  const request = { nowMs, validityDays, usage: "client", names, comment } as const;
  return await certifyKey(issuer, publicKey, request);
}
