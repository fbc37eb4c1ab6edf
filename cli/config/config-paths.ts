/**
 * Makes the paths in a config absolute. It finds them by their `path` type in the schema, so new
 * keys are handled automatically.
 */
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { isStandardOutput } from "#base/standard-output.ts";
import { configFile, type PatinaConfig } from "#proxy/config/config.ts";
import { path, pathOrStdout, pathOrUrl } from "#replica/config-fields.ts";
import { mapConfig } from "./config-values.ts";
import { expandPath } from "./typed-path.ts";

/** An error or warning about the path in one config key. */
export interface PathRemark {
  readonly key: string;
  readonly found: string;
  readonly text: string;
}

/**
 * Expands `~` and variables, and resolves relative paths against `folder`. URLs, such as an S3
 * checkpoint target, are not changed.
 */
export function withAbsolutePaths(
  config: PatinaConfig,
  folder: string,
): {
  readonly config: PatinaConfig;
  readonly problems: readonly PathRemark[];
  readonly warnings: readonly PathRemark[];
} {
  const problems: PathRemark[] = [];
  const warnings: PathRemark[] = [];
  const absolute = (found: string, key: string): string => {
    if (/^\w+:\/\//.test(found)) return found;
    const asWritten = resolve(folder, found);
    const expanded = expandPath(found);
    if (expanded.ok && expanded.value === found) return asWritten;
    // Prefer the literal path if it exists, so that existing data is not abandoned.
    if (existsSync(asWritten)) {
      warnings.push({
        key,
        found,
        text: `not expanded, because the literal path ${asWritten} exists`,
      });
      return asWritten;
    }
    if (expanded.ok) return resolve(folder, expanded.value);
    problems.push({ key, found, text: expanded.error });
    return asWritten;
  };
  const changed = mapConfig(
    { schema: configFile, value: config, keys: [] },
    ({ schema, value, keys }) => {
      const isFile = schema === pathOrStdout && !isStandardOutput(value as string);
      const isPath = schema === path || schema === pathOrUrl || isFile;
      if (!isPath || typeof value !== "string") return null;
      const key = keys.join(".");
      const resolved = absolute(value, key);
      // With a trailing slash, only a directory exists.
      if (DATABASE_KEYS.includes(key) && existsSync(`${resolved}/`)) {
        const text = `a file, but ${resolved} is a directory; add a file name to the path`;
        problems.push({ key, found: value, text });
      }
      return { value: resolved };
    },
  );
  return { config: changed as PatinaConfig, problems, warnings };
}

const DATABASE_KEYS = ["db.path", "global.db.path"];
