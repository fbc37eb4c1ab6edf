/**
 * Decodes one file into certificates and private keys. It accepts PEM, DER, PKCS #7 and PKCS #12, and
 * keys in PKCS #1, PKCS #8 or SEC1, encrypted or not.
 */
import * as crypto from "node:crypto";
import { errorText, type PatinaError } from "#base/errors.ts";
import { invalidCertificate } from "./errors.ts";
import { certificatesInPkcs7, isPkcs7 } from "./pkcs7.ts";

export interface InputFile {
  /** Identifies the file in error messages. */
  readonly name: string;
  readonly bytes: Buffer;
  readonly password: string | undefined;
}

export type Part = crypto.X509Certificate | crypto.KeyObject;

/** Maximum size of one input file in bytes. A certificate with its chain and key has a few KiB. */
export const FILE_BYTES_MAX = 65_536;

/** Extensions of the files that contain certificates or keys. */
export const EXTENSION = /\.(?:pem|crt|cer|cert|der|key|p12|pfx|p7b|p7c|chain|(?:ca-?)?bundle)$/i;

/**
 * Returns the parts of a file, or null if it has none of the supported formats. PEM blocks of other
 * kinds, such as a CSR, are skipped. Throws `CERTIFICATE_INVALID` if the file is damaged or locked.
 */
