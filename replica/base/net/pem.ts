/**
 * Reads PEM (RFC 7468). All certificates and keys that an operator or customer supplies pass through here.
 *
 * The reader is strict about which blocks exist, because that decides which CAs are trusted. A block that
 * is commented out is ignored, and a damaged block is an error instead of being skipped. It
 * tolerates what editors and templates do to intact blocks: byte order marks, UTF-16, any line endings,
 * indentation, missing line breaks, and text between the blocks.
 */
import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { errorText } from "../errors.ts";
import { certificatesInPkcs7, isPkcs7 } from "./pkcs7.ts";

export interface PemBlock {
  readonly label: string;
  readonly der: Buffer;
  /** The block in the strict form that every TLS library reads, with the headers of an encrypted key. */
  readonly pem: string;
}

/** Returns the blocks in a text. Throws an `Error` that names the damaged line but never quotes it. */
export function readPemBlocks(input: string | Buffer): PemBlock[] {
  const blocks: PemBlock[] = [];
  let open: OpenBlock | null = null;
  /** True after a BEGIN line that is commented out, which disables the rest of its block too. */
  let isSkipping = false;
  for (const [at, written] of withoutBlockComments(linesOf(input)).entries()) {
    const line = written.trim();
    if (open === null && COMMENT.test(line)) {
      const last = line.match(BOUNDARY_NAME)?.at(-1);
      if (last !== undefined) isSkipping = last.startsWith("BEGIN");
      continue;
    }
    // The even parts are the text around the boundaries.
    const parts = line.split(BOUNDARY);
    for (const [index, part] of parts.entries()) {
      if (index % 2 === 0) {
        if (open !== null) open.lines.push(part.trim());
        else if (isSkipping ? part.includes("BEGIN ") : isFragment(part))
          throw damaged(at, BAD_BOUNDARY);
      } else if (part.startsWith("BEGIN")) {
        if (open !== null) throw damaged(open.at, NO_END);
        if (parts[index - 1]?.trim()) throw damaged(at, "remove the text before its BEGIN line");
        open = { at, label: part.slice("BEGIN ".length), lines: [] };
        isSkipping = false;
      } else if (open !== null) {
        if (part !== `END ${open.label}`) throw damaged(open.at, NO_END);
        blocks.push(blockOf(open));
        open = null;
      } else if (isSkipping) isSkipping = false;
      else throw damaged(at, BAD_BOUNDARY);
    }
  }
  if (open !== null) throw damaged(open.at, NO_END);
  return blocks;
}

/** Like `readPemBlocks`, but for a file, which must contain a block. */
export function readPemFile(
  file: string,
  read: (file: string) => Buffer = readFileSync,
): PemBlock[] {
  const bytes = read(file);
  const blocks = readPemBlocks(bytes);
  if (blocks.length > 0) return blocks;
  throw new Error(`${file} is not PEM; ${adviceWithoutPem(bytes)}`);
}

/** Returns the blocks of a file in their strict form, for a TLS library. Throws like `readPemFile`. */
export function readStrictPem(file: string): string {
  return readPemFile(file)
    .map((block) => {
      const certificates = certificatesAmong([block]);
      return isPkcs7(block.der) ? certificates.join("") : block.pem;
    })
    .join("");
}

/** Returns the certificates among some blocks. Throws if one is damaged. */
export function certificatesAmong(blocks: readonly PemBlock[]): X509Certificate[] {
  return blocks.flatMap((block) => certificatesOfBlock(block) ?? []).map(parseCertificate);
}

/** Returns the DER of a certificate or of each one in a PKCS #7 bundle, or null for any other block. */
export function certificatesOfBlock({ label, der }: PemBlock): Buffer[] | null {
  // Windows labels a bundle as a certificate.
  if (isPkcs7(der)) return certificatesInPkcs7(der);
  if (/^(?:PKCS|CMS)/.test(label)) throw new Error("it is not a bundle of certificates");
  // OpenSSL appends its trust settings to such a certificate.
  if (label === "TRUSTED CERTIFICATE") return [new X509Certificate(der).raw];
  return /^(?:X509 )?CERTIFICATE$/.test(label) ? [der] : null;
}

/** Parses the DER of exactly one certificate. `index` is its position in a list, for the error. */
export function parseCertificate(der: Buffer, index = 0): X509Certificate {
  try {
    const certificate = new X509Certificate(der);
    // OpenSSL ignores the rest, which is a second certificate if the lines between the two were lost.
    if (der.length > certificate.raw.length) throw new Error("other data follows it in its block");
    return certificate;
  } catch (cause) {
    throw new Error(`certificate ${index + 1} is damaged: ${errorText(cause)}`, { cause });
  }
}

