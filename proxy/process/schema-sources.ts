/** The schema files of a process: Patina's own tables first, then the operator's. */
import { basename, join } from "node:path";
import { fileURLToPath } from "node:url";
import { errorText, PatinaError } from "#base/errors.ts";
import { readSchemaFolder } from "../../replica/database/schema-folder.ts";

/** One file: what messages call it, and its SQL. */
export interface SchemaSource {
  readonly name: string;
  readonly text: string;
  /** Patina's own. Default false. */
  readonly isOwn?: boolean;
}

/** The folder of what the global cluster has beside Patina's own tables, or in their place. */
export const GLOBAL_SCHEMA = fileURLToPath(
  new URL("../../replica/schema/global/", import.meta.url),
);

/** Reads files and folders of `.sql`. Throws `CONFIG_UNREADABLE` for one that cannot be read. */
export function readSchemaFiles(paths: readonly string[]): SchemaSource[] {
  const own = fileURLToPath(new URL("../../replica/schema/", import.meta.url));
  const others = new Set(readSchemaPaths(paths, "db.schema_paths"));
  // What the tables are said to come from must not change with where Patina is installed.
  const tables = readSchemaPaths([own], "Patina's own tables").map(({ name: path, text }) => {
    const name = basename(path);
    const global = [...others].find((one) => one.name === join(GLOBAL_SCHEMA, name));
    if (global !== undefined) others.delete(global);
    return { name, text: global?.text ?? text, isOwn: true };
  });
  return [...tables, ...others];
}

/** Reads files and folders of `.sql` alone. Throws `CONFIG_UNREADABLE`, whose text begins with `what`. */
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
