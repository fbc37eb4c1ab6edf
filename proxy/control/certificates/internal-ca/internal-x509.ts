/**
 * Signs the certificates of the internal CA (RFC 5280). Keys are P-256, and all values are in PEM format.
 *
 * It encodes them directly, because a new edge would spend longer on loading the X.509 library than on
 * anything else before its first handshake.
 */
import { createPublicKey, hash, randomBytes, sign, X509Certificate } from "node:crypto";
import { assert } from "#base/errors.ts";
import { childrenOf, der, readElement } from "#base/net/der.ts";
import { formatPem } from "#base/net/pem.ts";
import { authorityValidity, validity } from "#replica/driver/certificates/certificates.ts";
import { INTERNAL_CA_NAME } from "../../../certificates/records.ts";
import { generateKey } from "../acme/jws.ts";
import type { KeyedChain } from "../acme/x509.ts";

interface RootRequest {
  /** Distinguishes the CAs of different clusters in a trust store. */
  readonly id: string;
  readonly key: string;
  readonly zones: readonly string[];
}

/** The names and extensions are encoded, and the keys are in PEM format. */
interface CertificateFields extends ReturnType<typeof validity> {
  readonly issuer: Buffer;
  readonly issuerKey: string;
  readonly subject: Buffer;
  readonly key: string;
  readonly extensions: readonly Buffer[];
}

/** Returns a root that can certify only TLS servers, and only the DNS names in `zones`. */
export function signRoot({ id, key, zones }: RootRequest, nowMs: number): string {
  const name = encodeName(OIDS.commonName, `${INTERNAL_CA_NAME} ${id}`);
  return signCertificate({
    issuer: name,
    issuerKey: key,
    subject: name,
    key,
    ...authorityValidity(nowMs, ROOT_DAYS),
    extensions: [
      extension(OIDS.basicConstraints, der(SEQUENCE, TRUE, der(INTEGER, Buffer.of(0))), TRUE),
      extension(OIDS.keyUsage, KEY_CERT_SIGN, TRUE),
      extension(OIDS.extendedKeyUsage, der(SEQUENCE, oid(OIDS.serverAuth))),
      extension(OIDS.nameConstraints, encodeNameConstraints(zones), TRUE),
      extension(OIDS.subjectKeyId, der(OCTET_STRING, keyIdOf(key))),
    ],
  });
}

export function signLeaf(
  root: { readonly certificate: string; readonly key: string },
  hostname: string,
  nowMs: number,
): KeyedChain {
  const key = generateKey();
  const chain = signCertificate({
    issuer: subjectOf(root.certificate),
    issuerKey: root.key,
    // A common name holds only 64 bytes, and clients ignore it.
    subject: encodeName(OIDS.organization, "Patina"),
    key,
    ...validity(nowMs, LEAF_DAYS),
    extensions: [
      extension(OIDS.basicConstraints, der(SEQUENCE), TRUE),
      extension(OIDS.keyUsage, DIGITAL_SIGNATURE, TRUE),
      extension(OIDS.extendedKeyUsage, der(SEQUENCE, oid(OIDS.serverAuth))),
      extension(OIDS.subjectAltName, der(SEQUENCE, der(DNS_NAME, Buffer.from(hostname)))),
      extension(OIDS.authorityKeyId, der(SEQUENCE, der(KEY_ID, keyIdOf(root.key)))),
    ],
  });
  return { chain, key };
}

function signCertificate(fields: CertificateFields): string {
  const algorithm = der(SEQUENCE, oid(OIDS.ecdsaWithSha256));
  const content = der(
    SEQUENCE,
    der(VERSION, der(INTEGER, Buffer.of(2))),
    // The first byte keeps the serial number positive, and its encoding minimal.
    der(INTEGER, Buffer.of(1), randomBytes(15)),
    algorithm,
    fields.issuer,
    der(SEQUENCE, encodeTime(fields.notBefore), encodeTime(fields.notAfter)),
    fields.subject,
    publicKeyOf(fields.key),
    der(EXTENSIONS, der(SEQUENCE, ...fields.extensions)),
  );
  const signature = der(BIT_STRING, Buffer.of(0), sign("sha256", content, fields.issuerKey));
  return formatPem("CERTIFICATE", der(SEQUENCE, content, algorithm, signature));
}

/** Returns the subject as it is encoded, because some clients compare it with a leaf's issuer byte by byte. */
function subjectOf(certificate: string): Buffer {
  const [content] = childrenOf(readElement(new X509Certificate(certificate).raw));
  const subject = content && childrenOf(content)[5];
  assert(subject !== undefined, "a root has the fields of version 3");
  return subject.all;
}

/** Returns the SHA-1 hash of the key's point, as in RFC 5280 section 4.2.1.2. */
function keyIdOf(key: string): Buffer {
  return hash("sha1", publicKeyOf(key).subarray(-POINT_BYTES), "buffer");
}

function publicKeyOf(key: string): Buffer {
  return createPublicKey(key).export({ type: "spki", format: "der" });
}

function encodeName(attribute: string, text: string): Buffer {
  const value = der(PRINTABLE_STRING, Buffer.from(text));
  return der(SEQUENCE, der(SET, der(SEQUENCE, oid(attribute), value)));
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

function extension(id: string, value: Buffer, critical: Buffer = Buffer.of()): Buffer {
  return der(SEQUENCE, oid(id), critical, der(OCTET_STRING, value));
}

function oid(hex: string): Buffer {
  return der(OBJECT_ID, Buffer.from(hex, "hex"));
}

/** The encoded object identifiers. */
const OIDS = {
  ecdsaWithSha256: "2a8648ce3d040302",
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
};
const INTEGER = 0x02;
const BIT_STRING = 0x03;
const OCTET_STRING = 0x04;
const OBJECT_ID = 0x06;
const PRINTABLE_STRING = 0x13;
const UTC_TIME = 0x17;
const GENERALIZED_TIME = 0x18;
const SEQUENCE = 0x30;
const SET = 0x31;
const KEY_ID = 0x80;
const DNS_NAME = 0x82;
const IP_ADDRESS = 0x87;
const VERSION = 0xa0;
const PERMITTED = 0xa0;
const EXCLUDED = 0xa1;
const EXTENSIONS = 0xa3;
const TRUE = Buffer.of(0x01, 1, 0xff);
/** Bit strings of key usages. Their first byte is the number of unused bits. */
const DIGITAL_SIGNATURE = der(BIT_STRING, Buffer.of(7, 0x80));
const KEY_CERT_SIGN = der(BIT_STRING, Buffer.of(2, 0x04));
/** Size of an uncompressed point on P-256. */
const POINT_BYTES = 65;
/** Replacing a root means visiting every client, so it should outlast the cluster. */
const ROOT_DAYS = 20 * 365;
const LEAF_DAYS = 90;
