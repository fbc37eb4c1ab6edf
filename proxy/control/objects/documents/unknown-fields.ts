/** Finds the fields of a document that its schema does not have, and suggests the intended ones. */
import { z } from "zod";
import { didYouMean } from "#base/did-you-mean.ts";

export interface UnknownField {
  /** The field's path, such as `services.0.adress`. */
  readonly path: string;
  /** A suggestion to append to the message, or an empty string. */
  readonly hint: string;
}

export function unknownFields(schema: z.ZodType, value: unknown): UnknownField[] {
  const found: UnknownField[] = [];
  collect(schema, value, "", found);
  return found;
}

function collect(schema: z.ZodType, value: unknown, place: string, found: UnknownField[]): void {
  if (typeof value !== "object" || value === null) return;
  const inner = unwrapped(schema);
  if (Array.isArray(value)) {
    if (!(inner instanceof z.ZodArray)) return;
    for (const [index, one] of value.entries())
      collect(inner.element as z.ZodType, one, `${place}${index}.`, found);
  } else if (inner instanceof z.ZodObject) {
    const shape = inner.shape as Record<string, z.ZodType>;
    for (const [key, one] of Object.entries(value)) {
      const field = Object.hasOwn(shape, key) ? shape[key] : undefined;
      if (field !== undefined) collect(field, one, `${place}${key}.`, found);
      else
        found.push({
          path: place + key,
          hint: found.length < HINTS_MAX ? hintFor(key, shape) : "",
        });
    }
  }
}

function hintFor(key: string, shape: object): string {
  // The API adds these fields to the objects that it returns.
  if (["id", "node", "cordoned_at", "updated_at", "resolved_address"].includes(key)) return "";
  const hint = didYouMean(key, Object.keys(shape));
  return hint === "" && "settings" in shape ? `; an app's settings belong under "settings"` : hint;
}

function unwrapped(schema: z.ZodType): z.ZodType {
  return schema instanceof z.ZodDefault ? unwrapped(schema.unwrap() as z.ZodType) : schema;
}

/** Maximum number of suggestions per document, because a client controls the number of fields. */
const HINTS_MAX = 100;