/** Returns the likely fix for input in which `readPemBlocks` has found no block. */
export function adviceWithoutPem(input: string | Buffer): string {
  const text = linesOf(input).join("\n").trim();
  if (text === "") return "it is empty";
  // DER starts with the tag of a SEQUENCE, which is "0" in ASCII, and a length above 127.
  if (/^0[^\t\n -~]/.test(text)) {
    return (
      "convert DER with openssl x509 -inform der -in FILE, a .p7b file with openssl pkcs7 -inform der" +
      " -in FILE, or a .pfx file with openssl pkcs12 -nodes -in FILE"
    );
  }
  return text.includes("-----BEGIN") ? "every block is commented out" : "it has no PEM block";
}

/** Encodes a block with lines of 64 characters. */
export function formatPem(label: string, der: Buffer, headers: readonly string[] = []): string {
  const head = headers.length === 0 ? "" : `${headers.join("\n")}\n\n`;
  const body = der.toString("base64").replaceAll(/.{1,64}/g, "$&\n");
  return `-----BEGIN ${label}-----\n${head}${body}-----END ${label}-----\n`;
}

interface OpenBlock {
  /** The index of the BEGIN line. */
  readonly at: number;
  readonly label: string;
  readonly lines: string[];
}

/** PEM is ASCII, so removing the zero bytes decodes UTF-16 in either byte order. */
function linesOf(input: string | Buffer): string[] {
  const text = typeof input === "string" ? input : input.toString("latin1");
  return text
    .replaceAll("\0", "")
    .replaceAll(BYTE_ORDER_MARKS, "")
    .split(/\r\n?|\n/);
}

/** Removes C and HTML comments, but not their line breaks, so that errors name the correct line. */
function withoutBlockComments(lines: readonly string[]): string[] {
  const text = lines.join("\n");
  const strip = (comment: string, offset: number): string => {
    if (COMMENT.test(comment.trimStart())) return comment;
    if (/(?:\*\/|-->)$/.test(comment)) return comment.replaceAll(/[^\n]+/g, "");
    if (!comment.includes("-----BEGIN")) return comment;
    throw damaged(
      text.slice(0, offset).split("\n").length - 1,
      "close the comment that starts here",
    );
  };
  return text.replaceAll(ANY_COMMENT, strip).split("\n");
}

/** Returns whether text outside any block is what remains of a block with a damaged BEGIN line. */
function isFragment(text: string): boolean {
  return DAMAGED_BOUNDARY.test(text) || /^MI[A-Za-z0-9+/]{58}/.test(text);
}

function blockOf({ at, label, lines }: OpenBlock): PemBlock {
  const headers = lines.filter((line) => HEADER.test(line));
  const base64 = lines
    .filter((line) => !HEADER.test(line))
    .join("")
    .replaceAll(/\s/g, "");
  if (!/^[A-Za-z0-9+/]+={0,2}$/.test(base64)) throw damaged(at, "its content is not base64");
  const der = Buffer.from(base64, "base64");
  return { label, der, pem: formatPem(label, der, headers) };
}

function damaged(lineIndex: number, reason: string): Error {
  return new Error(`damaged PEM block at line ${lineIndex + 1}: ${reason}`);
}

const BOUNDARY = /-----((?:BEGIN|END) [A-Z0-9 #]{1,40})-----/;
const BOUNDARY_NAME = /(?:BEGIN|END) [A-Z0-9 #]{1,40}-----/g;
const DAMAGED_BOUNDARY = /-----(?:BEGIN|END) [A-Z0-9 #]{0,30}(?:CERTIFICATE|KEY|PKCS)/;
const COMMENT = /^(?:#|;|\/\/)/;
/** Matches a line comment, or a block comment, which may lack its end. A path or wildcard starts none. */
const ANY_COMMENT =
  /(?<![^\n])[ \t]*(?:#|;|\/\/).*|(?<![\w.=])\/\*(?!\.)[^]*?(?:\*\/|$)|<!--[^]*?(?:-->|$)/g;
const HEADER = /^[A-Za-z-]{1,40}:/;
/** The marks of UTF-8 and UTF-16, as Latin-1 and UTF-8 decode them. Concatenated files have several. */
const BYTE_ORDER_MARKS = /\xef\xbb\xbf|\xff\xfe|\xfe\xff|\uFEFF|^\uFFFD\uFFFD/g;
const BAD_BOUNDARY = "restore its BEGIN line, with five hyphens on each side";
const NO_END = "restore its END line, with the same label and five hyphens on each side";
