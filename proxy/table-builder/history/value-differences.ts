/** Finds the parts in which two values differ, and shortens them for the history without secrets. */
import { isObject } from "#model/settings/setting-values.ts";
import { redactSetting } from "../../filters/redacted-settings.ts";
import { APP_SETTINGS } from "../../filters/settings.ts";
import { truncate } from "../views/setting-text.ts";
import type { HistoryEntry } from "../views/view-schemas.ts";

export type Field = HistoryEntry["fields"][number];

/** A part of a setting. Undefined stands for an absent value. */
interface Part {
  readonly path: readonly string[];
  readonly old: unknown;
  readonly now: unknown;
}

/** Yields a changed setting as one field if that shows the change, and otherwise a field for each changed part. */
export function* settingDifferences(name: string, part: Part): Generator<Field> {
  const [old = null, now = null] = [part.old, part.now].map((value) =>
    value === undefined ? null : redactedText(name, part.path, value),
  );
  const isClear = old !== now && [old, now].every((text) => (text?.length ?? 0) <= LENGTH_MAX);
  // The keys of an unknown setting, and of values that are nested too deeply, are secret too.
  const mayDescend = APP_SETTINGS.nameOf(name) !== null && part.path.length < DEPTH_MAX - 1;
  const inner = isClear || !mayDescend ? null : changedPartsOf(part);
  if (inner === null) yield excerptOf(name, old, now, part.path.join("."));
  else for (const one of inner) yield* settingDifferences(name, one);
}

/** Returns a field with the window of both texts that contains their first difference. */
export function excerptOf(name: string, old: string | null, now: string | null, path = ""): Field {
  let start = 0;
  if (
    old !== null &&
    now !== null &&
    old !== now &&
    Math.max(old.length, now.length) > LENGTH_MAX
  ) {
    while (old[start] === now[start]) start += 1;
    start = start < LENGTH_MAX - CONTEXT_LENGTH ? 0 : start - CONTEXT_LENGTH;
  }
  const windowOf = (text: string | null): string | null =>
    text && truncate(start === 0 ? text : `...${text.slice(start)}`, LENGTH_MAX).toWellFormed();
  return {
    name: truncate(name, LENGTH_MAX),
    ...(path !== "" && { path: truncate(path, LENGTH_MAX) }),
    old: windowOf(old),
    new: windowOf(now),
  };
}

/** Compares JSON values. It limits the depth, because SQL can store JSON that overflows the stack. */
export function isSame(one: unknown, other: unknown, depthLeft = DEPTH_MAX): boolean {
  if (typeof one !== "object" || typeof other !== "object" || one === null || other === null) {
    return one === other;
  }
  if (depthLeft === 0) return false;
  if (Array.isArray(one) && Array.isArray(other))
    return (
      one.length === other.length && one.every((item, at) => isSame(item, other[at], depthLeft - 1))
    );
  const keys = Object.keys(one);
  if (keys.length !== Object.keys(other).length) return false;
  return keys.every((key) => isSame(Reflect.get(one, key), Reflect.get(other, key), depthLeft - 1));
}

/** Returns null unless both values are lists, or both are objects. */
function changedPartsOf({ path, old, now }: Part): Iterable<Part> | null {
  if (Array.isArray(old) && Array.isArray(now)) return changedItemsOf(path, old, now);
  if (!isObject(old) || !isObject(now)) return null;
  const own = (object: typeof old, key: string) =>
    Object.hasOwn(object, key) ? object[key] : undefined;
  return new Set([...Object.keys(old), ...Object.keys(now)])
    .values()
    .map((key) => ({ path: [...path, key], old: own(old, key), now: own(now, key) }))
    .filter((part) => !isSame(part.old, part.now));
}

/** Aligns two lists, so that an inserted or removed item does not appear to change the items after it. */
function* changedItemsOf(
  path: Part["path"],
  old: readonly unknown[],
  now: readonly unknown[],
): Generator<Part> {
  const follows = (list: readonly unknown[], at: number, item: unknown): boolean =>
    list.slice(at + 1, at + 1 + LOOKAHEAD).some((one) => isSame(one, item));
  for (let from = 0, to = 0; from < old.length || to < now.length;) {
    const isEqual = isSame(old[from], now[to]);
    const isAdded = !isEqual && follows(now, to, old[from]);
    const isRemoved = !isEqual && follows(old, from, now[to]);
    const at = isRemoved || to >= now.length ? from : to;
    const before = isAdded && !isRemoved ? undefined : old[from++];
    const after = isRemoved ? undefined : now[to++];
    if (!isEqual) yield { path: [...path, String(at)], old: before, now: after };
  }
}

/** Redacts a part below its path, because the keys above a value decide whether it is secret. */
function redactedText(name: string, path: Part["path"], value: unknown): string {
  const nested = path.reduceRight((inner, key) => ({ [key]: inner }), value);
  // Redacting thousands of rules would block the table thread. Each part needs at least one character.
  const redacted = redactSetting(name, nested, path.length + LENGTH_MAX);
  return JSON.stringify(
    path.reduce((outer, key) => (isObject(outer) ? outer[key] : outer), redacted),
  );
}

/** Maximum length of a name or a value. */
const LENGTH_MAX = 120;
/** Number of characters that precede a difference in a long text. */
const CONTEXT_LENGTH = 30;
/** Number of list items that are searched for the end of an insertion or a removal. */
const LOOKAHEAD = 16;
const DEPTH_MAX = 8;
