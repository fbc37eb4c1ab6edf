/**
 * Creates the warm-up's self-signed certificate. It is encoded directly, because loading the X.509 library
 * would block the thread and use several MiB.
 */
import { generateKeyPairSync, sign, X509Certificate } from "node:crypto";
import type { TlsCertificate } from "../../sockets/types.ts";

/** Returns a P-256 certificate that names no host and expired in 2000, so no client would trust it. */
export function createThrowawayCertificate(): TlsCertificate {
  const { publicKey, privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
  const time = element(0x17, Buffer.from("000101000000Z"));
  // RFC 5280, section 4.1: serial number, algorithm, issuer, validity, subject and key.
  const content = element(
    SEQUENCE,
    element(0x02, Buffer.of(1)),
    ECDSA_WITH_SHA256,
    element(SEQUENCE),
    element(SEQUENCE, time, time),
    element(SEQUENCE),
    publicKey.export({ type: "spki", format: "der" }),
  );
  const signature = element(0x03, Buffer.of(0), sign("sha256", content, privateKey));
  const der = element(SEQUENCE, content, ECDSA_WITH_SHA256, signature);
  const key = privateKey.export({ type: "pkcs8", format: "pem" });
  return { chain: new X509Certificate(der).toString(), key };
}

/** Encodes a DER element of up to 255 bytes. */
function element(tag: number, ...parts: readonly Buffer[]): Buffer {
  const content = Buffer.concat(parts);
  const length = content.length < 0x80 ? [content.length] : [0x81, content.length];
  return Buffer.concat([Buffer.of(tag, ...length), content]);
}

const SEQUENCE = 0x30;
const ECDSA_WITH_SHA256 = Buffer.from("300a06082a8648ce3d040302", "hex");
