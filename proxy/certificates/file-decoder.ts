/**
 * Decodes one file into certificates and private keys. It accepts PEM, DER, PKCS #7 and PKCS #12, and
 * keys in PKCS #1, PKCS #8 or SEC1, encrypted or not.
 */
import * as crypto from "node:crypto";
import { errorText, type PatinaError } from "#base/errors.ts";
import {
  certificatesOfBlock,
  parseCertificate,
  type PemBlock,
  readPemBlocks,
} from "#base/net/pem.ts";
import { certificatesInPkcs7, isPkcs7 } from "#base/net/pkcs7.ts";
import { damagedFile, invalidCertificate } from "./errors.ts";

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
  if (binary.subarray(2, 9).includes(PKCS12_VERSION)) return derParts({ ...file, bytes: binary });
  const blocks = pemBlocksOf(name, text);
  if (blocks.length === 0) return derParts({ ...file, bytes: binary });
  return blocks.flatMap((block): Part[] => {
    const { label, pem } = block;
    try {
      const certificates = certificatesOfBlock(block);
      if (certificates !== null) return certificates.map(parseCertificate);
      if (!label.endsWith("PRIVATE KEY")) return [];
      return [crypto.createPrivateKey({ key: pem, passphrase: password })];
    } catch (error) {
      if (pem.includes("ENCRYPTED")) throw passwordError(file, error);
      throw damagedFile(`${name} has a damaged ${label}: ${errorText(error)}`, error);
    }
  });
}

/** Returns whether a file may be encrypted. The file itself states how long its decryption takes. */
export function mayBeEncrypted(bytes: Buffer): boolean {
  const { text, binary } = unwrap(bytes);
  return (
    text.replaceAll(/\s/g, "").includes("ENCRYPTED") ||
    binary.subarray(2, 9).includes(PKCS12_VERSION) ||
    binary.includes(PKCS5_PREFIX) ||
    binary.includes(PKCS12_PREFIX)
  );
}

/** Removes the encodings that a file acquires in transit: UTF-16, base64, and quoting as in JSON. */
function unwrap(bytes: Buffer): { readonly text: string; readonly binary: Buffer } {
  const outer = textOf(bytes);
  const isBase64 = /^[\sA-Za-z0-9+/=]+$/.test(outer);
  const binary = isBase64 ? Buffer.from(outer, "base64") : bytes;
  const unquoted = (isBase64 ? textOf(binary) : outer).replaceAll(/.+/g, (line) =>
    /^\s*(?:#|;|\/\/)/.test(line) ? line : line.replaceAll(/\\[rn]|["'=](?=-----BEGIN)/g, "\n"),
  );
  return { text: unquoted, binary };
}

/** The text that matters is ASCII, so removing the zero bytes decodes UTF-16 in either byte order. */
function textOf(bytes: Buffer): string {
  return bytes.toString("latin1").replace(BYTE_ORDER_MARK, "").replaceAll("\0", "");
}

function pemBlocksOf(name: string, text: string): PemBlock[] {
  try {
    return readPemBlocks(text);
  } catch (error) {
    throw damagedFile(`${name} has a ${errorText(error)}`, error);
  }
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
    throw damagedFile(`${name} has a damaged PKCS #7 bundle: ${errorText(error)}`, error);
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
