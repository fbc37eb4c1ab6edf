/** Describes the object routes, using the schemas that validate their documents. */
import { z } from "zod";
import type { ApiDescription, Operation } from "#replica/api/api-description.ts";
import type { ObjectKind } from "#replica/store/write/objects.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import {
  after,
  ApiError,
  limitParameter,
  optionalNext,
  optionalPage,
  timeoutParameter,
  version,
  WRITE_HEADERS,
} from "../../shared-schemas.ts";
import { PATCH, SCHEMAS as DOCUMENTS } from "./documents/documents.ts";
import { LIST_DEFAULT, LIST_MAX } from "./object-routes.ts";

/** Settings have parsers instead of Zod schemas, so their descriptions list the allowed values. */
const AppSettings = z.strictObject(
  Object.fromEntries(
    APP_SETTINGS.names.map((name) => {
      const { allowed, jsonSchema } = APP_SETTINGS.readerOf(name);
      const meta = { description: `Allowed: ${allowed}.`, ...jsonSchema };
      return [name, z.unknown().meta(meta).optional()];
    }),
  ),
);
const ServiceDocument = DOCUMENTS.machines.shape.services.unwrap().element;
const CheckDocument = DOCUMENTS.machines.shape.checks.unwrap().element;
const AppDocument = DOCUMENTS.apps.extend({ settings: AppSettings.nullable().default(null) });
const MachineDocument = z.object({
  ...DOCUMENTS.machines.shape,
  node: z
    .string()
    .optional()
    .describe(
      "The host of a new machine. A cluster token needs it for a local address, and other tokens ignore it.",
    ),
});

const stored = { id: z.string(), updated_at: z.int() };
const owned = { ...stored, node: z.string().describe("The host that owns the object.") };
const Service = withDefaultsApplied(ServiceDocument, {
  protocol: z.string(),
  via: z
    .string()
    .optional()
    .describe("The host to which the address is local, and the address of its relay."),
  resolved_address: z
    .string()
    .optional()
    .describe("The IP address and port, if `address` is a DNS name."),
});
const Node = withDefaultsApplied(DOCUMENTS.nodes, {
  ...stored,
  drained: z.boolean().optional().describe("Present while the host is drained."),
});
const App = withDefaultsApplied(AppDocument, {
  ...owned,
  settings: AppSettings,
  suspended: z.boolean().optional().describe("Present while the app is suspended."),
  empty_rules: z
    .array(z.string())
    .optional()
    .describe("The access rules that an earlier release has stored without a value."),
  unreadable_settings: z
    .array(z.string())
    .optional()
    .describe("The stored settings that this version cannot read, and omits from `settings`."),
});
const Hostname = withDefaultsApplied(DOCUMENTS.hostnames, owned);
const Machine = withDefaultsApplied(DOCUMENTS.machines, {
  ...owned,
  services: z.array(Service),
  cordoned_at: z.int().optional().describe("Present while the machine is cordoned."),
});

const WriteResult = z.object({
  version,
  warnings: z
    .array(z.string())
    .optional()
    .describe("Set if a restricted host has not published the change yet."),
});
const PutResult = z.object({
  id: z.string().optional().describe("The normalized name, if the object is a hostname."),
  version,
  warnings: z.array(z.string()).describe("Unknown fields and likely mistakes."),
});
const DrainResult = z.object({
  version,
  edges: z.array(
    z.object({
      node: z.string(),
      state: z.enum(["drained", "busy", "unsure", "silent", "down"]),
      in_flight: z.int().nullable(),
    }),
  ),
});
const ranges = z.array(z.string()).describe("IP addresses or networks, such as `192.0.2.0/24`.");
const newOwner = {
  node: z
    .string()
    .optional()
    .describe("With a cluster token, the host that takes the object over."),
};
const takeOver = {
  ...newOwner,
  take_over: z.boolean().optional().describe("Writes even if another host owns the object."),
};
const write = { response: WriteResult, headers: WRITE_HEADERS };

