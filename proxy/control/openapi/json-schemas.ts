/** Converts Zod schemas to the JSON Schemas of an OpenAPI document, with references to named ones. */
import { z } from "zod";

type JsonSchema = Record<string, unknown>;

export interface JsonSchemas {
  /** The document's `components.schemas`. */
  readonly named: Readonly<Record<string, JsonSchema>>;
  /** Returns the JSON Schema of any schema that was converted, or a reference if it has a name. */
  readonly of: (schema: z.ZodType) => JsonSchema;
}

/** Describes the values that the schemas accept, before any transformation. */
export function convertSchemas(
  named: Readonly<Record<string, z.ZodType>>,
  others: readonly z.ZodType[],
): JsonSchemas {
  const registry = z.registry<{ id: string }>();
  for (const [id, schema] of Object.entries(named)) registry.add(schema, { id });
  // Zod creates references only within one conversion, so the other schemas are the items of a tuple.
  registry.add(z.tuple(others as [z.ZodType]), { id: OTHERS });
  const { schemas } = z.toJSONSchema(registry, {
    io: "input",
    uri: (id) => `#/components/schemas/${id}`,
    override: ({ zodSchema, jsonSchema }) => simplify(zodSchema, jsonSchema),
  });
  const { [OTHERS]: tuple, ...converted } = schemas;
  const items = tuple?.prefixItems as JsonSchema[];
  return {
    named: Object.fromEntries(
      Object.entries(converted).map(([id, { $schema: _draft, $id: _id, ...rest }]) => [id, rest]),
    ),
    of: (schema) => items[others.indexOf(schema)] as JsonSchema,
  };
}

/** Rewrites the constructs that common client generators mishandle. */
function simplify(source: z.core.$ZodType, schema: JsonSchema): void {
  // A keyword is accepted in any letter case, but clients need only its canonical spellings.
  if (source instanceof z.ZodPipe && source.out instanceof z.ZodEnum)
    schema["enum"] = source.out.options;
  if (source instanceof z.ZodTuple && schema["items"] === false) {
    delete schema["items"];
    schema["maxItems"] = source.def.items.length;
  }
  mergeEmptyString(schema);
  // openapi-typescript makes a field that has a default required, even in a request.
  for (const field of Object.values((schema["properties"] ?? {}) as Record<string, JsonSchema>)) {
    if (!("default" in field)) continue;
    const note = `Default: ${JSON.stringify(field["default"])}.`;
    const { description = "" } = field as { description?: string };
    field["description"] = `${description} ${note}`.trim();
    delete field["default"];
  }
  if (schema["minimum"] === Number.MIN_SAFE_INTEGER) delete schema["minimum"];
  if (schema["maximum"] !== Number.MAX_SAFE_INTEGER) return;
  delete schema["maximum"];
  // Without the format, some generators use 32 bits, which times and byte counts exceed.
  schema["format"] = "int64";
}

/** openapi-python-client rejects every other value in a union of a pattern and the constant "". */
function mergeEmptyString(schema: JsonSchema): void {
  const [text, empty, ...others] = (schema["anyOf"] ?? []) as JsonSchema[];
  const pattern = text?.["pattern"];
  if (typeof pattern !== "string" || empty?.["const"] !== "" || others.length > 0) return;
  delete schema["anyOf"];
  Object.assign(schema, text, { pattern: `^$|${pattern}` });
}

const OTHERS = "-";
