/**
 * Generates the OpenAPI 3.1 document. Paths, methods and token scopes come from the route table, and
 * everything else from the services' `operations.ts` modules.
 */
import { readFileSync } from "node:fs";
import { z } from "zod";
import { assert } from "#base/errors.ts";
import type { ApiDescription, Operation } from "#replica/api/api-description.ts";
import { REPLICA_ROUTES } from "#replica/api/routes/replica-routes.ts";
import { isCorrosionPath } from "#replica/api/server/error-bodies.ts";
import type { ApiRoute } from "#replica/api/server/route-table.ts";
import type { ControlService } from "../service.ts";
import { loadServices } from "../services.ts";
import { ApiError, CorrosionError } from "../shared-schemas.ts";
import { convertSchemas, type JsonSchemas } from "./json-schemas.ts";
import * as replicaDescription from "./replica-operations.ts";

type RouteGroup = Pick<ControlService, "name" | "describe"> & {
  readonly routes?: readonly Route[];
};
type Route = Omit<ApiRoute, "handle">;

/** Returns the document as JSON. A route without a description is listed without schemas. */
export async function printOpenApiDocument(services?: readonly RouteGroup[]): Promise<string> {
  const named: Record<string, z.ZodType> = { ApiError, CorrosionError };
  const entries: { tag: string; route: Route; operation: Operation }[] = [];
  const groups: readonly RouteGroup[] = [...(services ?? (await loadServices())), REPLICA];
  for (const { name: tag, routes = [], describe } of groups) {
    const { OPERATIONS, SCHEMAS = {} }: ApiDescription = (await describe?.()) ?? { OPERATIONS: {} };
    for (const [name, schema] of Object.entries(SCHEMAS)) {
      assert(!(name in named), `two schemas have the name ${name}`);
      named[name] = schema;
    }
    for (const route of routes) {
      const operation = OPERATIONS[`${route.method} ${route.path}`] ?? placeholderFor(route);
      entries.push({ tag, route, operation });
    }
  }
  const schemas = convertSchemas(named, [
    ApiError,
    CorrosionError,
    ...entries.flatMap(({ operation }) => schemasIn(operation)),
  ]);
  const paths: Record<string, Record<string, object>> = {};
  for (const { tag, route, operation } of entries) {
    const described = { tags: [tag], ...operationObject(route, operation, schemas) };
    (paths[route.path] ??= {})[route.method.toLowerCase()] = described;
  }
  const document = {
    openapi: "3.1.0",
    info: infoObject(),
    servers: [
      {
        url: "/",
        description: "The `api.addr` of an edge or agent, or a site with `backends: api`.",
      },
    ],
    // The empty requirement stands for an API with `api.authz.required = false`.
    security: [{ token: [] }, {}],
    paths,
    components: {
      securitySchemes: { token: { type: "http", scheme: "bearer" } },
      schemas: schemas.named,
    },
  };
  return `${JSON.stringify(document)}\n`;
}

function placeholderFor({ method, path }: Route): Operation {
  const id = method.toLowerCase() + path.replaceAll(/\W+/g, "_");
  return { id, summary: `${method} ${path}`, response: z.unknown() };
}

function schemasIn({ query = {}, body, response, failures = {} }: Operation): z.ZodType[] {
  const success = response === "text" ? [] : ["line" in response ? response.line : response];
  return [...Object.values(query), ...(body ? [body] : []), ...success, ...Object.values(failures)];
}

function operationObject(route: Route, operation: Operation, schemas: JsonSchemas): object {
  const { id, summary, query = {}, body } = operation;
  const scopes = ["admin", ...Object.keys(route.allow ?? {})];
  const inPath = Array.from(route.path.matchAll(/\{(\w+)\}/g), ([, name]) => {
    return { name, in: "path", required: true, schema: { type: "string" } };
  });
  const inQuery = Object.entries(query).map(([name, source]) => {
    const { description, ...schema } = schemas.of(source);
    const required = !source.safeParse(undefined).success;
    return { name, in: "query", required, description, schema };
  });
  return {
    operationId: id,
    summary,
    description: `Token scopes: ${scopes.join(", ")}.`,
    "x-token-scopes": scopes,
    parameters: [...inPath, ...inQuery],
    requestBody: body && { required: true, content: { [JSON_TYPE]: { schema: schemas.of(body) } } },
    responses: responsesObject(operation, schemas, isCorrosionPath(route.path)),
  };
}

function responsesObject(
  { response, headers, failures = {} }: Operation,
  schemas: JsonSchemas,
  isCorrosion: boolean,
): object {
  const failure = (schema: z.ZodType): object => ({
    description: `The request failed.${isCorrosion ? " The body may also be plain text, or empty." : ""}`,
    content: {
      [JSON_TYPE]: { schema: schemas.of(schema) },
      ...(isCorrosion && { "text/plain": { schema: STRING } }),
    },
  });
  const headerEntries = Object.entries(headers ?? {}).map(([name, description]) => [
    name,
    { description, schema: STRING },
  ]);
  return {
    200: {
      description: "The request succeeded.",
      headers: headers && Object.fromEntries(headerEntries),
      content: contentOf(response, schemas),
    },
    ...Object.fromEntries(Object.entries(failures).map(([status, one]) => [status, failure(one)])),
    default: failure(isCorrosion ? CorrosionError : ApiError),
  };
}

function contentOf(response: Operation["response"], schemas: JsonSchemas): object {
  if (response === "text") return { "text/plain": { schema: STRING } };
  if (!("line" in response)) return { [JSON_TYPE]: { schema: schemas.of(response) } };
  // OpenAPI 3.1 cannot describe the items of a stream. Version 3.2 calls this field `itemSchema`.
  return { "application/x-ndjson": { schema: STRING, "x-itemSchema": schemas.of(response.line) } };
}

function infoObject(): object {
  const text = readFileSync(new URL("../../../package.json", import.meta.url), "utf8");
  const { version, license } = JSON.parse(text) as { version: string; license: string };
  return {
    title: "Patina API",
    description:
      "Times are in Unix milliseconds unless stated otherwise. See docs/reference/api.md.",
    version,
    license: { name: license, identifier: license },
  };
}

const REPLICA: RouteGroup = {
  name: "replica",
  routes: REPLICA_ROUTES,
  describe: () => Promise.resolve(replicaDescription),
};
const JSON_TYPE = "application/json";
const STRING = { type: "string" };
