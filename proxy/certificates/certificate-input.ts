/** Assembles a certificate chain and its key from files in any order and any common format. */
import { execFile } from "node:child_process";
import { createPrivateKey, KeyObject, X509Certificate } from "node:crypto";
import { isIP } from "node:net";
import { fileURLToPath } from "node:url";
import { errorText, PatinaError } from "#base/errors.ts";
import { serialQueue } from "#base/serial-task.ts";
import type { TlsCertificate } from "../sockets/types.ts";
import { chainOf, namesOf, warningsOf } from "../tls/certificate-files.ts";
import { publishedForm } from "../tls/core/server-names.ts";
import { invalidCertificate } from "./errors.ts";
import {
  decodeFile,
  EXTENSION,
  type InputFile,
  mayBeEncrypted,
  type Part,
} from "./file-decoder.ts";

interface CertificateInput {
  /** `name` identifies a file in error messages. */
  readonly files: readonly { readonly name: string; readonly base64: string }[];
  readonly password?: string | undefined;
}

export interface AssembledCertificate extends TlsCertificate {
  /** The names under which the certificate is stored by default. See `hostnamesOf`. */
  readonly names: readonly string[];
  readonly notAfterMs: number;
  /** Descriptions of ignored files, and of problems that make some clients reject the certificate. */
  readonly warnings: readonly string[];
}

/**
 * Decodes the files on the calling thread. Throws `CERTIFICATE_INVALID`. An encrypted file states how
 * many iterations its decryption takes, so a server must call `assembleSafely` instead.
 */
export function assemble(input: CertificateInput): AssembledCertificate {
  return combine(filesOf(input).map((file) => ({ ...file, parts: decodeFile(file) })));
}

/** Like `assemble`, but decodes encrypted files in a process with a time limit. */
export async function assembleSafely(input: CertificateInput): Promise<AssembledCertificate> {
  const files: DecodedFile[] = [];
  for (const file of filesOf(input)) files.push({ ...file, parts: await decodeSafely(file) });
  return combine(files);
}

/** Like `decodeFile`, but decodes an encrypted file in a process with a time limit. */
export async function decodeSafely(file: InputFile): Promise<Part[] | null> {
  if (!mayBeEncrypted(file.bytes)) return decodeFile({ ...file, password: undefined });
  const result = enqueueProcess(() => decodeInProcess(file));
  const pems = await result;
  return (
    pems &&
    pems.map((pem) =>
      pem.includes("PRIVATE KEY-") ? createPrivateKey(pem) : new X509Certificate(pem),
    )
  );
}

/** Returns a leaf's key and chain in the form that the store accepts. `others` may contain its issuers. */
export function assembleLeaf(
  leaf: X509Certificate,
  key: KeyObject,
  others: readonly X509Certificate[],
): AssembledCertificate {
  const chain = chainOf(leaf, others);
  return {
    chain: chain.join(""),
    key: key.export({ type: "pkcs8", format: "pem" }),
    names: hostnamesOf(leaf),
    notAfterMs: leaf.validToDate.getTime(),
    warnings: warningsOf(leaf, chain),
  };
}

/**
 * Returns a certificate's DNS names, or its IP addresses if it has none. A customer's certificate that also
 * lists an edge's address must not become the one for clients without SNI as a side effect.
 */
export function hostnamesOf(leaf: X509Certificate): string[] {
  const names = [...new Set(namesOf(leaf))].filter((name) => !IP_ADDRESS.test(name));
  return names.length > 0 ? names : addressesOf(leaf);
}

/** Returns a certificate's IP addresses in the form of published hostnames. */
export function addressesOf(leaf: X509Certificate): string[] {
  return [...new Set(namesOf(leaf))].filter((name) => isIP(name) !== 0).map(publishedForm);
}

interface DecodedFile extends InputFile {
  readonly parts: readonly Part[] | null;
}

function filesOf({ files, password }: CertificateInput): InputFile[] {
  return files.map(({ name, base64 }) => ({
    name,
    bytes: Buffer.from(base64, "base64"),
    password,
  }));
}

