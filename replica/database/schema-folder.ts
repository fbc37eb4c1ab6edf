/** Reads schema files from disk, either a single file or all files in a directory. */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { decodeUserText } from "#base/text/user-text.ts";
import type { SchemaFile } from "../store/schema/schema-files.ts";

/**
 * Reads the file at `path`, whatever its extension, or the `.sql` files (in any letter case) of the
 * directory at `path`, sorted by name. Each result's `name` is its path. Throws an `Error` that
 * names the unreadable file.
 */
export function readSchemaFolder(path: string): SchemaFile[] {
  if (!statSync(path).isDirectory()) return [readFile(path)];
  const names = readdirSync(path).filter((name) => SCHEMA_FILE.test(name));
  return names.toSorted().map((name) => readFile(join(path, name)));
}

function readFile(path: string): SchemaFile {
  return { name: path, text: decodeUserText(readFileSync(path), path) };
}

/**
 * Matches `.sql` files, except those that macOS (`._a.sql`) and Emacs (`.#a.sql`) create next to a
 * file.
 */
const SCHEMA_FILE = /^(?!\.[_#]).*\.sql$/i;
