/**
 * A host's identity is its record with the signature of its cluster's CA, in the form of `signed-record.ts`.
 *
 * Every certificate from a signer contains it as a comment, which older releases ignore. It can be
 * verified without the certificate, so members can store it in a row although any member can write rows.
 */
import type { X509Certificate } from "node:crypto";
import { hostRecord, type HostRecord } from "./protocol.ts";
import { isSignedBy, readRecordValue, signRecord } from "../../signed-record.ts";

/** Returns the identity of a host. `keyPem` is the private key of a CA. */
export function signIdentity(host: HostRecord, keyPem: string): string {
  return signRecord(LABEL, host, keyPem);
}

/** Returns the unverified identity in a certificate, or null if it has none. */
export function identityTextOf(certificate: X509Certificate): string | null {
  // Node cannot read extensions. An identity is longer than 255 bytes, so DER gives it a two-byte length.
  const der = certificate.raw;
  const start = der.indexOf("patina-host1.", der.indexOf(COMMENT_OID));
  if (!der.includes(COMMENT_OID) || start < 2) return null;
  return der.toString("latin1", start, start + der.readUInt16BE(start - 2));
}

/** Returns the record in an identity without verifying it, or null if it is malformed. */
export function readIdentity(text: string): HostRecord | null {
  if (!IDENTITY.test(text)) return null;
  return hostRecord.safeParse(readRecordValue(LABEL, text)).data ?? null;
}

/** Returns the record in an identity, or null unless one of the CAs has signed it. */
export function verifyIdentity(
  text: string,
  authorities: readonly X509Certificate[],
): HostRecord | null {
  const isSigned = authorities.some(({ publicKey }) => isSignedBy(text, publicKey));
  return isSigned ? readIdentity(text) : null;
}

/** Returns the unverified record in a host's own certificate, or null if it has none. */
export function ownRecordOf(certificate: X509Certificate): HostRecord | null {
  return readIdentity(identityTextOf(certificate) ?? "");
}

const LABEL = "patina-host1";
const IDENTITY = /^patina-host1\.[\w-]{1,2048}\.[\w-]{1,128}$/;
/** The DER encoding of the comment extension's OID, 2.16.840.1.113730.1.13. */
const COMMENT_OID = Buffer.from("06096086480186f842010d", "hex");
