/** Finds world-readable files that contain private keys, tokens or passwords. */
import { readFileSync, statSync } from "node:fs";
import { dirname } from "node:path";
import { configFile, type PatinaConfig } from "#proxy/config/config.ts";
import { redactorOf } from "#replica/config-fields.ts";
import { mapConfig } from "./config-values.ts";

/** File system access, which tests can replace. */
interface SecretFiles {
  /** Returns the file's mode, or null if it does not exist or cannot be accessed. */
  readonly modeOf: (path: string) => number | null;
  readonly textOf: (path: string) => string;
}

/**
 * Returns one warning for each world-readable private key or secret, and one for the config file if it is
 * world-readable and contains secrets.
 */
export function readableSecrets(
  { config, file }: { readonly config: PatinaConfig; readonly file: string },
  files: SecretFiles = FILES,
): string[] {
  const keyFiles = new Map<string, string>();
  const secrets = new Set<string>();
  mapConfig({ schema: configFile, value: config, keys: [] }, ({ schema, value, keys }) => {
    if (typeof value !== "string") return null;
    if (keys.at(-1) === "key_file") keyFiles.set(value, "the private key");
    if (keys.at(-1) === "secret_file") keyFiles.set(value, "the secret");
    const shown = redactorOf(schema)?.(value) ?? value;
    // Redaction leaves a URL without secrets unchanged, apart from normalizing it.
    if (shown !== value && shown !== URL.parse(value)?.href) secrets.add(value);
    return null;
  });
  const isReadable = (path: string): boolean => isWorldReadable(path, files);
  const lines = [...keyFiles]
    .filter(([path]) => isReadable(path))
    .map(([path, what]) => lineOf(path, what));
  if (secrets.size === 0 || !isReadable(file)) return lines;
  const text = files.textOf(file);
  // The secrets may come from the environment instead of the file.
  const isInside = [...secrets].some((secret) => text.includes(secret));
  return isInside ? [lineOf(file, "the secrets"), ...lines] : lines;
}

function lineOf(path: string, what: string): string {
  return `${path}: every user on this host can read ${what} in this file; restrict it with chmod o=`;
}

/** Returns a file's mode, including the file type bits, or null if `stat` fails. */
export function modeOf(path: string): number | null {
  try {
    return statSync(path).mode;
  } catch {
    // If this process cannot stat the file, other users cannot read it. Startup reports missing
    // files.
    return null;
  }
}

/** Returns true if the file is world-readable and every directory above it is world-searchable. */
export function isWorldReadable(
  path: string,
  { modeOf }: Pick<SecretFiles, "modeOf"> = FILES,
): boolean {
  if (((modeOf(path) ?? 0) & OTHERS_READ) === 0) return false;
  for (let folder = dirname(path); ; folder = dirname(folder)) {
    if (((modeOf(folder) ?? 0) & OTHERS_ENTER) === 0) return false;
    if (folder === dirname(folder)) return true;
  }
}

const OTHERS_READ = 0o004;
/** Mode bit that lets other users enter a directory (`o+x`). */
export const OTHERS_ENTER = 0o001;
const FILES: SecretFiles = { modeOf, textOf: (path) => readFileSync(path, "utf8") };
