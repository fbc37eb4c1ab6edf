/** Issues the credentials of restricted hosts in tests and benchmarks. */
import { generateKeyPairSync } from "node:crypto";
import type { RestrictedIdentity } from "#model/rows/grants.ts";
import type { CertificatePems } from "#replica/driver/certificates/certificates.ts";
import { issueRestrictedCertificate } from "./restricted-certificate.ts";

/** Creates a key and its certificate without a signer. */
export async function createRestrictedCredentials(
  authority: CertificatePems,
  identity: RestrictedIdentity,
): Promise<CertificatePems> {
  const { publicKey, privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
  const validity = { nowMs: Date.now(), validityDays: 90 };
  const certificatePem = await issueRestrictedCertificate(authority, publicKey, identity, validity);
  return { certificatePem, keyPem: privateKey.export({ type: "pkcs8", format: "pem" }) };
}
