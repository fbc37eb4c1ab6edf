/** Reads a process's schema files: first Patina's own tables, then the operator's. */
import { basename, join } from "node:path";
import { fileURLToPath } from "node:url";
import { errorText, PatinaError } from "#base/errors.ts";
import { readSchemaFolder } from "#replica/database/schema-folder.ts";
import { SERVICE_TABLES } from "../../control/services.ts";

/** A schema file's name, as shown in messages, and its SQL. */
export interface SchemaSource {
  readonly name: string;
  readonly text: string;
  /** Whether the file is part of Patina. Defaults to false. */
  readonly isOwn?: boolean;
}

/**
 * The directory with the global cluster's schema files, which add to or replace Patina's own
 * tables.
 */
export const GLOBAL_SCHEMA = fileURLToPath(
  new URL("../../../replica/schema/global/", import.meta.url),
);

/**
 * Reads Patina's own schema, followed by the given `.sql` files and directories. Throws
 * `CONFIG_UNREADABLE` if one cannot be read.
 */
export function readSchemaFiles(paths: readonly string[]): SchemaSource[] {
  const others = new Set(readSchemaPaths(paths, "db.schema_paths"));
  const tables = [...readOwnFiles()].map(([name, text]) => {
    const global = [...others].find((one) => one.name === join(GLOBAL_SCHEMA, name));
    if (global !== undefined) others.delete(global);
    return { name, text: global?.text ?? text, isOwn: true };
  });
  return [...tables, ...others];
}

/**
 * Reads only the given `.sql` files and directories. Throws `CONFIG_UNREADABLE` with a message that
 * starts with `what`.
 */
export function readSchemaPaths(paths: readonly string[], what: string): SchemaSource[] {
  return paths.flatMap((path) => {
    try {
      return readSchemaFolder(path);
    } catch (error) {
      throw new PatinaError("CONFIG_UNREADABLE", `${what}: ${errorText(error)}`, {
        cause: error,
      });
    }
  });
}

/**
 * Returns the SQL of the replica's and the control services' tables, by file name. The names have no
 * directory, so that a table's recorded source does not depend on where Patina is installed.
 */
function readOwnFiles(): ReadonlyMap<string, string> {
  const builtIn = new URL("../../../replica/schema/", import.meta.url);
  const paths = [builtIn, ...SERVICE_TABLES.map(({ schema }) => schema)].map((url) =>
    fileURLToPath(url),
  );
  const files = readSchemaPaths(paths, "Patina's own tables");
  return new Map(files.map(({ name, text }) => [basename(name), text]));
}
