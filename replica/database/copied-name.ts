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

/** Returns whether this host is a clone that must not write anything under its node name. */
export function hasCopiedName(config: {
  readonly db: { readonly path: string };
  readonly replica: { readonly node: string };
}): boolean {
  return cloneSuffixOf(config.db.path, config.replica.node) !== null;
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
