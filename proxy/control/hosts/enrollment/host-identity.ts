/**
 * A host's identity is its record with the signature of its cluster's CA, as one string:
 *
 *     patina-host1.RECORD.SIGNATURE      (JSON and ECDSA over SHA-256, both in base64url)
 *
 * Every certificate from a signer contains it as a comment, which older releases ignore. It can be
 * verified without the certificate, so members can store it in a row although any member can write rows.
 */
import { sign, verify, type X509Certificate } from "node:crypto";
import { hostRecord, type HostRecord } from "./protocol.ts";
import { parseJson } from "./record-files.ts";

/** Returns the identity of a host. `keyPem` is the private key of a CA. */
export function signIdentity(host: HostRecord, keyPem: string): string {
  const signed = `patina-host1.${Buffer.from(JSON.stringify(host)).toString("base64url")}`;
  const signature = sign("sha256", Buffer.from(signed), { key: keyPem, ...P1363 });
  return `${signed}.${signature.toString("base64url")}`;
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
  const [, , record] = IDENTITY.exec(text) ?? [];
  if (record === undefined) return null;
  return parseJson(Buffer.from(record, "base64url").toString(), hostRecord);
}

/** Returns the record in an identity, or null unless one of the CAs has signed it. */
export function verifyIdentity(
  text: string,
  authorities: readonly X509Certificate[],
): HostRecord | null {
  const [, signed = "", , signature = ""] = IDENTITY.exec(text) ?? [];
  const isSigned = authorities.some(
    ({ publicKey: key }) =>
      key.asymmetricKeyType === "ec" &&
      verify("sha256", Buffer.from(signed), { key, ...P1363 }, Buffer.from(signature, "base64url")),
  );
  return isSigned ? readIdentity(text) : null;
}

/** Returns the unverified record in a host's own certificate, or null if it has none. */
export function ownRecordOf(certificate: X509Certificate): HostRecord | null {
  return readIdentity(identityTextOf(certificate) ?? "");
}

const P1363 = { dsaEncoding: "ieee-p1363" } as const;
const IDENTITY = /^(patina-host1\.([\w-]{1,2048}))\.([\w-]{1,128})$/;
/** The DER encoding of the comment extension's OID, 2.16.840.1.113730.1.13. */
const COMMENT_OID = Buffer.from("06096086480186f842010d", "hex");
