/** Describes the route that serves the OpenAPI document. */
import { z } from "zod";
import type { ApiDescription } from "#replica/api/api-description.ts";

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "GET /v1/openapi.json": {
    id: "getOpenApiDocument",
    summary: "Read this document",
    response: z.record(z.string(), z.unknown()),
  },
};
