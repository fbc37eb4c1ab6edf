/** Lists the files below `certificates.directory`, and summarizes what each one contains. */
import { createPublicKey, hash, KeyObject, X509Certificate } from "node:crypto";
import { readdir, readFile, stat } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { errorText, PatinaError } from "#base/errors.ts";
import { decodeUserText } from "#base/text/user-text.ts";
import { decodeSafely, hostnamesOf, unknownFormatText } from "./certificate-input.ts";
import { invalidCertificate, isDamagedFile } from "./errors.ts";
import { EXTENSION, FILE_BYTES_MAX, type Part } from "./file-decoder.ts";

interface ListedFile {
  readonly path: string;
  readonly directory: string;
  /** The subdirectory, or in the top directory the path without its extension. */
  readonly group: string;
  readonly passwordPath: string | undefined;
  readonly size: number;
  /** Changes whenever the file or its password file does. */
  readonly fingerprint: string;
}

export interface CertificateSummary {
  /** SHA-256 fingerprint of the certificate. */
  readonly id: string;
  readonly keyId: string;
  readonly subject: string;
  readonly issuer: string;
  /** Empty for a CA's certificate. */
  readonly hostnames: readonly string[];
  readonly hasAltNames: boolean;
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

/** Contains no private key, so that it can stay in memory between scans. */
export interface FileSummary extends ListedFile {
  readonly certificates: readonly CertificateSummary[];
  /** The IDs of the private keys. */
  readonly keyIds: readonly string[];
  /** Why the file cannot be used, or null. */
  readonly problem: string | null;
  /** True if reading it again may succeed although the file has not changed. */
  readonly isTemporary: boolean;
  /** True if the file has a supported format, but content that cannot be decoded. */
  readonly isDamaged: boolean;
}

/** Returns the files that may contain a certificate or key. `report` receives unreadable paths. */
export async function listFiles(
  root: string,
  report: (path: string, problem: string) => void,
): Promise<ListedFile[]> {
  const files: ListedFile[] = [];
  const visited = new Set<string>();
  const directories = [{ directory: root, depth: 0 }];
  for (const { directory, depth } of directories) {
    const found = new Map<string, { size: number; fingerprint: string }>();
    const entries = await readdir(directory, { withFileTypes: true }).catch((error: unknown) => {
      report(directory, errorText(error));
      return [];
    });
    for (const entry of entries.toSorted((one, other) => (one.name < other.name ? -1 : 1))) {
      const { name } = entry;
      const isInput = EXTENSION.test(name) || /\.(?:txt|password)$/i.test(name);
      // Kubernetes keeps the real files in `..data`, and macOS adds `._` files to archives.
      if (name.startsWith(".") || (entry.isFile() && !isInput)) continue;
      const path = join(directory, name);
      const stats = await stat(path).catch((error: unknown) => {
        if (isInput) report(path, errorText(error));
      });
      if (stats === undefined) continue;
      const { dev, ino, size, mtimeMs, ctimeMs } = stats;
      if (stats.isFile() && isInput)
        found.set(path, { size, fingerprint: `${ino}:${size}:${mtimeMs}:${ctimeMs}` });
      // Symbolic links can form a loop.
      if (!stats.isDirectory() || depth === DEPTH_MAX || visited.has(`${dev}:${ino}`)) continue;
      visited.add(`${dev}:${ino}`);
      directories.push({ directory: path, depth: depth + 1 });
    }
    const shared = depth === 0 ? undefined : found.keys().find(isPassword);
    for (const [path, { size, fingerprint }] of found) {
      if (isPassword(path)) continue;
      const own = `${stemOf(path)}.password`;
      const passwordPath = found.has(own) ? own : shared;
      files.push({
        path,
        directory,
        group: depth === 0 ? stemOf(path) : `${directory}/`,
        passwordPath,
        size,
        fingerprint: `${fingerprint} ${found.get(passwordPath ?? "")?.fingerprint ?? ""}`,
      });
    }
  }
  return files;
}

/** Never rejects. */
export async function summarize(file: ListedFile): Promise<FileSummary> {
  try {
    const parts = await readParts(file);
    return {
      ...file,
      certificates: parts.filter((part) => part instanceof X509Certificate).map(summaryOf),
      keyIds: parts
        .filter((part) => part instanceof KeyObject)
        .map((key) => keyIdOf(createPublicKey(key))),
      problem: null,
      isTemporary: false,
      isDamaged: false,
    };
  } catch (error) {
    const isTemporary = !(error instanceof PatinaError && error.code === "CERTIFICATE_INVALID");
    const failure = { problem: errorText(error), isTemporary, isDamaged: isDamagedFile(error) };
    return { ...file, certificates: [], keyIds: [], ...failure };
  }
}

/** Reads and decodes a file. Rejects with `CERTIFICATE_INVALID` or a file system error. */
export async function readParts({ path, passwordPath, size }: ListedFile): Promise<Part[]> {
  // Some vendors deliver a key as a text file, but most text files are notes.
  const isText = /\.txt$/i.test(path);
  if (size > FILE_BYTES_MAX) {
    if (isText) return [];
    throw invalidCertificate(`${path} is larger than ${FILE_BYTES_MAX} bytes`);
  }
  const password =
    passwordPath &&
    decodeUserText(await readFile(passwordPath), passwordPath).replace(/\r?\n$/, "");
  const parts = await decodeSafely({ name: path, bytes: await readFile(path), password });
  if (parts === null && !isText) throw invalidCertificate(unknownFormatText(path));
  return parts ?? [];
}

function summaryOf(certificate: X509Certificate): CertificateSummary {
  const { fingerprint256: id, subject, issuer, ca, subjectAltName } = certificate;
  const names = hostnamesOf(certificate);
  // `openssl req -x509` marks a server's certificate as a CA, so the flag is not sufficient.
  const isAuthority =
    subjectAltName === undefined && !names.some((name) => name.includes(".")) && ca;
  return {
    id,
    keyId: keyIdOf(certificate.publicKey),
    subject,
    issuer,
    hostnames: isAuthority ? [] : names,
    hasAltNames: subjectAltName !== undefined,
    notBeforeMs: certificate.validFromDate.getTime(),
    notAfterMs: certificate.validToDate.getTime(),
  };
}

/** An EC key has several encodings in DER, but only one as a JWK. */
function keyIdOf(publicKey: KeyObject): string {
  const isEc = publicKey.asymmetricKeyType === "ec";
  const encoded = isEc
    ? JSON.stringify(publicKey.export({ format: "jwk" }))
    : publicKey.export({ type: "spki", format: "der" });
  return hash("sha256", encoded, "base64");
}

function isPassword(path: string): boolean {
  return path.endsWith(".password");
}

export function stemOf(path: string): string {
  return join(dirname(path), basename(path).replace(/(?:-key)?\.[\w-]+$/, ""));
}

/** Caddy has the deepest layout: `caddy/certificates/ISSUER/NAME/`. */
const DEPTH_MAX = 4;
