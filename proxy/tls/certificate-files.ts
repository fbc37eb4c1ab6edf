/**
 * Reads a certificate and its key from PEM files. The chain may be in any order and may include the
 * root, and the key may be in the same file.
 *
 * Clients receive the certificate that matches the key, followed by its issuers in order (RFC 5246
 * section 7.4.2). The root is omitted, because a client that trusts it already has it.
 */
import { X509Certificate } from "node:crypto";
import { rootCertificates } from "node:tls";
import { domainToASCII } from "node:url";
import { isSuffixWildcard, suffixWildcardText } from "#base/net/public-names.ts";
import type { FileReader } from "#base/file-watch.ts";
import { certificatesIn, keyIn } from "./pem-files.ts";
import { clientAddress } from "../sockets/core/client-address.ts";
import { namesIn } from "./core/server-names.ts";

/** Paths of the PEM files for one certificate chain and its private key. */
export interface CertificateFiles {
  readonly cert_file: string;
  readonly key_file: string;
}

export interface ReadCertificate {
  /** The PEM chain that is sent to clients. */
  readonly chain: string;
  /** The private key as PKCS #8 PEM. */
  readonly key: string;
  /** The key's algorithm, such as `rsa` or `ec`. */
  readonly keyType: string;
  /** The DNS names and IP addresses that the certificate is valid for. */
  readonly names: readonly string[];
  /** Expiry time in Unix milliseconds. */
  readonly expiresAtMs: number;
  readonly lifetimeMs: number;
  /** Descriptions of problems that make some clients reject the certificate. */
  readonly warnings: readonly string[];
}

/**
 * Reads and validates a certificate and its key. Throws an error that names the problem and the
 * fix.
 */
export function readCertificate(
  { cert_file, key_file }: CertificateFiles,
  read?: FileReader,
): ReadCertificate {
  const certificates = certificatesIn(cert_file, read);
  const key = keyIn(key_file, read);
  const leaf = certificates.find((one) => one.checkPrivateKey(key));
  if (leaf === undefined)
    throw new Error(`no certificate in the file matches the key in ${key_file}`);
  const chain = chainOf(leaf, certificates);
  return {
    chain: chain.join(""),
    key: key.export({ type: "pkcs8", format: "pem" }) as string,
    keyType: key.asymmetricKeyType ?? "",
    names: namesOf(leaf),
    expiresAtMs: Date.parse(leaf.validTo),
    lifetimeMs: Date.parse(leaf.validTo) - Date.parse(leaf.validFrom),
    warnings: warningsOf(leaf, chain),
  };
}

/** Describes the problems that make some clients reject a certificate. */
export function warningsOf(leaf: X509Certificate, chain: readonly X509Certificate[]): string[] {
  return [
    ...(leaf.subjectAltName === undefined ? [COMMON_NAME_ONLY] : []),
    ...(leaf.raw.includes(MUST_STAPLE) ? [STAPLING_REQUIRED] : []),
    ...(isIncomplete(chain) ? [CHAIN_INCOMPLETE] : []),
    ...namesOf(leaf).filter(isSuffixWildcard).map(suffixWildcardText),
  ];
}

/**
 * Builds the chain from the leaf upwards, omitting roots, duplicates and unrelated certificates. An
 * expired issuer makes some clients fail, so it is omitted too, unless the leaf has no other.
 */
export function chainOf(
  leaf: X509Certificate,
  others: readonly X509Certificate[],
): X509Certificate[] {
  const chain = [leaf];
  for (const signed of chain) {
    const issuers = others.filter(
      (other) =>
        signed.checkIssued(other) && !other.checkIssued(other) && signed.verify(other.publicKey),
    );
    const current = issuers.filter(({ validToDate }) => validToDate.getTime() > Date.now());
    for (const issuer of current.length === 0 && signed === leaf ? issuers : current) {
      if (chain.every((one) => one.fingerprint256 !== issuer.fingerprint256)) chain.push(issuer);
    }
  }
  return chain;
}

/**
 * Returns the certificate's names. Like older clients, it uses the common name only if there is no
 * subjectAltName.
 */
export function namesOf({ subjectAltName, subject }: X509Certificate): string[] {
  if (subjectAltName !== undefined) return namesIn(subjectAltName);
  return (subject ?? "").split("\n").flatMap((line) => {
    const name = line.startsWith("CN=") ? domainToASCII(line.slice(3)) : "";
    return name === "" ? [] : [clientAddress(name)];
  });
}

/**
 * Returns true if the leaf comes from a public CA but its chain does not lead to a well-known root.
 */
function isIncomplete(chain: readonly X509Certificate[]): boolean {
  if (chain[0]?.infoAccess?.includes("CA Issuers") !== true) return false;
  rootNames ??= new Set(rootCertificates.map((pem) => new X509Certificate(pem).subject));
  return !chain.some(({ issuer }) => rootNames?.has(issuer));
}

/**
 * Subjects of Node's bundled root CAs. Computed on first use, because parsing them takes
 * milliseconds.
 */
let rootNames: Set<string> | null = null;
/** OBJECT IDENTIFIER 1.3.6.1.5.5.7.1.24 in DER: the TLS feature extension (RFC 7633). */
const MUST_STAPLE = Buffer.from("06082b06010505070118", "hex");
const COMMON_NAME_ONLY =
  "the certificate has a common name but no subjectAltName, so browsers reject it";
const STAPLING_REQUIRED =
  "the certificate requires OCSP stapling, which Patina does not support, so Firefox" +
  " rejects it; reissue it without Must-Staple";
const CHAIN_INCOMPLETE =
  "the file lacks the intermediate certificates, so clients that do not have them reject" +
  " the certificate; use fullchain.pem";
