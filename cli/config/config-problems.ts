/** Formats errors and warnings about config keys, each with its source and the way to fix it. */
import { z } from "zod";
import { closestName } from "#base/text/did-you-mean.ts";
import { findAmbiguousUnits } from "#base/text/duration.ts";
import { syntaxWarnings } from "#model/settings/foreign-syntax.ts";
import { formatLocation, locateKeys } from "#base/text/key-positions.ts";
import { CONFIG_SYNTAX } from "#proxy/config/config-syntax.ts";
import { configFile } from "#proxy/config/config.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { isDurationKey } from "./config-units.ts";
import { fieldsOf, schemaAt, unwrapped } from "./config-values.ts";
import { valueAt } from "./tables.ts";
import { redactedConfig } from "./redacted-config.ts";
import { findProbableSeconds, isListenKey, unitOfKey } from "./typed-values.ts";

/** A config as the operator wrote it. */
interface WrittenConfig {
  readonly file: string;
  /** The text of the file. */
  readonly text: string;
  /** The parsed file, with overrides applied. */
  readonly raw: unknown;
  /** The flag or environment variable that set each overridden key. */
  readonly sourceByKey: ReadonlyMap<string, string>;
}

/** Returns one line for each validation error. */
export function describeIssues(issues: readonly z.core.$ZodIssue[], at: WrittenConfig): string[] {
  const shown = redactedConfig(at.raw);
  const unknownKey = (path: readonly string[]): string =>
    `${locate(path, at)}: unknown key${suggestKey(path) || "; remove it or check its spelling"}`;
  return issues.flatMap((issue) => {
    const path = issue.path.map(String);
    if (issue.code === "unrecognized_keys") {
      return issue.keys.map((name) => unknownKey([...path, name]));
    }
    if (isAppDefault(path) && APP_SETTINGS.nameOf(path[2] ?? "") === null) return unknownKey(path);
    if (issue.code === "custom" && issue.params?.["isComplete"] === true)
      return `${locate(path, at)}: ${issue.message}`;
    const key = path.join(".");
    const found = valueAt(shown, path);
    const what = found === undefined ? "nothing" : JSON.stringify(found);
    return `${at.sourceByKey.get(key) ?? at.file}: ${key}: found ${what}; allowed: ${allowed(issue)}`;
  });
}

/** Returns the warning for an unknown key that `patina agent` ignores. */
export function ignoredKeyWarning(path: readonly string[], at: WrittenConfig): string {
  return `${locate(path, at)}: unknown key, ignored${suggestKey(path)}`;
}

/** Returns a warning for each duration that was probably meant in another unit. */
export function unitWarnings(at: WrittenConfig): string[] {
  return [
    ...findProbableSeconds(at.raw).map(
      ({ keys, count }) =>
        `${locate(keys, at)}: ${count} means ${count} millisecond${count === 1 ? "" : "s"};` +
        ` write "${count}s" for seconds, or "${count}ms" to silence this warning`,
    ),
    ...findAmbiguousUnits(at.raw, isDurationKey).map(
      ({ keys, warning }) => `${locate(keys, at)}: ${warning}`,
    ),
  ];
}

/** Returns a warning for each value of a validated config that is written in another proxy's syntax. */
export function foreignSyntaxWarnings(config: unknown, at: WrittenConfig): string[] {
  return syntaxWarnings(CONFIG_SYNTAX, config).map(
    ({ keys, warning }) => `${locate(keys.map(String), at)}: ${warning}`,
  );
}

/** Returns a warning if an ordinary reboot can outlast the retention of tombstones. */
export function retentionWarnings(seconds: number, at: WrittenConfig): string[] {
  if (seconds === 0 || seconds >= 3_600) return [];
  return [
    `${locate(["replica", "tombstone_retention_secs"], at)}: ${seconds} seconds is less than an` +
      " hour, and a host that is offline for longer must compare all of its rows with a peer;" +
      ' write at least "1h", or remove the key to keep tombstones for 7 days',
  ];
}

/** Formats a key with its source: `file:line:column`, a flag or an environment variable. */
function locate(path: readonly string[], { file, text, sourceByKey }: WrittenConfig): string {
  const key = path.join(".");
  const override = [...sourceByKey].findLast(
    ([other]) => `${other}.`.startsWith(`${key}.`) || key.startsWith(`${other}.`),
  );
  return `${override?.[1] ?? formatLocation(file, locateKeys(text, "toml")(path))}: ${key}`;
}

/** Suggests a similar key in the same table, or the same key in the table where it belongs. */
function suggestKey(path: readonly string[]): string {
  const name = path.at(-1) ?? "";
  const table = schemaAt(configFile, path.slice(0, -1));
  const similar = closestName(
    name,
    isAppDefault(path) ? APP_SETTINGS.names : fieldsOf(table).keys(),
  );
  if (similar !== null) return `; did you mean "${similar}"?`;
  const appDefaults = APP_SETTINGS.names.map((one) => ["proxy", "app_defaults", one]);
  const elsewhere = [...pathsIn(configFile), ...appDefaults].filter(
    // `[global]` repeats the regional sections.
    (other) => other.at(-1) === name && (other[0] !== "global" || path[0] === "global"),
  );
  const names = elsewhere.slice(0, SUGGESTIONS_MAX).map((other) => `"${other.join(".")}"`);
  return names.length === 0 ? "" : `; did you mean ${names.join(" or ")}?`;
}

function pathsIn(schema: unknown): string[][] {
  return [...fieldsOf(schema)].flatMap(([name, field]) => [
    [name],
    ...pathsIn(field).map((inner) => [name, ...inner]),
  ]);
}

function isAppDefault(path: readonly string[]): boolean {
  return path.length === 3 && path[0] === "proxy" && path[1] === "app_defaults";
}

function allowed(issue: z.core.$ZodIssue): string {
  if (issue.code === "invalid_value") {
    return issue.values.map((value) => JSON.stringify(value)).join(", ");
  }
  // A bound without its own message inherits that of the type, such as "a whole number".
  if (/^(a whole number|whole \w+)$/.test(issue.message)) {
    if (issue.code === "too_big" && issue.inclusive === true)
      return `${issue.message}, at most ${issue.maximum}`;
    if (issue.code === "too_small" && issue.inclusive === true)
      return `${issue.message}, at least ${issue.minimum}`;
  }
  if (issue.code !== "invalid_type") return issue.message;
  const name = String(issue.path.at(-1));
  const schema = unwrapped(schemaAt(configFile, issue.path));
  const unit = schema instanceof z.ZodNumber ? unitOfKey(schema, name) : null;
  if (unit !== null) {
    const needsInteger = issue.expected === "int" && !unit.allowed.startsWith("whole");
    return needsInteger ? `whole ${unit.allowed}` : unit.allowed;
  }
  if (isListenKey(name) && issue.expected === "string") return '"host:port" or ":port", in quotes';
  return `a value of type ${issue.expected}`;
}

const SUGGESTIONS_MAX = 4;
