/** Finds the fields of a document that its schema does not have, and suggests the intended ones. */
import { z } from "zod";
import { didYouMean } from "#base/text/did-you-mean.ts";

interface UnknownField {
  /** The field's path, such as `services.0.adress`. */
  readonly path: string;
  /** A suggestion to append to the message, or an empty string. */
  readonly hint: string;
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
      if (field === undefined)
        found.push({
          path: place + key,
          hint: found.length < HINTS_MAX ? hintFor(key, fields) : "",
        });
      else if (isContainer(one)) collect(field, one, `${place}${key}.`, found);
    }
  }
}

function isContainer(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}

function hintFor(key: string, fields: ReadonlyMap<string, Outline>): string {
  // The API adds these fields to the objects that it returns.
  if (PRINTED_FIELDS.has(key)) return "";
  if (key === "via" && fields.has("address")) return "";
  const hint = didYouMean(key, [...fields.keys()]);
  return hint === "" && fields.has("settings")
    ? `; an app's settings belong under "settings"`
    : hint;
}

/** Inspecting Zod's classes is slow, so it is done once per schema. */
const OUTLINES = new WeakMap<z.ZodType, Outline>();
/** Maximum number of suggestions per document, because a client controls the number of fields. */
const HINTS_MAX = 100;

const PRINTED_FIELDS: ReadonlySet<string> = new Set([
  "id",
  "node",
  "cordoned_at",
  "updated_at",
  "resolved_address",
  "empty_rules",
  "unreadable_settings",
]);
