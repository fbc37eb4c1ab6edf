/** Reads a config file without validating it. */
import { hash } from "node:crypto";
import { readFileSync } from "node:fs";
import { parse as parseToml, TomlError } from "smol-toml";
import { errorText, PatinaError } from "#base/errors.ts";
import { decodeUserText } from "#base/text/user-text.ts";
import type { Override } from "./overrides.ts";

/** Throws `CONFIG_UNREADABLE`, or `CONFIG_INVALID` for a syntax error. */
export function readToml(file: string): { raw: Record<string, unknown>; text: string } {
  let bytes: Uint8Array;
  try {
    bytes = readFileSync(file);
  } catch (error) {
    const isForbidden = (error as NodeJS.ErrnoException).code === "EACCES";
    const fix = isForbidden
      ? "run the command with sudo, or let this user read the file"
      : "create it with patina init or patina join, or specify the config file with --config";
    throw new PatinaError(
      "CONFIG_UNREADABLE",
      `${file}: cannot be read: ${errorText(error)}; ${fix}`,
      { cause: error },
    );
  }
  try {
    const text = decodeUserText(bytes);
    return { raw: parseToml(text), text };
  } catch (error) {
    const invalid = (text: string): PatinaError =>
      new PatinaError("CONFIG_INVALID", `${file}${text}`, { cause: error });
    if (!(error instanceof TomlError)) throw invalid(`: ${errorText(error)}`);
    const reason = error.message.split("\n")[0] ?? "";
    throw invalid(`:${error.line}:${error.column}: not valid TOML: ${reason}`);
  }
}

/** Returns the SHA-256 of a file's path, keys and values, and of their overrides. Comments do not affect it. */
export function hashInput(file: string, raw: unknown, overrides: readonly Override[]): string {
  return hash("sha256", JSON.stringify([file, raw, overrides]));
}
