/**
 * Generates a cluster's CA and the server and client certificates for QUIC connections.
 *
 * The output matches that of `corrosion tls`: ECDSA keys, a CA valid for five years and leaves
 * valid for one. A server certificate lists the replica's IP addresses, because clients verify the
 * address that they connect to. A client certificate has an empty subject. A leaf can also contain
 * the replica's actor ID as a URI SAN (`urn:uuid:...`).
 *
 * The current time is a parameter so that tests can issue expired certificates. Nothing is written
 * to disk. `@peculiar/x509` is loaded on first use, because loading it takes about 100 ms and
 * only new CAs and signing requests need it.
 */
import {
  createPrivateKey,
  createPublicKey,
  KeyObject,
  X509Certificate,
  type webcrypto,
} from "node:crypto";
import { isIP } from "node:net";
import type * as X509 from "@peculiar/x509";
import { errorText, PatinaError } from "#base/errors.ts";
import { RELEASED_AT_MS } from "#base/net/renewal-rule.ts";
import { DAY_MS } from "#base/text/duration.ts";
import type { ActorId } from "../../types.ts";
import {
  altNamesExtension,
  authorityKeyIdExtension,
  commentExtension,
  emptyName,
  encodeName,
  leafExtensions,
  signCertificate,
  type SubjectAltName,
  subjectKeyIdExtension,
  subjectOf,
} from "./certificate-encoder.ts";
import { CERTIFICATE_INPUT } from "./errors.ts";
import { provideReflectMetadata } from "./reflect-metadata.ts";

/** Supported curves. P-256 signs several times faster in BoringSSL. Corrosion generates P-384. */
type CertificateCurve = "P-256" | "P-384";

/** A certificate and its PKCS #8 private key, in PEM format. */
export interface CertificatePems {
  readonly certificatePem: string;
  readonly keyPem: string;
}

export interface AuthorityOptions {
  /** Current Unix time in milliseconds. */
  readonly nowMs: number;
  /** Defaults to "Patina cluster CA". */
  readonly commonName?: string;
  /** Defaults to P-256. */
  readonly curve?: CertificateCurve;
  /** Defaults to 1825 (5 years). */
  readonly validityDays?: number;
}

export interface LeafOptions {
  /** Current Unix time in milliseconds. Validity starts five minutes earlier. */
  readonly nowMs: number;
  /** Defaults to P-256. */
  readonly curve?: CertificateCurve;
  /** Defaults to 365. */
  readonly validityDays?: number;
  /** Actor ID to add as the URI SAN `urn:uuid:<actor id>`. */
  readonly actorId?: ActorId;
}

/** Options for a server certificate, including the addresses and names that peers connect to. */
interface ServerLeafOptions extends LeafOptions {
  /** IPv4 or IPv6 addresses without a port, such as "192.0.2.1" or "2001:db8::1". */
  readonly addresses: readonly string[];
  /** DNS names. */
  readonly names?: readonly string[];
}