export const SCHEMAS = {
  NodeDocument: DOCUMENTS.nodes,
  AppDocument,
  HostnameDocument: DOCUMENTS.hostnames,
  MachineDocument,
  ServiceDocument,
  CheckDocument,
  AppSettings,
  Node,
  App,
  Hostname,
  Machine,
  Service,
  WriteResult,
  PutResult,
  DrainResult,
};

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  ...operationsOf("nodes", "Node"),
  ...operationsOf("apps", "App"),
  ...operationsOf("hostnames", "Hostname"),
  ...operationsOf("machines", "Machine"),
  "PATCH /v1/apps/{id}": {
    id: "patchApp",
    summary: "Change individual settings of an app",
    body: PATCH.extend({ set: AppSettings.optional() }),
    response: WriteResult.extend({ warnings: PutResult.shape.warnings.optional() }),
    headers: WRITE_HEADERS,
  },
  "POST /v1/machines/{id}/cordon": {
    id: "cordonMachine",
    summary: "Stop new requests to a machine",
    ...write,
  },
  "POST /v1/machines/{id}/uncordon": {
    id: "uncordonMachine",
    summary: "Allow new requests to a machine again",
    ...write,
  },
  "POST /v1/machines/{id}/drain": {
    id: "drainMachine",
    summary: "Cordon a machine, and wait until no edge has a request in flight to it",
    query: { timeout: timeoutParameter("60s") },
    response: DrainResult,
    failures: { 504: ApiError.extend(DrainResult.partial().shape) },
    headers: WRITE_HEADERS,
  },
  "POST /v1/apps/{id}/take-over": {
    id: "takeOverApp",
    summary: "Make this host the owner of an app",
    query: newOwner,
    ...write,
  },
  "POST /v1/hostnames/{id}/take-over": {
    id: "takeOverHostname",
    summary: "Make this host the owner of a hostname",
    query: newOwner,
    ...write,
  },
  "GET /v1/blocklist": {
    id: "getBlockList",
    summary: "Read the block list",
    query: {
      ...optionalPage,
      prefix: z.string().optional().describe("Selects the ranges that start with this text."),
    },
    response: z.object({
      ranges,
      next: optionalNext,
      node: z.string().nullable().describe("The list's owner."),
    }),
  },
  "PUT /v1/blocklist": {
    id: "putBlockList",
    summary: "Replace the block list",
    query: takeOver,
    body: z.object({ ranges }),
    ...write,
  },
  "PATCH /v1/blocklist": {
    id: "patchBlockList",
    summary: "Add and remove entries of the block list",
    query: takeOver,
    body: z.object({ add: ranges.optional(), remove: ranges.optional() }),
    ...write,
  },
};

function operationsOf(
  kind: ObjectKind,
  name: "Node" | "App" | "Hostname" | "Machine",
): Record<string, Operation> {
  const noun = name.toLowerCase();
  const hasApp = kind === "machines" || kind === "hostnames";
  const app = z.string().optional().describe("Selects one app.");
  const node = z.string().optional().describe("Selects the objects that one node owns.");
  const strict = z.boolean().optional().describe("Rejects unknown fields.");
  return {
    [`GET /v1/${kind}`]: {
      id: `list${name}s`,
      summary: `List ${kind} by ID`,
      query: { after, limit: limitParameter(LIST_DEFAULT, LIST_MAX), ...(hasApp && { app }), node },
      response: z.object({ [kind]: z.array(SCHEMAS[name]), next: z.string().nullable() }),
    },
    [`GET /v1/${kind}/{id}`]: {
      id: `get${name}`,
      summary: `Read one ${noun}`,
      response: SCHEMAS[name],
    },
    [`PUT /v1/${kind}/{id}`]: {
      id: `put${name}`,
      summary: `Create or replace one ${noun}`,
      query: { strict, ...((kind === "apps" || kind === "hostnames") && takeOver) },
      body: SCHEMAS[`${name}Document`],
      response: PutResult,
      headers: WRITE_HEADERS,
    },
    [`DELETE /v1/${kind}/{id}`]: {
      id: `delete${name}`,
      summary: `Delete one ${noun}`,
      query: takeOver,
      ...write,
    },
  };
}

/** Returns the schema of a document as the API returns it, in which fields with a default are present. */
function withDefaultsApplied(
  document: { readonly shape: z.ZodRawShape },
  more: z.ZodRawShape,
): z.ZodType {
  const fields = Object.entries(document.shape).map(([name, field]) => [
    name,
    field instanceof z.ZodDefault ? field.unwrap() : field,
  ]);
  return z.object({ ...Object.fromEntries(fields), ...more });
}
