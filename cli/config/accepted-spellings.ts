/**
 * Widens the JSON Schema of a value's usual form to every spelling that files may use. The parsers accept
 * numbers and flags in quotes, keywords in any case, a list as one string, and null for an absent field.
 */
import { ignoringCase } from "./json-schema.ts";

export interface Schema {
  readonly type?: string | readonly string[];
  readonly enum?: readonly unknown[];
  readonly anyOf?: readonly Schema[];
  readonly items?: Schema;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly required?: readonly string[];
  readonly additionalProperties?: Schema | boolean;
  readonly [keyword: string]: unknown;
}

export function withAllSpellings(schema: Schema): Schema {
  if (schema["$ref"] !== undefined) return schema;
  const { description, ...rest } = schema;
  const forms = formsOf(rest);
  const isText = forms.includes(TEXT);
  return { description, anyOf: [...new Set(forms), ...(isText ? [] : [VARIABLE])] };
}

/** Returns the pattern of a setting's other names, which differ in case, dashes and underscores. */
export function otherNamesOf(name: string): string {
  const letters = name
    .replaceAll("_", "")
    .replaceAll(/./g, (letter) => `${ignoringCase(letter)}[-_]*`);
  return `^(?!${name}$)[-_]*${letters}$`;
}

function formsOf(schema: Schema): Schema[] {
  if (schema.anyOf !== undefined) return schema.anyOf.flatMap(formsOf);
  if (schema.enum !== undefined) {
    const words = schema.enum.filter((one) => typeof one === "string");
    return [{ enum: schema.enum }, wordsInAnyCase(words)];
  }
  if (schema.type === undefined) return [schema];
  return [schema.type].flat().flatMap((type): Schema[] => {
    if (type === "object") return [objectOf(schema)];
    if (type === "array") {
      const { items = {} } = schema;
      const list = { type, items: withAllSpellings(items) };
      return items.type === "string" ? [list, TEXT, NUMBER] : [list];
    }
    if (type === "boolean") return [{ type }, { enum: [0, 1] }, wordsInAnyCase(FLAG_WORDS)];
    if (type === "string") return [TEXT, NUMBER];
    if (type === "null") return [NULL];
    const { minimum, maximum } = schema;
    return [{ type: "number", minimum, maximum }, QUOTED_NUMBER];
  });
}

function objectOf(schema: Schema): Schema {
  const { properties, required = [], additionalProperties: values } = schema;
  if (properties === undefined) {
    if (typeof values !== "object") return { type: "object" };
    // A header's value can be any scalar, and `false` removes the header in TOML.
    const anyOf = [
      values,
      ...([values.type].flat().includes("string") ? [{ type: "boolean" }] : []),
    ];
    return { type: "object", additionalProperties: withAllSpellings({ anyOf }) };
  }
  const fields = Object.entries(properties).map(([name, field]) => {
    if (required.includes(name) || field["$ref"] !== undefined)
      return [name, withAllSpellings(field)];
    return [name, withAllSpellings({ description: field["description"], anyOf: [field, NULL] })];
  });
  return { ...schema, properties: Object.fromEntries(fields), additionalProperties: false };
}

function wordsInAnyCase(words: readonly string[]): Schema {
  return { type: "string", pattern: `^ *(${ignoringCase(words.join("|"))}) *$` };
}

const FLAG_WORDS = ["true", "on", "yes", "1", "false", "off", "no", "0"];
const TEXT = { type: "string" };
const NUMBER = { type: "number" };
const NULL = { type: "null" };
const QUOTED_NUMBER = { type: "string", pattern: "^ *[0-9][0-9. ]*$" };
/** A file with `expand_env` can have a variable instead of any string. */
const VARIABLE = { type: "string", pattern: "\\$\\{" };
