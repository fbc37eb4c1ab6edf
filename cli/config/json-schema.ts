/**
 * Generates a JSON Schema for the config file, for editors and linters. It describes values as they
 * may be written, including units. Rules that involve several keys are left to `patina check`.
 */
import { z } from "zod";
import { configFile } from "#proxy/config/config.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { DURATION_PATTERN } from "./config-units.ts";
import { defaultOf, fieldsOf, unwrapped } from "./config-values.ts";
import { isTable } from "./tables.ts";
import { isListenKey, unitOfKey } from "./typed-values.ts";

type JsonSchema = Readonly<Record<string, unknown>>;

/** Returns the schema in draft 7, which has the widest support among TOML editors. */
export function configJsonSchema(): JsonSchema {
  return {
    $schema: "http://json-schema.org/draft-07/schema#",
    title: "Patina config file",
    ...valueSchema(configFile, ""),
    definitions: { duration: textWithUnit(DURATION_PATTERN) },
  };
}

function keySchema(field: z.ZodType, name: string): JsonSchema {
  const description = field.description ?? (unwrapped(field) as z.ZodType).description;
  const preset = defaultOf(field);
  return {
    ...(description === undefined ? {} : { description }),
    ...(preset === undefined || isTable(preset) ? {} : { default: preset }),
    ...(name === "app_defaults" ? appDefaultsSchema() : valueSchema(field, name)),
  };
}

function valueSchema(field: unknown, name: string): JsonSchema {
  const schema = unwrapped(field) as z.ZodType;
  if (schema instanceof z.ZodObject) return tableSchema(schema);
  if (schema instanceof z.ZodPipe) return valueSchema(schema.in, name);
  if (schema instanceof z.ZodUnion) {
    return { anyOf: schema.options.map((option) => valueSchema(option, name)) };
  }
  if (schema instanceof z.ZodRecord) {
    return { type: "object", additionalProperties: valueSchema(schema.valueType, name) };
  }
  if (schema instanceof z.ZodArray)
    return { type: "array", items: valueSchema(schema.element, name) };
  // Formats are omitted, because validators disagree about them.
  const {
    $schema: _draft,
    description: _description,
    format: _format,
    ...exact
  } = z.toJSONSchema(schema, { io: "input", target: "draft-7", unrepresentable: "any" });
  const caseless = (schema._zod.def.checks ?? [])
    .map((check) => (check._zod.def as { pattern?: RegExp }).pattern)
    .find((pattern) => pattern?.ignoreCase === true);
  if (caseless !== undefined) exact.pattern = ignoringCase(caseless.source);
  const others = otherSpellings(schema, name);
  return others.length === 0 ? exact : { anyOf: [exact, ...others] };
}

function tableSchema(schema: z.ZodObject): JsonSchema {
  const fields = [...fieldsOf(schema)];
  const required = fields.filter(([, field]) => !field.safeParse(undefined).success);
  return {
    type: "object",
    properties: Object.fromEntries(fields.map(([name, field]) => [name, keySchema(field, name)])),
    ...(required.length === 0 ? {} : { required: required.map(([name]) => name) }),
    additionalProperties: false,
  };
}

/** Describes the forms that `withCanonicalValues` converts. */
function otherSpellings(schema: z.ZodType, name: string): JsonSchema[] {
  const unit = unitOfKey(schema, name);
  if (unit?.pattern === DURATION_PATTERN) return [{ $ref: "#/definitions/duration" }];
  if (unit !== null) return [textWithUnit(unit.pattern)];
  if (isListenKey(name)) return [text(":[0-9]{1,5}")];
  if (!(schema instanceof z.ZodEnum)) return [];
  const words = schema.options.map(String);
  const numbers = words.map(Number).filter(Number.isFinite);
  const anyCase = text(ignoringCase(words.join("|").replaceAll(".", "[.]")));
  return numbers.length === 0 ? [anyCase] : [anyCase, { enum: numbers }];
}

function textWithUnit(pattern: string): JsonSchema {
  return text(`[0-9]+|${ignoringCase(pattern)}`);
}

function text(pattern: string): JsonSchema {
  return { type: "string", pattern: `^(${pattern})$` };
}

/** Rewrites a lower-case pattern to match either case, because JSON Schema patterns have no flags. */
export function ignoringCase(pattern: string): string {
  return pattern.replaceAll(/\\.|\[[^\]]*\]|[a-z]/g, (part) => {
    if (part.startsWith("\\")) return part;
    const set = part.replace(/^\[(.*)\]$/, "$1");
    const both = set.replaceAll(/(?<!\\)[a-z](?:-[a-z])?/g, (range) => range + range.toUpperCase());
    return `[${both}]`;
  });
}

/** App settings have parsers instead of Zod schemas, so only their names are checked. */
function appDefaultsSchema(): JsonSchema {
  const properties = APP_SETTINGS.names.map((name) => [
    name,
    { description: `Allowed: ${APP_SETTINGS.readerOf(name).allowed}.` },
  ]);
  return {
    type: "object",
    properties: Object.fromEntries(properties),
    additionalProperties: false,
  };
}
