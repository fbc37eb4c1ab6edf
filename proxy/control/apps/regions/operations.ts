/** Describes the route that counts each region's apps. */
import { z } from "zod";
import type { ApiDescription } from "#replica/api/api-description.ts";
import { optionalPage } from "../../shared-schemas.ts";

const RegionList = z.object({
  regions: z.array(
    z.object({
      region: z.string(),
      apps: z.int().describe("Number of apps that have an available machine in the region."),
    }),
  ),
  next: z
    .string()
    .nullable()
    .optional()
    .describe("The value of `after` for the next page, or null."),
});

export const SCHEMAS = { RegionList };

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "GET /v1/regions": {
    id: "listRegions",
    summary: "List the regions that have published apps to the global cluster",
    query: optionalPage,
    response: RegionList,
  },
};
