/** Reads and writes the small files in which a signer stores its state, one per record. */
import { mkdir, readdir, readFile } from "node:fs/promises";
import { randomUUID } from "node:crypto";
import { dirname } from "node:path";
import type { z } from "zod";
import { writeAtomically } from "#base/atomic-file.ts";
import { fallbackOn, PatinaError } from "#base/errors.ts";
import { readStateFile } from "#base/state-file.ts";
import { tryParseJson } from "#base/text/json.ts";

/** Returns the file's text, or null if the file does not exist. */
export async function readIfPresent(file: string): Promise<string | null> {
  return await readFile(file, "utf8").catch(fallbackOn("ENOENT", null));
}

/** Returns the sorted names in a directory, or none if the directory does not exist. */
export async function listIfPresent(directory: string): Promise<string[]> {
  return (await readdir(directory).catch(fallbackOn<string[]>("ENOENT", []))).toSorted();
}

/** Returns a JSON record, or null if it does not exist. Rejects with `SIGNER_STATE` if it is damaged. */
export function readRecord<T extends object>(
  file: string,
  schema: z.ZodType<T>,
): Promise<T | null> {
  const onDamage = (): never => {
    const text = `${file} is damaged; restore it from a backup or delete it`;
    throw new PatinaError("SIGNER_STATE", text);
  };
  return readStateFile(file, schema, { onDamage });
}

/** Parses and validates JSON. Returns null if either step fails. */
export function parseJson<T>(text: string, schema: z.ZodType<T>): T | null {
  return schema.safeParse(tryParseJson(text)).data ?? null;
}

/**
 * Writes a file that only its owner can read, and resolves once it would survive a power failure.
 * A command and the running signer can write the same file concurrently.
 */
export async function writePrivately(file: string, content: string | Uint8Array): Promise<void> {
  await mkdir(dirname(file), { recursive: true, mode: 0o700 });
  const options = { durable: true, mode: 0o600, temporaryPath: `${file}.${randomUUID()}.tmp` };
  await writeAtomically(file, (handle) => handle.writeFile(content), options);
}
