/** Builds and reads the X.509 structures that ACME needs. */
import {
  createPrivateKey,
  createPublicKey,
  type webcrypto,
  type X509Certificate,
} from "node:crypto";
import { certificatesAmong, readPemBlocks } from "#base/net/pem.ts";
import { errorText } from "#base/errors.ts";
import { loadX509 } from "#replica/driver/certificates/certificates.ts";
import { unavailable, unusable } from "./acme-error.ts";
import { generateKey } from "./jws.ts";

/** A certificate chain, leaf first, and its PKCS #8 private key, in PEM format. */
export interface KeyedChain {
  readonly chain: string;
  readonly key: string;
}

/** Returns a certificate signing request in base64url. It has no common name, which holds only 64 bytes. */
export async function createCsr(hostname: string, key: string): Promise<string> {
  const x509 = await loadX509();
  const request = await x509.Pkcs10CertificateRequestGenerator.create({
    keys: keyPairOf(key),
    signingAlgorithm: SIGNING,
    extensions: [
      new x509.SubjectAlternativeNameExtension([{ type: "dns", value: hostname }], true),
    ],
  });
  return Buffer.from(request.rawData).toString("base64url");
}

/** Returns the certificate that answers a TLS-ALPN-01 challenge (RFC 8737 section 3). */
export async function createChallengeCertificate(
  hostname: string,
  digest: Uint8Array,
): Promise<KeyedChain> {
  const x509 = await loadX509();
  const key = generateKey();
  const octetString = Uint8Array.of(0x04, digest.length, ...digest);
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    name: "CN=ACME challenge",
    keys: keyPairOf(key),
    signingAlgorithm: SIGNING,
    extensions: [
      new x509.SubjectAlternativeNameExtension([{ type: "dns", value: hostname }]),
      new x509.Extension(ACME_IDENTIFIER, true, octetString),
    ],
  });
  return { chain: certificate.toString("pem"), key };
}

/** Returns the ID of a certificate in RFC 9773, or null if it has no authority key identifier. */
export async function renewalIdOf(leafBase64: string): Promise<string | null> {
  const x509 = await loadX509();
  const leaf = new x509.X509Certificate(leafBase64);
  const keyId = leaf.getExtension(x509.AuthorityKeyIdentifierExtension)?.keyId;
  if (keyId === undefined) return null;
  // The ID contains the DER encoding, in which a leading zero keeps the number positive.
  const serial = leaf.serialNumber.replace(/^[89a-f]/i, "00$&");
  return [keyId, serial].map((hex) => Buffer.from(hex, "hex").toString("base64url")).join(".");
}

/** Throws `AcmeError` unless the CA has returned a current certificate for our key and hostname. */
export function checkIssued(hostname: string, { chain, key }: KeyedChain): void {
  let leaf: X509Certificate;
  try {
    // A download that a proxy has truncated can still contain the first certificate.
    const [first] = certificatesAmong(readPemBlocks(chain));
    if (first === undefined) throw new Error("it is not PEM");
    leaf = first;
  } catch (error) {
    throw unavailable(`the CA returned an unreadable certificate: ${errorText(error)}`);
  }
  const isOurs =
    leaf.checkPrivateKey(createPrivateKey(key)) &&
    leaf.subjectAltName?.split(", ").includes(`DNS:${hostname}`);
  if (!isOurs) throw unusable("the CA returned a certificate for another key or hostname");
  if (leaf.validToDate.getTime() <= Date.now())
    throw unusable("the CA returned an expired certificate");
}

export function keyPairOf(key: string): webcrypto.CryptoKeyPair {
  const algorithm = { name: "ECDSA", namedCurve: "P-256" };
  return {
    privateKey: createPrivateKey(key).toCryptoKey(algorithm, false, ["sign"]),
    publicKey: createPublicKey(key).toCryptoKey(algorithm, true, ["verify"]),
  };
}

const SIGNING = { name: "ECDSA", hash: "SHA-256" };
const ACME_IDENTIFIER = "1.3.6.1.5.5.7.1.31";
