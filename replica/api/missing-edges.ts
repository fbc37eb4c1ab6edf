/**
 * The field in which a response for all edges names those that it omits. Only the OpenAPI document loads the
 * schemas. Other code must import only their types.
 */
import { z } from "zod";
import type { JsonOf } from "./api-description.ts";

export const MissingEdge = z.object({
  node: z.string(),
  code: z
    .string()
    .describe("An error code, such as `MEMBER_UNREACHABLE`, `MEMBER_OUTDATED` or `EDGE_LEFT`."),
  error: z.string(),
  left_at: z
    .number()
    .optional()
    .describe("For `EDGE_LEFT`, when the edge was removed, expired or lost its data."),
});
export type MissingEdge = JsonOf<typeof MissingEdge>;

export const missingEdges = z
  .array(MissingEdge)
  .optional()
  .describe("With a cluster token, the edges whose data this response lacks.");
