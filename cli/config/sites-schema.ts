/** Generates a JSON Schema for files of sites and objects, from the definitions that validate them. */
import { z } from "zod";
import { SCHEMAS } from "#proxy/control/apps/objects/documents/documents.ts";
import { EXPAND_KEY } from "#proxy/control/sources/files/environment-values.ts";
import type { SITE_FIELDS } from "#proxy/control/sources/sites/site-objects.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { otherNamesOf, type Schema, withAllSpellings } from "./accepted-spellings.ts";

/** Returns the schema in draft 7, which has the widest support among editors. */
export function sitesJsonSchema(): object {
  const definitions = {
    ...Object.fromEntries(APP_SETTINGS.names.map((name) => [name, settingSchema(name)])),
    backend_list: backendsSchema(),
    health_check: checkSchema(),
    machine: objectSchema(SCHEMAS.machines, { node: NODE }),
  };
  const lists = object({
    $schema: TEXT,
    [EXPAND_KEY]: { description: "Expands ${NAME} from the host's environment.", type: "boolean" },
    sites: listOf(withSettings(siteFields(), ["hostnames"])),
    apps: listOf(objectSchema(SCHEMAS.apps, { settings: withSettings({}) })),
    hostnames: listOf(objectSchema(SCHEMAS.hostnames)),
    machines: listOf(reference("machine")),
  });
  const [file] = withAllSpellings({ ...lists, patternProperties: { "^x-": {} } }).anyOf ?? [];
  return {
    $schema: "http://json-schema.org/draft-07/schema#",
    title: "Patina sites",
    // A file can also be one machine, or a list of machines.
    anyOf: [file, reference("machine"), listOf(reference("machine"))],
    definitions: Object.fromEntries(
      Object.entries(definitions).map(([name, schema]) => [name, withAllSpellings(schema)]),
    ),
  };
}

function siteFields(): Record<(typeof SITE_FIELDS)[number], Schema> {
  const rule = usualFormOf("routes").anyOf?.[1]?.properties ?? {};
  const { match: _match, to: _to, ...ruleFields } = rule;
  const backends = reference("backend_list");
  const check = reference("health_check");
  return {
    hostnames: { description: "The hostnames of the site.", ...listOf(TEXT) },
    backends,
    paths: {
      description: "The backends for path prefixes, as in {/api: 4000}.",
      type: "object",
      additionalProperties: {
        anyOf: [backends, object({ backends, check, ...ruleFields }, ["backends"])],
      },
    },
    redirect: {
      description: "The hostname or URL to redirect to.",
      anyOf: [TEXT, rule["redirect"] ?? {}],
    },
    check,
    tls: {
      description: "How edges get the site's certificates.",
      enum: ["auto", "internal", "off", true, false],
    },
    app: { description: "The ID of the site's app. Defaults to the first hostname.", ...TEXT },
    node: NODE,
  };
}

function backendsSchema(): Schema {
  const service = object(
    { ...convert(SCHEMAS.machines.shape.services.unwrap().element).properties, node: NODE },
    ["address"],
  );
  return {
    description: "Servers, each as a port, host:port, URL or unix:/path.",
    anyOf: [TEXT, service, listOf({ anyOf: [TEXT, service] }), NULL],
  };
}

function checkSchema(): Schema {
  return {
    description: "A health check for each backend, or the path of an HTTP check.",
    anyOf: [
      TEXT,
      object({ ...convert(SCHEMAS.machines.shape.checks.unwrap().element).properties }),
    ],
  };
}

function settingSchema(name: string): Schema {
  const description = `Allowed: ${APP_SETTINGS.readerOf(name).allowed}.`;
  return { description, anyOf: [...fileFormsOf(name), NULL] };
}

/** Adds the forms that only files have to those that the API accepts. */
function fileFormsOf(name: string): Schema[] {
  const usual = usualFormOf(name);
  if (name === "upstream_tls") return [object({ ...usual.properties, ca_file: TEXT })];
  if (name !== "forward_auth") return [usual];
  const { app: _app, service: _service, path = TEXT, ...shared } = usual.properties ?? {};
  const options = { ...shared, upstream_tls: reference("upstream_tls") };
  return [
    TEXT,
    object({ url: TEXT, ...options }, ["url"]),
    object({ address: reference("backend_list"), path, ...options }, ["address", "path"]),
    usual,
  ];
}

function usualFormOf(setting: string): Schema {
  return APP_SETTINGS.readerOf(setting).jsonSchema as Schema;
}

function withSettings(fields: Record<string, Schema>, required: readonly string[] = []): Schema {
  const { names } = APP_SETTINGS;
  const settings = Object.fromEntries(names.map((name) => [name, reference(name)]));
  const patternProperties = Object.fromEntries(
    names.map((name) => [otherNamesOf(name), reference(name)]),
  );
  return { ...object({ ...fields, ...settings }, required), patternProperties };
}

function objectSchema(schema: z.ZodType, more: Record<string, Schema> = {}): Schema {
  const { properties, required = [] } = convert(schema);
  return object({ id: TEXT, ...properties, ...more }, ["id", ...required]);
}

function convert(schema: z.ZodType): Schema {
  return z.toJSONSchema(schema, {
    io: "input",
    target: "draft-7",
    unrepresentable: "any",
  }) as Schema;
}

function object(properties: Record<string, Schema>, required: readonly string[] = []): Schema {
  return { type: "object", properties, required };
}

function listOf(items: Schema): Schema {
  return { type: "array", items };
}

function reference(name: string): Schema {
  return { $ref: `#/definitions/${name}` };
}

const TEXT = { type: "string" };
const NODE = { description: "The host on which the backend runs.", ...TEXT };
const NULL = { type: "null" };