/** Creates a self-signed CA that can sign only leaf certificates. Takes a few milliseconds. */
export async function createCertificateAuthority(
  options: AuthorityOptions,
): Promise<CertificatePems> {
  const x509 = await loadX509();
  const curve = options.curve ?? "P-256";
  const keys = await generateKeys(curve);
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    name: [{ CN: [options.commonName ?? "Patina cluster CA"] }],
    keys,
    ...authorityValidity(options.nowMs, options.validityDays ?? AUTHORITY_DAYS),
    signingAlgorithm: { name: "ECDSA", hash: hashOf(curve) },
    extensions: [
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(
        x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign,
        true,
      ),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  return { certificatePem: pemText(certificate), keyPem: await exportKey(keys.privateKey) };
}

/**
 * Issues the certificate that a replica presents on incoming connections. Rejects with
 * `CERTIFICATE_INPUT` if an address is not an IP address, no address or name is given, or the CA is
 * unusable.
 */
export async function issueServerCertificate(
  authority: CertificatePems,
  options: ServerLeafOptions,
): Promise<CertificatePems> {
  const names = options.names ?? [];
  for (const address of options.addresses) {
    if (isIP(address) === 0) throw inputError(`${address} is not an IP address`, address);
  }
  if (options.addresses.length + names.length === 0) {
    throw inputError("a server certificate needs an address or a name", null);
  }
  return issueLeaf(authority, {
    ...options,
    usage: "server",
    names: [
      ...options.addresses.map((value) => ({ type: "ip" as const, value })),
      ...names.map((value) => ({ type: "dns" as const, value })),
    ],
  });
}

/** Issues a replica's certificate for outgoing connections. Rejects with `CERTIFICATE_INPUT`. */
export async function issueClientCertificate(
  authority: CertificatePems,
  options: LeafOptions,
): Promise<CertificatePems> {
  return issueLeaf(authority, { ...options, usage: "client", names: [] });
}

/**
 * Issues a certificate for a key that is held elsewhere, and returns it in PEM format. Rejects with
 * `CERTIFICATE_INPUT` if the CA is unusable.
 */
export async function certifyKey(
  authority: CertificatePems,
  publicKey: KeyObject,
  request: LeafRequest,
): Promise<string> {
  const issuerKey = readAuthorityKey(authority);
  const isServer = request.usage === "server";
  const names = [...request.names];
  if (request.actorId !== undefined) {
    names.push({ type: "url", value: `urn:uuid:${request.actorId}` });
  }
  const extensions = [
    ...leafExtensions(request.usage),
    authorityKeyIdExtension(new X509Certificate(authority.certificatePem).publicKey),
    subjectKeyIdExtension(publicKey),
  ];
  // RFC 5280, section 4.2.1.6: the extension must be critical if the subject is empty.
  if (names.length > 0) extensions.push(altNamesExtension(names, { isCritical: !isServer }));
  if (request.comment !== undefined) extensions.push(commentExtension(request.comment));
  return signCertificate({
    issuer: subjectOf(authority.certificatePem),
    issuerKey,
    subject: isServer ? encodeName("commonName", SERVER_COMMON_NAME) : emptyName(),
    publicKey,
    ...validity(request.nowMs, request.validityDays ?? LEAF_DAYS),
    extensions,
  });
}

/** Generates a P-256 key, and a PKCS #10 signing request for it that contains no names. */
export async function createSigningRequest(): Promise<{ keyPem: string; requestPem: string }> {
  const x509 = await loadX509();
  const keys = await generateKeys("P-256");
  const request = await x509.Pkcs10CertificateRequestGenerator.create({
    keys,
    signingAlgorithm: { name: "ECDSA", hash: hashOf("P-256") },
  });
  return { keyPem: await exportKey(keys.privateKey), requestPem: pemText(request) };
}

/**
 * Returns the public key of a PKCS #10 signing request, and ignores its subject and extensions.
 * Rejects with `CERTIFICATE_INPUT` unless it is a P-256 key that has signed the request.
 */
export async function keyOfSigningRequest(requestPem: string): Promise<KeyObject> {
  const x509 = await loadX509();
  try {
    const request = new x509.Pkcs10CertificateRequest(requestPem);
    const der = Buffer.from(request.publicKey.rawData);
    const key = createPublicKey({ key: der, type: "spki", format: "der" });
    const curve = CURVE_BY_OPENSSL_NAME.get(key.asymmetricKeyDetails?.namedCurve ?? "");
    if (curve !== "P-256") throw new Error("its key is not a P-256 key");
    if (!(await request.verify())) throw new Error("its signature does not match its key");
    // Converting to JWK and back gives the key one encoding, whichever the request used.
    return createPublicKey({ key: key.export({ format: "jwk" }), format: "jwk" });
  } catch (thrown) {
    throw inputError(`the signing request is invalid: ${errorText(thrown)}`, null);
  }
}

/** The purpose and subject alternative names of a leaf certificate. */
interface LeafRequest extends LeafOptions {
  readonly usage: "server" | "client";
  readonly names: readonly SubjectAltName[];
  /** ASCII text for a non-critical extension that `openssl x509 -text` prints. */
  readonly comment?: string | undefined;
}

export async function loadX509(): Promise<typeof X509> {
  provideReflectMetadata();
  return await import("@peculiar/x509");
}

/** Generates a key and issues a certificate for it. */
export async function issueLeaf(
  authority: CertificatePems,
  request: LeafRequest,
): Promise<CertificatePems> {
  const keys = await generateKeys(request.curve ?? "P-256");
  const certificatePem = await certifyKey(authority, KeyObject.from(keys.publicKey), request);
  return { certificatePem, keyPem: await exportKey(keys.privateKey) };
}

/** Returns the CA's key, after verifying that it matches its certificate. */
function readAuthorityKey(authority: CertificatePems): KeyObject {
  try {
    const certificate = new X509Certificate(authority.certificatePem);
    const keyObject = createPrivateKey(authority.keyPem);
    const named = keyObject.asymmetricKeyDetails?.namedCurve ?? keyObject.asymmetricKeyType;
    const curve = CURVE_BY_OPENSSL_NAME.get(named ?? "");
    if (curve === undefined) throw inputError("the CA key is not a P-256 or P-384 key", named);
    if (!certificate.ca)
      throw inputError("the issuer is not a CA certificate", certificate.subject);
    if (!certificate.checkPrivateKey(keyObject)) {
      throw inputError("the CA key does not match the CA certificate", certificate.subject);
    }
    return keyObject;
  } catch (thrown) {
    if (thrown instanceof PatinaError) throw thrown;
    throw new PatinaError(CERTIFICATE_INPUT, "cannot read the certificate authority", {
      cause: thrown,
      details: { found: errorText(thrown) },
    });
  }
}

async function generateKeys(curve: CertificateCurve): Promise<webcrypto.CryptoKeyPair> {
  return crypto.subtle.generateKey({ name: "ECDSA", namedCurve: curve }, true, ["sign", "verify"]);
}

async function exportKey(key: webcrypto.CryptoKey): Promise<string> {
  const base64 = Buffer.from(await crypto.subtle.exportKey("pkcs8", key)).toString("base64");
  const lines = base64.match(/.{1,64}/g) ?? [];
  return `-----BEGIN PRIVATE KEY-----\n${lines.join("\n")}\n-----END PRIVATE KEY-----\n`;
}

function pemText(certificate: { toString(format: "pem"): string }): string {
  return `${certificate.toString("pem").trimEnd()}\n`;
}

/**
 * Returns the validity of a CA. Replacing one involves every client, so a clock that is ahead must not make
 * it start in the future. It starts at this release's date, which every correct clock has passed.
 */
export function authorityValidity(
  nowMs: number,
  days: number,
): { notBefore: Date; notAfter: Date } {
  const { notBefore } = validity(Math.min(nowMs, RELEASED_AT_MS), days);
  return { ...validity(nowMs, days), notBefore };
}

export function validity(nowMs: number, days: number): { notBefore: Date; notAfter: Date } {
  return { notBefore: new Date(nowMs - CLOCK_SKEW_MS), notAfter: new Date(nowMs + days * DAY_MS) };
}

/** Returns the hash algorithm that matches the strength of the signing curve. */
function hashOf(curve: CertificateCurve): "SHA-256" | "SHA-384" {
  return curve === "P-256" ? "SHA-256" : "SHA-384";
}

function inputError(message: string, found: unknown): PatinaError {
  return new PatinaError(CERTIFICATE_INPUT, message, { details: { found } });
}

const CURVE_BY_OPENSSL_NAME: ReadonlyMap<string, CertificateCurve> = new Map([
  ["prime256v1", "P-256"],
  ["secp384r1", "P-384"],
]);
const AUTHORITY_DAYS = 5 * 365;
const LEAF_DAYS = 365;
/** Certificates are backdated by this much, so that hosts with a slow clock accept a new one. */
const CLOCK_SKEW_MS = 300_000;
/** The common name that Corrosion uses in its server certificates. */
const SERVER_COMMON_NAME = "r.u.local";
