/** Checks that a certificate can be served for a hostname, before it replaces the previous one. */
import { createPrivateKey, X509Certificate, type KeyObject } from "node:crypto";
import { createSecureContext } from "node:tls";
import { certificatesAmong, readPemBlocks } from "#base/net/pem.ts";
import { errorText } from "#base/errors.ts";
import { DEFAULT_CERTIFICATE_SUFFIX } from "#model/rows/kubernetes-ids.ts";
import type { TlsCertificate } from "../sockets/types.ts";
import { namesOf } from "../tls/certificate-files.ts";
import { ServerNames } from "../tls/core/server-names.ts";
import { earlyCertificate, invalidCertificate } from "./errors.ts";

interface CheckedCertificate {
  /** The certificate as base64 DER. */
  readonly leaf: string;
  /** The rest of the chain as base64 DER. */
  readonly intermediates: readonly string[];
  /** The private key as PKCS #8 DER. */
  readonly key: Buffer;
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

/** Time by which a certificate may be early, because the clocks of hosts and CAs differ. */
export const CLOCK_SKEW_MS = 5 * 60_000;

/** Checks a PEM chain, leaf first, and its key. Throws `CERTIFICATE_INVALID` with the cause. */
export function checkCertificate(
  certificate: TlsCertificate,
  hostname: string,
  nowMs: number,
): CheckedCertificate {
  const { key, leaf, others } = parse(certificate);
  if (!leaf.checkPrivateKey(key)) {
    throw invalidCertificate("the private key does not match the certificate");
  }
  if ((key.asymmetricKeyDetails?.modulusLength ?? 0) > RSA_BITS_MAX) {
    throw invalidCertificate(
      `the key has more than ${RSA_BITS_MAX} bits, which makes handshakes too slow`,
    );
  }
  const names = namesOf(leaf);
  const isDefault = hostname.endsWith(DEFAULT_CERTIFICATE_SUFFIX);
  if (
    !isDefault &&
    new ServerNames(new Map(names.map((name) => [name, true]))).find(hostname) === null
  ) {
    const valid = names.length === 0 ? "no hostname" : names.slice(0, NAMES_SHOWN).join(", ");
    throw invalidCertificate(`the certificate is not valid for ${hostname}, but for ${valid}`);
  }
  const { validFromDate: from, validToDate: to } = leaf;
  if (to.getTime() <= nowMs) {
    throw invalidCertificate(`the certificate expired on ${to.toISOString()}`);
  }
  if (from.getTime() > nowMs + CLOCK_SKEW_MS) throw earlyCertificate(from);
  return {
    leaf: leaf.raw.toString("base64"),
    intermediates: others.map(({ raw }) => raw.toString("base64")),
    key: key.export({ type: "pkcs8", format: "der" }),
    notBeforeMs: from.getTime(),
    notAfterMs: to.getTime(),
  };
}

/** Parses the `leaf` of a stored record. Returns null if it is damaged. */
export function parseLeaf(base64: string): X509Certificate | null {
  try {
    return new X509Certificate(Buffer.from(base64, "base64"));
  } catch {
    // Plain SQL can store anything, and one such row must not fail a whole listing.
    return null;
  }
}

function parse({ chain, key }: TlsCertificate): {
  key: KeyObject;
  leaf: X509Certificate;
  others: X509Certificate[];
} {
  if (chain.length > CHAIN_LENGTH_MAX) {
    throw invalidCertificate(`the chain is longer than ${CHAIN_LENGTH_MAX} bytes of PEM`);
  }
  try {
    const [leaf, ...others] = certificatesAmong(readPemBlocks(chain));
    if (leaf === undefined) throw new Error("the chain is empty");
    const parsed = { key: createPrivateKey(key), leaf, others };
    // OpenSSL rejects some certificates only when they are used, such as one with a short RSA key.
    if (leaf.checkPrivateKey(parsed.key)) createSecureContext({ cert: chain, key });
    return parsed;
  } catch (error) {
    throw invalidCertificate(`the certificate cannot be used: ${errorText(error)}`, error);
  }
}

/** Bounds the memory of a cached certificate, and the work that its handshakes cause. */
const CHAIN_LENGTH_MAX = 32_768;
const NAMES_SHOWN = 5;
const RSA_BITS_MAX = 4_096;
