/**
 * Compares the access rules of two versions of an app. Entries are compared as text, so a replaced password
 * or a narrowed network counts as both a weaker and a stricter rule.
 */
import { hash } from "node:crypto";
import { DENY_LISTS, guardedRulesOf } from "#model/rows/route-guards.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { Rule } from "../../../routing/rules/rule-settings.ts";
import { APP_SETTINGS } from "../../filters/settings.ts";

type Column = string | null | undefined;

/** A part of an access rule. */
interface Entry {
  readonly setting: string;
  /** A restriction keeps clients out. An exception admits some of those clients. */
  readonly kind: "restriction" | "exception";
  /** The settings to which the entry belongs. A version without any of them is not compared with it. */
  readonly scope: readonly string[];
}

/** Returns the digests of the entries of a `settings` column's access rules. */
export function accessEntriesOf(column: Column): string[] {
  return [...entriesOf(read(column)).keys()];
}

/**
 * Returns the settings in which `after` may admit a client that `before` keeps out. `edited` has the entries
 * of the version that was edited into `after`. With it, the weakenings that this edit has made are omitted.
 */
export function findWeakened(before: Column, after: Column, edited?: readonly string[]): string[] {
  if ((before ?? "") === (after ?? "")) return [];
  const [old, next] = [read(before), read(after)];
  const [oldEntries, nextEntries] = [entriesOf(old), entriesOf(next)];
  const had = edited && new Set(edited);
  const names = new Set<string>();
  for (const [key, { setting, kind, scope }] of oldEntries) {
    const isLost = kind === "restriction" && !nextEntries.has(key) && isInScope(scope, next);
    if (isLost && had?.has(key) !== true) names.add(setting);
  }
  for (const [key, { setting, kind, scope }] of nextEntries) {
    const isGained = kind === "exception" && !oldEntries.has(key) && isInScope(scope, old);
    if (isGained && had?.has(key) !== false) names.add(setting);
  }
  return [...names];
}

/** Returns whether an app admits only some clients. */
export function isRestricted(
  app: { readonly id: string; readonly settings?: Column } | null,
): boolean {
  return guardedRulesOf(app?.settings).some((name) => !DENY_LISTS.includes(name));
}

type Settings = Readonly<Record<string, unknown>>;

function read(column: Column): Settings {
  return APP_SETTINGS.decodeColumn(column ?? "").stored ?? {};
}

function isInScope(scope: readonly string[], settings: Settings): boolean {
  return scope.length === 0 || scope.some((name) => (settings[name] ?? null) !== null);
}

function entriesOf(settings: Settings): Map<string, Entry> {
  const entries = new Map<string, Entry>();
  const itemsOf = (name: string): unknown[] => [settings[name] ?? []].flat();
  const add = (setting: string, kind: Entry["kind"], items: unknown[], scope: string[] = []) => {
    for (const item of items) {
      const key = hash("sha256", JSON.stringify([setting, item]), "base64url").slice(0, 12);
      entries.set(key, { setting, kind, scope });
    }
  };
  for (const name of ADMITTING_RULES.filter((one) => isInScope([one], settings))) {
    add(name, "restriction", [null]);
    add(name, "exception", itemsOf(name), [name]);
  }
  add("ip_deny", "restriction", itemsOf("ip_deny"));
  if (isInScope(AUTH_RULES, settings)) {
    add("auth_paths", "exception", itemsOf("auth_paths").length > 0 ? [null] : [], AUTH_RULES);
    add("auth_paths", "restriction", itemsOf("auth_paths"), ["auth_paths"]);
    for (const name of ["auth_public_paths", "auth_skip_networks"])
      add(name, "exception", itemsOf(name), AUTH_RULES);
  }
  const rules = itemsOf("routes").filter(isObject) as Rule[];
  const blocks = rules.filter(isBlocking);
  const blocked = blocks.flatMap(pathsOf);
  // A more specific rule is an exception to a block.
  const exceptions = rules.filter(
    (rule) =>
      !isBlocking(rule) &&
      pathsOf(rule).some((path) => blocked.some((one) => path.startsWith(one))),
  );
  add("routes", "restriction", blocks.map(conditionsOf));
  add("routes", "exception", exceptions.map(conditionsOf), ["routes"]);
  return entries;
}

function isBlocking({ respond, redirect, match }: Rule): boolean {
  return (
    respond !== undefined || (redirect !== undefined && (match ?? redirect.path) !== undefined)
  );
}

function pathsOf({ match = [] }: Rule): string[] {
  // SQL can store any value.
  return [match]
    .flat()
    .flatMap((one) => (isObject(one) ? (one.path ?? one.path_prefix ?? []) : []));
}

function conditionsOf(rule: Rule): unknown {
  return [isBlocking(rule), rule.hostnames, rule.listeners, rule.match];
}

const AUTH_RULES = ["basic_auth", "forward_auth"];
/** The rules that keep out every client that their value does not admit. */
const ADMITTING_RULES = [...AUTH_RULES, "ip_allow", "client_certificates"];
