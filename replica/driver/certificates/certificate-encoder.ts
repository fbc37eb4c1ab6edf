/**
 * Encodes and signs X.509 certificates (RFC 5280) with ECDSA.
 *
 * A starting host issues certificates as a signer and as the internal CA, and would spend longer on loading
 * the X.509 library than on anything else before its first handshake.
 */
import { hash, type KeyObject, randomBytes, sign, X509Certificate } from "node:crypto";
import { assert } from "#base/errors.ts";
import { childrenOf, der, readElement } from "#base/net/der.ts";
import { ipv4Bytes, ipv6Bytes } from "#base/net/ip-address.ts";
import { formatPem } from "#base/net/pem.ts";

export interface SubjectAltName {
  readonly type: "ip" | "dns" | "url";
  readonly value: string;
}

/** The names and extensions are encoded. */
interface CertificateFields {
  readonly issuer: Buffer;
  readonly issuerKey: KeyObject;
  readonly subject: Buffer;
  readonly publicKey: KeyObject;
  readonly notBefore: Date;
  readonly notAfter: Date;
  readonly extensions: readonly Buffer[];
}

/** Returns the certificate in PEM format. The hash algorithm matches the strength of the issuer's curve. */
export function signCertificate(fields: CertificateFields): string {
  const digest =
    fields.issuerKey.asymmetricKeyDetails?.namedCurve === "secp384r1" ? "sha384" : "sha256";
  const algorithm = der(SEQUENCE, oid(digest));
  const content = der(
    SEQUENCE,
    der(VERSION, der(INTEGER, Buffer.of(2))),
    // The first byte keeps the serial number positive, and its encoding minimal.
    der(INTEGER, Buffer.of(1), randomBytes(15)),
    algorithm,
    fields.issuer,
    der(SEQUENCE, encodeTime(fields.notBefore), encodeTime(fields.notAfter)),
    fields.subject,
    fields.publicKey.export({ type: "spki", format: "der" }),
    der(EXTENSIONS, der(SEQUENCE, ...fields.extensions)),
  );
  const signature = der(BIT_STRING, Buffer.of(0), sign(digest, content, fields.issuerKey));
  return formatPem("CERTIFICATE", der(SEQUENCE, content, algorithm, signature));
}

/** Returns the subject as it is encoded, because some clients compare it with a leaf's issuer byte by byte. */
export function subjectOf(certificatePem: string): Buffer {
  const [content] = childrenOf(readElement(new X509Certificate(certificatePem).raw));
  const subject = content && childrenOf(content)[5];
  assert(subject !== undefined, "a CA has the fields of version 3");
  return subject.all;
}

/** Returns a name with one attribute, whose text must be a valid PrintableString. */
export function encodeName(attribute: "commonName" | "organization", text: string): Buffer {
  const value = der(PRINTABLE_STRING, Buffer.from(text));
  return der(SEQUENCE, der(SET, der(SEQUENCE, oid(attribute), value)));
}

export function emptyName(): Buffer {
  return der(SEQUENCE);
}

/** Returns the extensions that restrict a certificate to one side of TLS connections. */
export function leafExtensions(usage: "server" | "client"): Buffer[] {
  return [
    extension("basicConstraints", der(SEQUENCE), true),
    extension("keyUsage", DIGITAL_SIGNATURE, true),
    extension("extendedKeyUsage", der(SEQUENCE, oid(`${usage}Auth`))),
  ];
}

/** Returns the extensions of a root that can certify only TLS servers, and only the DNS names in `zones`. */
export function constrainedRootExtensions(zones: readonly string[]): Buffer[] {
  return [
    extension("basicConstraints", der(SEQUENCE, TRUE, der(INTEGER, Buffer.of(0))), true),
    extension("keyUsage", KEY_CERT_SIGN, true),
    extension("extendedKeyUsage", der(SEQUENCE, oid("serverAuth"))),
    extension("nameConstraints", encodeNameConstraints(zones), true),
  ];
}

export function subjectKeyIdExtension(publicKey: KeyObject): Buffer {
  return extension("subjectKeyId", der(OCTET_STRING, keyIdOf(publicKey)));
}

export function authorityKeyIdExtension(publicKey: KeyObject): Buffer {
  return extension("authorityKeyId", der(SEQUENCE, der(KEY_ID, keyIdOf(publicKey))));
}

