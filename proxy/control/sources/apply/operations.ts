/** Describes the routes of `patina apply`. */
import { z } from "zod";
import type { ApiDescription, Operation } from "#replica/api/api-description.ts";
import { COUNTED_PARTS } from "#replica/store/write/write-conditions.ts";
import { after, emptyObject, WRITE_HEADERS } from "../../shared-schemas.ts";
import {
  OPERATIONS as OBJECT_OPERATIONS,
  SCHEMAS as OBJECTS,
} from "../../apps/objects/operations.ts";
import { LookupRequest, PruneResult, SetMember, SetPatch } from "./requests.ts";

const SET_WRITES: Readonly<Record<string, Operation>> = {
  "PATCH /v1/sets/{name}": {
    id: "patchSet",
    summary: "Add objects to a named set, or replace their digests",
    body: SetPatch,
    response: emptyObject,
    headers: WRITE_HEADERS,
  },
  "DELETE /v1/sets/{name}/{kind}/{id}": {
    id: "pruneObject",
    summary: "Delete an object of a named set, unless another set, source or writer has it",
    response: PruneResult,
    headers: WRITE_HEADERS,
  },
};

export const SCHEMAS = { SetMember, PruneResult };

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "POST /v1/lookups": {
    id: "lookUpObjects",
    summary: "Read many objects by ID",
    query: {
      node: z.string().optional().describe("With a cluster token, the host that reads them."),
    },
    body: LookupRequest,
    response: z.object({
      apps: z.array(OBJECTS.App),
      hostnames: z.array(OBJECTS.Hostname),
      machines: z.array(OBJECTS.Machine),
      node: z.string().describe("The host that has read the objects."),
      grant: z
        .object({ app: z.string(), machine_prefix: z.string(), machines_max: z.int().nullable() })
        .optional()
        .describe("Present for an app token."),
      settings_digests: z
        .record(z.string(), z.string())
        .describe("A digest of each app's stored settings."),
      expired_nodes: z.array(z.string()).describe("The owners that have expired."),
      holders: z
        .array(
          SetMember.pick({ kind: true, id: true }).extend({
            source: z.string().optional().describe("Only the object's owner reports it."),
            sets: z
              .array(z.object({ scope: z.string(), name: z.string() }))
              .describe("The name is empty for a set of another scope than the token's."),
          }),
        )
        .describe("The objects that a named set or a source has."),
    }),
  },
  "GET /v1/sets/{name}": {
    id: "listSet",
    summary: "List the objects of a named set",
    query: { after },
    response: z.object({ objects: z.array(SetMember), next: z.string().nullable() }),
  },
  ...SET_WRITES,
  ...Object.fromEntries(
    Object.entries({ ...OBJECT_OPERATIONS, ...SET_WRITES })
      .filter(([route]) =>
        /^PUT \/v1\/(?:apps|hostnames|machines)|^DELETE \/v1\/machines|\/sets\//.test(route),
      )
      .map(([route, operation]) => [route.replace("/v1/", "/v1/dry-run/"), dryRunOf(operation)]),
  ),
};

function dryRunOf(operation: Operation): Operation {
  const earlier = COUNTED_PARTS.map((part) => [
    part,
    z
      .int()
      .default(0)
      .describe(`The net number of ${part} that earlier writes would add to the app.`),
  ]);
  return {
    ...operation,
    id: `${operation.id}DryRun`,
    summary: `${operation.summary}, as a dry run that writes nothing`,
    query: { ...operation.query, ...(Object.fromEntries(earlier) as Operation["query"]) },
  };
}
