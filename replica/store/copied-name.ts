/**
 * Records that a data directory is a clone whose node name belongs to the running original.
 *
 * Rows are owned by name, so a clone with that name could change and delete the original's objects. The
 * record is a file, because the default name is chosen before the database is opened.
 */
import { randomBytes } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { basename, dirname, extname, join } from "node:path";
import { writeAtomicallySync } from "#base/atomic-file.ts";

export function saveCopiedName(databasePath: string, node: string): void {
  const text = `${node} ${randomBytes(4).toString("hex")}\n`;
  writeAtomicallySync(copiedNameFile(databasePath), text, { durable: true, mode: 0o644 });
}

/** Returns why this host must not write anything under its node name, or null unless it is a clone. */
export function copiedNameReason(databasePath: string, node: string): string | null {
  if (cloneSuffixOf(databasePath, node) === null) return null;
  return `this clone still has the original's name ${node}, so it publishes nothing; see patina status`;
}

/** Returns the suffix for the clone's new default name, or null if `node` is not a copied name. */
export function cloneSuffixOf(databasePath: string, node: string): string | null {
  const file = copiedNameFile(databasePath);
  if (!existsSync(file)) return null;
  const [, copied, suffix = null] = /^(\S+) ([\da-f]{8})$/m.exec(readFileSync(file, "utf8")) ?? [];
  return copied === node ? suffix : null;
}

export function copiedNameFile(databasePath: string): string {
  const name = `${basename(databasePath, extname(databasePath))}.copied-name`;
  return join(dirname(databasePath), name);
}