function combine(files: readonly DecodedFile[]): AssembledCertificate {
  const parts = files.flatMap((file) => file.parts ?? []);
  if (parts.length > PARTS_MAX) {
    throw invalidCertificate(`the files contain more than ${PARTS_MAX} certificates and keys`);
  }
  const certificates = parts.filter((part) => part instanceof X509Certificate);
  const keys = parts.filter((part) => part instanceof KeyObject);
  // A shell pattern also matches READMEs and empty files, but a chain file with other content is a mistake.
  const isIncomplete = certificates.length === 0 || keys.length === 0;
  const unknown = files.find(
    (file) =>
      file.parts === null && (isIncomplete || (EXTENSION.test(file.name) && !isBlank(file.bytes))),
  );
  if (unknown !== undefined) throw invalidCertificate(unknownFormatText(unknown.name));
  const names = files.map(({ name }) => name).join(", ");
  if (certificates.length === 0) throw invalidCertificate(`there is no certificate in ${names}`);
  if (keys.length === 0) throw invalidCertificate(`there is no private key in ${names}`);
  const isEarly = (one: X509Certificate) => Number(one.validFromDate.getTime() > Date.now());
  const bestFirst = certificates.toSorted(
    (one, other) => isEarly(one) - isEarly(other) || +other.validToDate - +one.validToDate,
  );
  for (const leaf of bestFirst) {
    const key = keys.find((one) => leaf.checkPrivateKey(one));
    if (key === undefined) continue;
    const assembled = assembleLeaf(leaf, key, certificates);
    const ignored = files.flatMap((file) => ignoredText(file, assembled.chain, key) ?? []);
    return { ...assembled, warnings: [...assembled.warnings, ...ignored] };
  }
  throw invalidCertificate(`the private key does not match any certificate in ${names}`);
}

export function unknownFormatText(name: string): string {
  return `${name} is not a certificate or key in PEM, DER, PKCS #7 or PKCS #12`;
}

function isBlank(bytes: Buffer): boolean {
  return bytes.toString().trim() === "";
}

/** Returns a warning if a file contributes nothing. Roots are omitted on purpose, so they need none. */
function ignoredText({ name, parts }: DecodedFile, chain: string, key: KeyObject): string | null {
  if (parts === null || parts.length === 0)
    return `ignored ${name}, which contains no certificate or key`;
  const isExpected = (part: Part): boolean =>
    part instanceof KeyObject
      ? part.equals(key)
      : chain.includes(part.toString()) ||
        (part.checkIssued(part) && hostnamesOf(part).every((name) => !name.includes(".")));
  if (parts.some(isExpected)) return null;
  return `ignored ${name}, which has expired or does not belong to this certificate`;
}

/** Runs the processes one at a time. */
const enqueueProcess = serialQueue();

/** Returns the parts as unencrypted PEM. */
function decodeInProcess({ name, bytes, password }: InputFile): Promise<string[] | null> {
  const { promise, resolve, reject } = Promise.withResolvers<string[] | null>();
  const entry = fileURLToPath(new URL("./assemble-main.ts", import.meta.url));
  const options = { timeout: DECODE_LIMIT_MS, killSignal: "SIGKILL" } as const;
  const child = execFile(process.execPath, [entry], options, (error, output) => {
    if (error?.killed === true) {
      return reject(invalidCertificate(`decoding ${name} took more than ${DECODE_LIMIT_MS} ms`));
    }
    if (error !== null) return reject(new PatinaError("INTERNAL", errorText(error)));
    const result = JSON.parse(output) as { pems: string[] | null } | { error: string };
    if ("error" in result) reject(invalidCertificate(result.error));
    else resolve(result.pems);
  });
  const input = JSON.stringify({ name, base64: bytes.toString("base64"), password });
  // If the process exits before it has read its input, the callback reports that.
  child.stdin?.on("error", () => undefined).end(input);
  return promise;
}

const IP_ADDRESS = /^[\d.]+$|:/;
const PARTS_MAX = 32;
const DECODE_LIMIT_MS = 15_000;