export function decodeFile(file: InputFile): Part[] | null {
  const { name, bytes, password } = file;
  if (bytes.length > FILE_BYTES_MAX) {
    throw invalidCertificate(`${name} is larger than ${FILE_BYTES_MAX} bytes`);
  }
  const { text, binary } = unwrap(bytes);
  const blocks = pemBlocksOf(text);
  const begun = text.match(/-----BEGIN [A-Z0-9 #]{1,40}-----/g)?.length ?? 0;
  if (begun === 0 || binary.subarray(2, 9).includes(PKCS12_VERSION))
    return derParts({ ...file, bytes: binary });
  if (blocks.length < begun)
    throw invalidCertificate(`${name} has a damaged PEM block without an end`);
  return blocks.flatMap(({ label, pem, der }): Part[] => {
    try {
      // Windows labels a PKCS #7 bundle as a certificate.
      if (isPkcs7(der)) return pkcs7Parts(der);
      if (/^(?:X509 |TRUSTED )?CERTIFICATE$/.test(label)) return [new crypto.X509Certificate(pem)];
      if (label.startsWith("PKCS")) throw new Error("it is not a bundle of certificates");
      if (!label.endsWith("PRIVATE KEY")) return [];
      return [crypto.createPrivateKey({ key: pem, passphrase: password })];
    } catch (error) {
      if (pem.includes("ENCRYPTED")) throw passwordError(file, error);
      throw invalidCertificate(`${name} has a damaged ${label}: ${errorText(error)}`, error);
    }
  });
}

/** Returns whether a file may be encrypted. The file itself states how long its decryption takes. */
export function mayBeEncrypted(bytes: Buffer): boolean {
  const { text, binary } = unwrap(bytes);
  return (
    pemBlocksOf(text).some(({ pem }) => pem.includes("ENCRYPTED")) ||
    binary.subarray(2, 9).includes(PKCS12_VERSION) ||
    binary.includes(PKCS5_PREFIX) ||
    binary.includes(PKCS12_PREFIX)
  );
}

/** Removes the encodings that a file acquires in transit: UTF-16, base64 and JSON's escaped newlines. */
function unwrap(bytes: Buffer): { readonly text: string; readonly binary: Buffer } {
  const outer = textOf(bytes);
  const isBase64 = /^[\sA-Za-z0-9+/=]+$/.test(outer);
  const binary = isBase64 ? Buffer.from(outer, "base64") : bytes;
  return { text: (isBase64 ? textOf(binary) : outer).replaceAll(/\\[rn]/g, "\n"), binary };
}

/** The text that matters is ASCII, so removing the zero bytes decodes UTF-16 in either byte order. */
function textOf(bytes: Buffer): string {
  return bytes.toString("latin1").replace(BYTE_ORDER_MARK, "").replaceAll("\0", "");
}

/** Returns the PEM blocks, without the indentation and line endings that OpenSSL rejects. */
function pemBlocksOf(text: string): { label: string; pem: string; der: Buffer }[] {
  const blocks = text.matchAll(
    /-----BEGIN ([A-Z0-9 #]{1,40})-----((?:(?!-----)[^])*)-----END \1-----/g,
  );
  return Array.from(blocks, ([, label = "", body = ""]) => {
    const lines = body.split(/[\r\n]+/).map((line) => line.trim());
    const headers = lines.filter((line) => line.includes(":")).map((line) => `${line}\n`);
    const base64 = lines
      .filter((line) => !line.includes(":"))
      .join("")
      .replaceAll(/\s/g, "");
    const head = headers.length === 0 ? "" : `${headers.join("")}\n`;
    const wrapped = base64.replaceAll(/.{1,64}/g, "$&\n");
    const pem = `-----BEGIN ${label}-----\n${head}${wrapped}-----END ${label}-----\n`;
    return { label, pem, der: Buffer.from(base64, "base64") };
  });
}

function pkcs7Parts(der: Buffer): Part[] {
  return certificatesInPkcs7(der).map((one) => new crypto.X509Certificate(one));
}

/** DER has no label, so each format is tried in turn. */
function derParts(file: InputFile): Part[] | null {
  const { name, bytes: key, password: passphrase } = file;
  if (key.subarray(2, 9).includes(PKCS12_VERSION)) return pkcs12Parts(file);
  try {
    if (isPkcs7(key)) return pkcs7Parts(key);
  } catch (error) {
    throw invalidCertificate(`${name} has a damaged PKCS #7 bundle: ${errorText(error)}`, error);
  }
  const readers = [
    () => new crypto.X509Certificate(key),
    ...KEY_TYPES.map(
      (type) => () => crypto.createPrivateKey({ key, format: "der", type, passphrase }),
    ),
  ];
  const errors: unknown[] = [];
  for (const read of readers) {
    try {
      return [read()];
    } catch (error) {
      errors.push(error);
    }
  }
  if (!key.subarray(0, 24).includes(PKCS5_PREFIX)) return null;
  throw passwordError(file, new AggregateError(errors));
}

function pkcs12Parts(file: InputFile): Part[] {
  try {
    const read = (crypto as unknown as Pkcs12).parsePKCS12(file.bytes, {
      passphrase: file.password,
    });
    const parts = [read.privateKey, read.certificate, ...read.additionalCertificates];
    return parts.filter((part) => part !== null);
  } catch (error) {
    if (/mac verify|passphrase|password/i.test(errorText(error))) throw passwordError(file, error);
    throw invalidCertificate(
      `${file.name} is damaged or uses an obsolete cipher (${errorText(error)}); convert it with` +
        " openssl pkcs12 -legacy -nodes",
      error,
    );
  }
}

function passwordError({ name, password }: InputFile, cause: unknown): PatinaError {
  const missing = `${name} is encrypted, and no password was given`;
  return invalidCertificate(
    password === undefined ? missing : `the password for ${name} is wrong`,
    cause,
  );
}

/** The part of `node:crypto` that its type declarations lack. */
interface Pkcs12 {
  parsePKCS12(
    bytes: Buffer,
    options: { readonly passphrase: string | undefined },
  ): {
    readonly privateKey: crypto.KeyObject | null;
    readonly certificate: crypto.X509Certificate | null;
    readonly additionalCertificates: readonly crypto.X509Certificate[];
  };
}

const KEY_TYPES = ["pkcs8", "pkcs1", "sec1"] as const;
/** INTEGER 3 and the start of a SEQUENCE, which follow the outer header of a PKCS #12 file. */
const PKCS12_VERSION = Buffer.from("02010330", "hex");
/** The start of the object identifiers of password-based encryption, 1.2.840.113549.1.5. */
const PKCS5_PREFIX = Buffer.from("2a864886f70d0105", "hex");
/** The start of the identifiers of the older schemes of PKCS #12, 1.2.840.113549.1.12.1. */
const PKCS12_PREFIX = Buffer.from("2a864886f70d010c01", "hex");
const BYTE_ORDER_MARK = /^(?:\xef\xbb\xbf|\xff\xfe|\xfe\xff)/;
