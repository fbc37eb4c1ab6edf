/** Finds the fields of a document that its schema does not have, and suggests the intended ones. */
import { z } from "zod";
import { closestName, didYouMean } from "#base/text/did-you-mean.ts";

interface UnknownField {
  /** The field's path, such as `services.0.adress`. */
  readonly path: string;
  /** A suggestion to append to the message, or an empty string. */
  readonly hint: string;
  /** The API adds this field to the objects that it returns. */
  readonly isPrinted: boolean;
  /** The field is or contains an access rule, which would be lost if the field were ignored. */
  readonly isAccessRule: boolean;
}

/** The fields of an object or the elements of an array. Both are null for any other schema. */
interface Outline {
  readonly fields: ReadonlyMap<string, Outline> | null;
  readonly element: Outline | null;
}

export function unknownFields(schema: z.ZodType, value: unknown): UnknownField[] {
  const found: UnknownField[] = [];
  if (isContainer(value))
    collect(OUTLINES.getOrInsertComputed(schema, outlineOf), value, "", found);
  return found;
}

/** Returns whether a field has the name of an access rule, or contains one. Finding typos is slow. */
export function holdsAccessRule(key: string, value: unknown, findsTypos = true): boolean {
  if (isAccessRuleName(key)) return true;
  const closest = findsTypos ? closestName(key, ACCESS_RULE_NAMES) : null;
  // A shortened or extended name such as `ip` or `client` can mean anything.
  if (closest !== null && Math.abs(closest.length - key.length) <= 2) return true;
  const containers = isContainer(value) ? [value] : [];
  for (const container of containers) {
    for (const [name, inner] of Object.entries(container)) {
      if (isAccessRuleName(name)) return true;
      if (isContainer(inner)) containers.push(inner);
    }
  }
  return false;
}

export function isAccessRuleName(name: string): boolean {
  return ACCESS_RULE_PATTERN.test(name);
}

function outlineOf(schema: z.core.$ZodType): Outline {
  if (schema instanceof z.ZodDefault) return outlineOf(schema.unwrap());
  if (schema instanceof z.ZodArray) return { fields: null, element: outlineOf(schema.element) };
  if (!(schema instanceof z.ZodObject)) return { fields: null, element: null };
  const shape = Object.entries<z.ZodType>(schema.shape);
  return { fields: new Map(shape.map(([key, field]) => [key, outlineOf(field)])), element: null };
}

function collect(
  { fields, element }: Outline,
  value: object,
  place: string,
  found: UnknownField[],
): void {
  if (Array.isArray(value)) {
    if (element === null) return;
    for (const [index, one] of value.entries())
      if (isContainer(one)) collect(element, one, `${place}${index}.`, found);
  } else if (fields !== null) {
    for (const key of Object.keys(value)) {
      const field = fields.get(key);
      const one = (value as Record<string, unknown>)[key];
      if (field === undefined) {
        const isPrinted = PRINTED_FIELDS.has(key) || (key === "via" && fields.has("address"));
        const isAccessRule = !isPrinted && holdsAccessRule(key, one, found.length < HINTS_MAX);
        const hasHint = !isPrinted && found.length < HINTS_MAX;
        const hint = hasHint ? hintFor(key, fields, isAccessRule) : "";
        found.push({ path: place + key, hint, isPrinted, isAccessRule });
      } else if (isContainer(one)) collect(field, one, `${place}${key}.`, found);
    }
  }
}

function isContainer(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}

function hintFor(key: string, fields: ReadonlyMap<string, Outline>, isAccessRule: boolean): string {
  if (isAccessRule && !fields.has("settings"))
    return `; an access rule belongs under "settings" of the app`;
  const hint = didYouMean(key, [...fields.keys()]);
  return hint === "" && fields.has("settings")
    ? `; an app's settings belong under "settings"`
    : hint;
}

/** Inspecting Zod's classes is slow, so it is done once per schema. */
const OUTLINES = new WeakMap<z.ZodType, Outline>();
/** Maximum number of suggestions per document, because a client controls the number of fields. */
const HINTS_MAX = 100;

/** Repeats `ACCESS_SETTINGS`, because the threads that parse bodies do not load the filters. */
const ACCESS_RULE_NAMES = [
  "auth_from",
  "auth_paths",
  "auth_public_paths",
  "auth_skip_networks",
  "basic_auth",
  "client_certificates",
  "forward_auth",
  "ip_allow",
  "ip_deny",
  "maintenance",
  "pause",
  "rate_limits",
  "replay_from",
  "route_from",
  "routes",
];
const ACCESS_RULE_PATTERN = new RegExp(
  `^(?:${ACCESS_RULE_NAMES.join("|").replaceAll("_", "[-_]?")})$`,
  "i",
);

const PRINTED_FIELDS: ReadonlySet<string> = new Set([
  "id",
  "node",
  "cordoned_at",
  "suspended",
  "drained",
  "updated_at",
  "resolved_address",
  // Hosts of 0.8 return this field.
  "empty_rules",
  "unreadable_settings",
]);
