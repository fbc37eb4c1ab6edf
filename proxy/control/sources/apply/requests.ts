/** Defines the bodies of the routes of `patina apply`. */
import { z } from "zod";
import { OBJECT_ID } from "#model/rows/object-id.ts";
import { sendJson } from "#replica/api/server/api-request.ts";
import type { ServiceRequest } from "../../service.ts";
import { readHostnameOrPort } from "../../apps/objects/documents/hostname.ts";
import { parse } from "../../apps/objects/documents/validation.ts";

/** Maximum number of IDs in a list. A request with that many hostnames fits the API's limit for small bodies. */
export const IDS_MAX = 150;

const ids = z.array(z.string()).max(IDS_MAX).default([]);

export const LookupRequest = z.strictObject({
  apps: ids,
  hostnames: ids,
  machines: ids,
  backends_of: ids.describe("The apps whose sites' machines are added to `machines`."),
});

export const SetMember = z.strictObject({
  kind: z.enum(["apps", "hostnames", "machines"]),
  id: z.string(),
  digests: z
    .array(z.string().regex(/^[\w-]{22}$/, "a digest of 22 characters"))
    .min(1)
    .max(2)
    .describe("The versions of the object that the set may prune."),
});
export type SetMember = z.infer<typeof SetMember>;

export const SetPatch = z.strictObject({
  objects: z
    .array(
      SetMember.refine(
        ({ kind, id }) =>
          kind === "hostnames" ? readHostnameOrPort(id) === id : OBJECT_ID.test(id),
        "an object with a valid, normalized ID",
      ),
    )
    .max(IDS_MAX),
});

export const PruneResult = z.object({
  result: z
    .enum(["deleted", "absent", "released", "kept"])
    .describe("A `released` object stays and leaves the set. A `kept` one also stays in the set."),
  reason: z.string().optional().describe("Why the object stays."),
});
export type PruneResult = z.infer<typeof PruneResult>;

/** Returns a request's body, or null after responding with its errors. */
export async function readBody<Body>(
  { bodies, message, response }: ServiceRequest,
  schema: z.ZodType<Body>,
): Promise<Body | null> {
  const body = parse(schema, (await bodies.read(message, { kind: "json" })).value);
  if (body.ok) return body.value;
  sendJson(response, 422, { error: "the request is invalid", places: body.error });
  return null;
}
