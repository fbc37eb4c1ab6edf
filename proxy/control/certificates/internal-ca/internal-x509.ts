/** Signs the certificates of the internal CA. Keys are P-256, and all values are in PEM format. */
import {
  authorityValidity,
  loadX509,
  validity,
} from "#replica/driver/certificates/certificates.ts";
import { INTERNAL_CA_NAME } from "../../../certificates/records.ts";
import { generateKey } from "../acme/jws.ts";
import { type KeyedChain, keyPairOf } from "../acme/x509.ts";

interface RootRequest {
  /** Distinguishes the CAs of different clusters in a trust store. */
  readonly id: string;
  readonly key: string;
  readonly zones: readonly string[];
}

/** Returns a root that can certify only TLS servers, and only the DNS names in `zones`. */
export async function signRoot({ id, key, zones }: RootRequest, nowMs: number): Promise<string> {
  const x509 = await loadX509();
  const keys = keyPairOf(key);
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    name: [{ CN: [`${INTERNAL_CA_NAME} ${id}`] }],
    keys,
    ...authorityValidity(nowMs, ROOT_DAYS),
    signingAlgorithm: SIGNING,
    extensions: [
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign, true),
      new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth]),
      new x509.Extension(NAME_CONSTRAINTS, true, encodeNameConstraints(zones)),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  return `${certificate.toString("pem").trimEnd()}\n`;
}

export async function signLeaf(
  root: { readonly certificate: string; readonly key: string },
  hostname: string,
  nowMs: number,
): Promise<KeyedChain> {
  const x509 = await loadX509();
  const issuer = new x509.X509Certificate(root.certificate);
  const key = generateKey();
  const certificate = await x509.X509CertificateGenerator.create({
    // A common name holds only 64 bytes, and clients ignore it.
    subject: [{ O: ["Patina"] }],
    issuer: issuer.subject,
    publicKey: keyPairOf(key).publicKey,
    signingKey: keyPairOf(root.key).privateKey,
    ...validity(nowMs, LEAF_DAYS),
    signingAlgorithm: SIGNING,
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth]),
      new x509.SubjectAlternativeNameExtension([{ type: "dns", value: hostname }]),
      await x509.AuthorityKeyIdentifierExtension.create(issuer.publicKey),
    ],
  });
  return { chain: certificate.toString("pem"), key };
}

/** See RFC 5280 section 4.2.1.10. A type of name without a constraint is allowed, so all IPs are excluded. */
function encodeNameConstraints(zones: readonly string[]): Uint8Array<ArrayBuffer> {
  const permitted = zones.map((zone) => der(SEQUENCE, der(DNS_NAME, Buffer.from(zone))));
  // Each range is an address followed by a mask.
  const excluded = [8, 32].map((bytes) => der(SEQUENCE, der(IP_ADDRESS, Buffer.alloc(bytes))));
  return Uint8Array.from(der(SEQUENCE, der(PERMITTED, ...permitted), der(EXCLUDED, ...excluded)));
}

function der(tag: number, ...parts: readonly Buffer[]): Buffer {
  const content = Buffer.concat(parts);
  const digits: number[] = [];
  for (let rest = content.length; rest > 0; rest >>= 8) digits.unshift(rest & 0xff);
  const length = content.length < 0x80 ? [content.length] : [0x80 | digits.length, ...digits];
  return Buffer.concat([Uint8Array.of(tag, ...length), content]);
}

const SIGNING = { name: "ECDSA", hash: "SHA-256" };
const NAME_CONSTRAINTS = "2.5.29.30";
const SEQUENCE = 0x30;
const PERMITTED = 0xa0;
const EXCLUDED = 0xa1;
const DNS_NAME = 0x82;
const IP_ADDRESS = 0x87;
/** Replacing a root means visiting every client, so it should outlast the cluster. */
const ROOT_DAYS = 20 * 365;
const LEAF_DAYS = 90;
