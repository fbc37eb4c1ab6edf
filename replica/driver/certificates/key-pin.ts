/** Identifies public keys, so that every certificate of one key can be recognized. */
import { createHash, type KeyObject } from "node:crypto";

/** Identifies a public key by the first 160 bits of the SHA-256 hash of its SPKI, in hexadecimal. */
export function pinOf(publicKey: KeyObject): string {
  const spki = publicKey.export({ type: "spki", format: "der" });
  return createHash("sha256").update(spki).digest("hex").slice(0, 40);
}
