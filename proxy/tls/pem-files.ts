/** Reads the certificates or the private key in a PEM file. */
import { createPrivateKey, type KeyObject, type X509Certificate } from "node:crypto";
import { errorText } from "#base/errors.ts";
import type { FileReader } from "#base/file-watch.ts";
import { certificatesAmong, readPemFile } from "#base/net/pem.ts";

/** Returns all certificates in a file. Throws a descriptive error if there are none. */
export function certificatesIn(file: string, read?: FileReader): X509Certificate[] {
  const blocks = readPemFile(file, read);
  const found = certificatesAmong(blocks);
  if (found.length > 0) return found;
  throw new Error(
    `the file contains no certificate, only ${blocks.map(({ label }) => label).join(", ")}`,
  );
}

/**
 * Returns the first private key in a file, which must be unencrypted PKCS #8, PKCS #1 or SEC1.
 * Throws a descriptive error otherwise.
 */
export function keyIn(file: string, read?: FileReader): KeyObject {
  const blocks = readPemFile(file, read);
  const found = blocks.find(({ label }) => label.endsWith("PRIVATE KEY"));
  if (found === undefined) {
    const labels = blocks.map(({ label }) => label).join(", ");
    throw new Error(`${file} contains no private key, only ${labels}`);
  }
  if (found.pem.includes("ENCRYPTED")) {
    throw new Error(
      `the key in ${file} is encrypted; decrypt it with: openssl pkey -in ${file} -out FILE`,
    );
  }
  try {
    return createPrivateKey(found.pem);
  } catch (error) {
    throw new Error(`the key in ${file} cannot be read: ${errorText(error)}`, { cause: error });
  }
}
