/**
 * Walks a config together with its schema, so that code can handle keys by type instead of by name.
 */
import { z } from "zod";
import { isTable } from "./tables.ts";

/** A config value and its schema. The schema is undefined for an unknown key. */
export interface ConfigValue {
  readonly schema: unknown;
  readonly value: unknown;
  /** Key path of the value, starting at the root of the config. */
  readonly keys: readonly string[];
}

/**
 * Returns a copy of the config with values replaced by `change`. If `change` returns null for a
 * value, the walk descends into that value.
 */
export function mapConfig(
  part: ConfigValue,
  change: (part: ConfigValue) => { readonly value: unknown } | null,
): unknown {
  const { schema, value, keys } = part;
  const changed = change(part);
  if (changed !== null) return changed.value;
  if (isWrapper(schema)) return mapConfig({ schema: schema.unwrap(), value, keys }, change);
  if (schema instanceof z.ZodArray && Array.isArray(value)) {
    return value.map((one: unknown, index) =>
      mapConfig({ schema: schema.element, value: one, keys: [...keys, String(index)] }, change),
    );
  }
  if (schema instanceof z.ZodObject && isTable(value)) {
    const shape = schema.shape as Readonly<Record<string, unknown>>;
    return Object.fromEntries(
      Object.entries(value).map(([name, inner]) => {
        const field = Object.hasOwn(shape, name) ? shape[name] : undefined;
        return [name, mapConfig({ schema: field, value: inner, keys: [...keys, name] }, change)];
      }),
    );
  }
  return value;
}

/** Returns true if `test` matches the schema or any field nested in it. */
export function someField(schema: unknown, test: (schema: unknown) => boolean): boolean {
  if (test(schema)) return true;
  if (isWrapper(schema)) return someField(schema.unwrap(), test);
  if (schema instanceof z.ZodArray) return someField(schema.element, test);
  if (!(schema instanceof z.ZodObject)) return false;
  return Object.values(schema.shape).some((field) => someField(field, test));
}

/** Returns true if the schema expects a table or an array, but the value has another type. */
export function isMisplaced({ schema, value }: ConfigValue): boolean {
  if (schema instanceof z.ZodArray) return !Array.isArray(value);
  return schema instanceof z.ZodObject && !isTable(value);
}

/** Returns the schema inside any optional and default wrappers. */
export function unwrapped(schema: unknown): unknown {
  return isWrapper(schema) ? unwrapped(schema.unwrap()) : schema;
}

/** Returns the value that a key has if it is omitted, or undefined if it has no default. */
export function defaultOf(schema: unknown): unknown {
  if (!isWrapper(schema)) return undefined;
  return schema instanceof z.ZodOptional ? undefined : schema.def.defaultValue;
}

/** Returns the schemas of a table's keys, or an empty map if the schema is not a table. */
export function fieldsOf(schema: unknown): ReadonlyMap<string, z.ZodType> {
  const inner = unwrapped(schema);
  if (!(inner instanceof z.ZodObject)) return new Map();
  return new Map(Object.entries(inner.shape as Record<string, z.ZodType>));
}

/** Returns the schema of a nested key, or undefined if there is no such key. */
export function schemaAt(root: unknown, path: readonly PropertyKey[]): unknown {
  return path.reduce((schema: unknown, key) => {
    const inner = unwrapped(schema);
    return inner instanceof z.ZodArray ? inner.element : fieldsOf(inner).get(String(key));
  }, root);
}

function isWrapper(schema: unknown): schema is z.ZodOptional | z.ZodDefault | z.ZodPrefault {
  return (
    schema instanceof z.ZodOptional ||
    schema instanceof z.ZodDefault ||
    schema instanceof z.ZodPrefault
  );
}
