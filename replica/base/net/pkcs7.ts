/** Extracts the certificates of a PKCS #7 bundle (RFC 2315 section 9.1), which Node cannot read. */
import { childrenOf, readElement } from "./der.ts";

/** Returns whether DER or BER bytes start with a PKCS #7 SignedData structure. */
export function isPkcs7(bytes: Buffer): boolean {
  return bytes.subarray(2, 6 + SIGNED_DATA.length).includes(SIGNED_DATA);
}

/** Returns each certificate as DER. Throws if the structure is damaged. */
export function certificatesInPkcs7(bytes: Buffer): Buffer[] {
  const explicit = childrenOf(readElement(bytes))[1];
  const signedData = explicit && childrenOf(explicit)[0];
  if (signedData === undefined) throw new Error("the bundle has no content");
  const certificates = childrenOf(signedData).find(({ tag }) => tag === CONTEXT_0);
  return certificates === undefined ? [] : childrenOf(certificates).map(({ all }) => all);
}

/** OBJECT IDENTIFIER 1.2.840.113549.1.7.2. */
const SIGNED_DATA = Buffer.from("06092a864886f70d010702", "hex");
const CONTEXT_0 = 0xa0;
