/** Reads the certificates of restricted hosts. `proxy/control/hosts/enrollment/signer/restricted-certificate.ts` has their format. */
import { verify, type X509Certificate } from "node:crypto";
import type { RestrictedIdentity } from "#model/rows/grants.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";

export interface CertifiedHost extends RestrictedIdentity {
  /** The pin of the host's key, by which a removal names it. */
  readonly pin: string;
  readonly expiresAtMs: number;
}

/** Returns the CA that has vouched for a restricted host's certificate, even if that has expired. */
export function voucherOf(
  certificate: X509Certificate,
  authorities: readonly X509Certificate[],
): X509Certificate | undefined {
  const claim = claimOf(certificate);
  return claim === null ? undefined : authorities.find((one) => isSignedBy(claim, one));
}

/** Returns the identity in a restricted host's certificate, without verifying it. */
export function claimedIdentityOf(
  certificate: X509Certificate | undefined,
): CertifiedHost | undefined {
  return certificate && claimOf(certificate)?.host;
}

interface Claim {
  readonly host: CertifiedHost;
  readonly signature: Buffer;
}

function claimOf(certificate: X509Certificate): Claim | null {
  const match = URI.exec(certificate.subjectAltName ?? "");
  if (match === null) return null;
  const [, region = "", name = "", pool = "", ip = "", signature = ""] = match;
  const host = {
    name,
    region,
    pool: pool || null,
    ip: Buffer.from(ip, "base64url").toString(),
    pin: pinOf(certificate.publicKey),
    expiresAtMs: certificate.validToDate.getTime(),
  };
  return { host, signature: Buffer.from(signature, "base64url") };
}

function isSignedBy({ host, signature }: Claim, { publicKey: key }: X509Certificate): boolean {
  if (key.asymmetricKeyType !== "ec") return false;
  return verify("sha256", signedBytes(host), { key, ...P1363 }, signature);
}

/** The leading bracket and label keep these bytes distinct from anything else that a CA signs. */
export function signedBytes({ name, region, pool, ip, pin, expiresAtMs }: CertifiedHost): Buffer {
  const fields = ["patina restricted host", 1, name, region, pool, ip, pin, expiresAtMs];
  return Buffer.from(JSON.stringify(fields));
}

export const P1363 = { dsaEncoding: "ieee-p1363" } as const;
const URI =
  /^URI:urn:patina:restricted:([\w.-]{1,63}):([\w.-]{1,63}):([\w.-]{0,63}):([\w-]{1,64}):([\w-]{1,128})$/;