export function altNamesExtension(
  names: readonly SubjectAltName[],
  { isCritical = false } = {},
): Buffer {
  return extension("subjectAltName", der(SEQUENCE, ...names.map(encodeAltName)), isCritical);
}

/** Returns the "Netscape Comment" extension for ASCII text. */
export function commentExtension(text: string): Buffer {
  return extension("comment", der(IA5_STRING, Buffer.from(text)));
}

function encodeAltName({ type, value }: SubjectAltName): Buffer {
  if (type !== "ip") return der(type === "dns" ? DNS_NAME : URI, Buffer.from(value));
  const bytes = value.includes(":") ? ipv6Bytes(value) : ipv4Bytes(value);
  if (bytes === null) throw new Error(`${value} is not an IP address`);
  return der(IP_ADDRESS, Buffer.from(bytes));
}

/** Returns the SHA-1 hash of the key's bits, as in RFC 5280 section 4.2.1.2. */
function keyIdOf(publicKey: KeyObject): Buffer {
  const [, bits] = childrenOf(readElement(publicKey.export({ type: "spki", format: "der" })));
  assert(bits !== undefined, "a public key has an algorithm and a bit string");
  return hash("sha1", bits.content.subarray(1), "buffer");
}

/** Years from 2050 need four digits, and earlier ones must have two. */
function encodeTime(time: Date): Buffer {
  const text = time.toISOString().replaceAll(/[-:T]|\.\d+/g, "");
  return time.getUTCFullYear() < 2050
    ? der(UTC_TIME, Buffer.from(text.slice(2)))
    : der(GENERALIZED_TIME, Buffer.from(text));
}

/** See RFC 5280 section 4.2.1.10. A type of name without a constraint is allowed, so all IPs are excluded. */
function encodeNameConstraints(zones: readonly string[]): Buffer {
  const permitted = zones.map((zone) => der(SEQUENCE, der(DNS_NAME, Buffer.from(zone))));
  // Each range is an address followed by a mask.
  const excluded = [8, 32].map((bytes) => der(SEQUENCE, der(IP_ADDRESS, Buffer.alloc(bytes))));
  return der(SEQUENCE, der(PERMITTED, ...permitted), der(EXCLUDED, ...excluded));
}

function extension(name: keyof typeof OIDS, value: Buffer, isCritical = false): Buffer {
  return der(SEQUENCE, oid(name), ...(isCritical ? [TRUE] : []), der(OCTET_STRING, value));
}

function oid(name: keyof typeof OIDS): Buffer {
  return der(OBJECT_ID, Buffer.from(OIDS[name], "hex"));
}

/** The encoded object identifiers. Those named after a hash algorithm stand for ECDSA with it. */
const OIDS = {
  sha256: "2a8648ce3d040302",
  sha384: "2a8648ce3d040303",
  commonName: "550403",
  organization: "55040a",
  subjectKeyId: "551d0e",
  keyUsage: "551d0f",
  subjectAltName: "551d11",
  basicConstraints: "551d13",
  nameConstraints: "551d1e",
  authorityKeyId: "551d23",
  extendedKeyUsage: "551d25",
  serverAuth: "2b06010505070301",
  clientAuth: "2b06010505070302",
  comment: "6086480186f842010d",
};
const INTEGER = 0x02;
const BIT_STRING = 0x03;
const OCTET_STRING = 0x04;
const OBJECT_ID = 0x06;
const PRINTABLE_STRING = 0x13;
const IA5_STRING = 0x16;
const UTC_TIME = 0x17;
const GENERALIZED_TIME = 0x18;
const SEQUENCE = 0x30;
const SET = 0x31;
const KEY_ID = 0x80;
const DNS_NAME = 0x82;
const URI = 0x86;
const IP_ADDRESS = 0x87;
const VERSION = 0xa0;
const PERMITTED = 0xa0;
const EXCLUDED = 0xa1;
const EXTENSIONS = 0xa3;
const TRUE = Buffer.of(0x01, 1, 0xff);
/** Bit strings of key usages. Their first byte is the number of unused bits. */
const DIGITAL_SIGNATURE = der(BIT_STRING, Buffer.of(7, 0x80));
const KEY_CERT_SIGN = der(BIT_STRING, Buffer.of(2, 0x04));
