/** Builds readers for structured settings, such as a list of rules, that can locate an invalid value. */
import { isObject, type ValueProblem, type ValueReader } from "./setting-values.ts";

type Shape = Readonly<Record<string, ValueReader<unknown>>>;
type ValueOf<Reader> = Reader extends ValueReader<infer Value> ? Value : never;

type Fields<Readers extends Shape, Required extends keyof Readers = never> = {
  readonly [Name in Required]: ValueOf<Readers[Name]>;
} & { readonly [Name in Exclude<keyof Readers, Required>]?: ValueOf<Readers[Name]> };

interface FieldRules<Readers extends Shape, Required extends keyof Readers> {
  readonly required?: readonly Required[];
  /** Checks the fields against each other. Returns what is allowed instead, or null if they are valid. */
  readonly check?: (value: Fields<Readers, Required>) => string | null;
}

/** Reads an object with known keys, and normalizes their order. A null value means that a key is absent. */
export function fields<Readers extends Shape, Required extends keyof Readers & string = never>(
  readers: Readers,
  { required = [], check }: FieldRules<Readers, Required> = {},
): ValueReader<Fields<Readers, Required>> {
  const names = Object.keys(readers);
  const allowed = `an object with the keys ${names.join(", ")}`;
  const properties = Object.fromEntries(
    Object.entries(readers).map(([name, reader]) => [name, reader.jsonSchema]),
  );
  const jsonSchema = { type: "object", properties, required };
  return structured({ allowed, jsonSchema }, (written) => {
    if (!isObject(written)) return new Invalid(written, allowed);
    const present = Object.keys(written);
    const unknown = present.find((name) => !Object.hasOwn(readers, name));
    if (unknown !== undefined) return new Invalid(unknown, `a key: ${names.join(", ")}`, [unknown]);
    const value: Record<string, unknown> = {};
    // Large settings consist of many objects with a single key, which needs no ordering.
    for (const name of present.length <= 1 && required.length === 0 ? present : names) {
      const reader = readers[name] as ValueReader<unknown>;
      const raw = written[name] ?? undefined;
      if (raw === undefined && !required.includes(name as Required)) continue;
      value[name] = reader.read(raw);
      if (value[name] === undefined) return invalidPart(name, reader, raw);
    }
    const conflict = check?.(value as Fields<Readers, Required>) ?? null;
    return conflict === null
      ? (value as Fields<Readers, Required>)
      : new Invalid(written, conflict);
  });
}

/** Reads an array. A single item is accepted in place of an array of one. */
export function listOf<Item>(
  reader: ValueReader<Item>,
  lengthMax: number,
  check?: (items: readonly Item[]) => string | null,
): ValueReader<readonly Item[]> {
  const allowed = `a list of at most ${lengthMax} items, each ${reader.allowed}`;
  const items = reader.jsonSchema;
  const jsonSchema = { anyOf: [{ type: "array", items }, items] };
  return structured({ allowed, jsonSchema }, (written) => {
    const raws: readonly unknown[] = Array.isArray(written) ? written : [written];
    if (raws.length > lengthMax) return new Invalid(`${raws.length} items`, allowed);
    const items: Item[] = [];
    for (const raw of raws) {
      const item = reader.read(raw);
      if (item === undefined) return invalidPart(items.length, reader, raw);
      items.push(item);
    }
    const conflict = check?.(items) ?? null;
    return conflict === null ? items : new Invalid(written, conflict);
  });
}

/** Reads an object whose keys the user chooses, and sorts them. */
export function mapOf<Item>(
  keys: ValueReader<string>,
  values: ValueReader<Item>,
  sizeMax: number,
): ValueReader<Readonly<Record<string, Item>>> {
  const allowed = `an object with at most ${sizeMax} keys, each ${keys.allowed}`;
  const jsonSchema = { type: "object", additionalProperties: values.jsonSchema };
  return structured({ allowed, jsonSchema }, (written) => {
    if (!isObject(written) || Object.keys(written).length > sizeMax)
      return new Invalid(written, allowed);
    const entries: [string, Item][] = [];
    for (const [typed, raw] of Object.entries(written)) {
      const [key, item] = [keys.read(typed), values.read(raw)];
      if (key === undefined) return invalidPart(typed, keys, typed);
      if (item === undefined) return invalidPart(typed, values, raw);
      entries.push([key, item]);
    }
    return Object.fromEntries(entries.toSorted(([one], [other]) => (one < other ? -1 : 1)));
  });
}

/** Reads a string that matches a pattern after `normalize`. The pattern must run in linear time. */
export function textLike(
  pattern: Pick<RegExp, "test">,
  allowed: string,
  normalize = (text: string): string => text,
): ValueReader<string> {
  return {
    allowed,
    jsonSchema: { type: "string" },
    read(written) {
      const isNumber = typeof written === "number" || typeof written === "bigint";
      if (typeof written !== "string" && !isNumber) return undefined;
      const text = normalize(String(written));
      return pattern.test(text) ? text : undefined;
    },
  };
}

/** Reads the ID of an app, a service or a rule. */
export const id = textLike(
  /^[A-Za-z0-9][\w.:-]{0,127}$/,
  "an ID of 1 to 128 letters, digits, . _ : -",
);

/** Returns the position of the invalid part of a value that `reader` has rejected. */
export function locateProblem(reader: ValueReader<unknown>, written: unknown): ValueProblem {
  return reader.locate?.(written) ?? new Invalid(written, reader.allowed);
}

class Invalid implements ValueProblem {
  readonly found: unknown;
  readonly allowed: string;
  readonly path: readonly (string | number)[];

  constructor(found: unknown, allowed: string, path: readonly (string | number)[] = []) {
    this.found = found;
    this.allowed = allowed;
    this.path = path;
  }
}

function invalidPart(key: string | number, reader: ValueReader<unknown>, raw: unknown): Invalid {
  const { found, allowed, path } = locateProblem(reader, raw);
  return new Invalid(found, allowed, [key, ...path]);
}

function structured<Value>(
  description: Pick<ValueReader<Value>, "allowed" | "jsonSchema">,
  parse: (written: unknown) => Value | Invalid,
): ValueReader<Value> {
  return {
    ...description,
    read(written) {
      const value = parse(written);
      return value instanceof Invalid ? undefined : value;
    },
    locate(written) {
      const value = parse(written);
      return value instanceof Invalid ? value : undefined;
    },
  };
}
