/**
 * Expands `${NAME}` and `${NAME:-default}` in the files that have `expand_env: true`. Other files keep such
 * text as it is. Expansion follows parsing, so a variable's value cannot change the structure of a file.
 */
import { flag, isObject } from "#model/settings/setting-values.ts";
import type { Path, Reject } from "../sites/site-types.ts";

export interface Environment {
  /** The entries of `sources.files.env`, or null if there is no config to compare with. */
  readonly allowed: readonly string[] | null;
  readonly values: Readonly<Record<string, string | undefined>>;
  /** True for a check, whose environment is not the host's. A missing value is then only a warning. */
  readonly isOffline?: boolean;
}

interface Reporter {
  readonly reject: Reject;
  readonly warn: Reject;
  /** Receives the position of each string that still has a reference, and therefore cannot be validated. */
  readonly onUnresolved: (path: Path) => void;
}

/** The top-level key that turns expansion on. */
export const EXPAND_KEY = "expand_env";

/** Returns whether a file's top-level value turns expansion on. */
export function wantsExpansion(top: unknown): boolean {
  return isObject(top) && flag.read(top[EXPAND_KEY]) === true;
}

/** Returns a suffix for a message about the value at `path` in a file without expansion, or an empty string. */
export function expansionHint(top: unknown, path: Path): string {
  let value = top;
  for (const key of path) if (isContainer(value)) value = Reflect.get(value, key);
  const hasReference = [value]
    .flat()
    .some((one) => typeof one === "string" && /\$\{[A-Za-z_]/.test(one));
  return hasReference
    ? `; to use environment variables, add ${EXPAND_KEY}: true to a watched file`
    : "";
}

/** Returns a copy of a file's top-level value in which all references are replaced. */
export function expandEnvironment(
  top: unknown,
  environment: Environment,
  report: Reporter,
): unknown {
  const visit = (value: unknown, path: Path): unknown => {
    if (typeof value === "string") return expandText(value, path, environment, report);
    if (!isContainer(value)) return value;
    return Array.isArray(value)
      ? value.map((item, at) => visit(item, [...path, at]))
      : Object.fromEntries(Object.entries(value).map((entry) => visitField(entry, path)));
  };
  const visitField = ([key, value]: [string, unknown], path: Path): [string, unknown] => {
    if (key.includes("${")) {
      report.reject([...path, key], "variables work in values, not in keys");
      report.onUnresolved([...path, key]);
    }
    // A template is expanded where it is used.
    return [key, path.length === 0 && key.startsWith("x-") ? value : visit(value, [...path, key])];
  };
  return visit(top, []);
}

function expandText(text: string, path: Path, environment: Environment, report: Reporter): string {
  const { allowed, values, isOffline = false } = environment;
  return text.replaceAll(REFERENCE, (written, name?: string, fallback?: string) => {
    if (written === "$${") return "${";
    if (name === undefined) {
      report.reject(path, "expected ${NAME} or ${NAME:-default}; write $${ for a literal ${");
    } else if (allowed?.some((entry) => isAllowedBy(entry, name)) === false) {
      report.reject(
        path,
        `the variable ${name} is not allowed; add it to sources.files.env in the config`,
      );
    } else {
      // An empty value counts as unset, because it could turn a list such as `ip_deny` off.
      const value = (Object.hasOwn(values, name) && values[name]) || fallback;
      if (value !== undefined) return value;
      if (isOffline)
        report.warn(
          path,
          `this value is not checked, because the variable ${name} is not available here`,
        );
      else
        report.reject(
          path,
          `the variable ${name} is unset or empty; set it in the service's environment, and restart Patina`,
        );
    }
    report.onUnresolved(path);
    return written;
  });
}

function isAllowedBy(entry: string, name: string): boolean {
  return entry.endsWith("*") ? name.startsWith(entry.slice(0, -1)) : entry === name;
}

/** Excludes the dates that TOML and YAML can contain. */
function isContainer(value: unknown): value is object {
  return typeof value === "object" && value !== null && !(value instanceof Date);
}

const REFERENCE = /\$\$\{|\$\{(?:([A-Za-z_]\w*)(?::-([^{}]*))?\})?/g;
