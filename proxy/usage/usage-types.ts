/**
 * The usage totals that the API reports, and the interface through which its routes read them. Only the
 * OpenAPI document loads the schemas.
 */
import { z } from "zod";
import type { JsonOf } from "#replica/api/api-description.ts";
import { missingEdges } from "#replica/api/missing-edges.ts";
import { type TotalName, TOTALS, type Totals } from "./usage-counters.ts";

export const UsageTotals = z.object(
  Object.fromEntries(TOTALS.map(({ name }) => [name, z.int()])) as Record<TotalName, z.ZodInt>,
);

export const UsagePage = z.object({
  since: z.number().describe("When counting began, on the earliest edge if there are several."),
  usage: z
    .array(
      UsageTotals.extend({
        app: z.string(),
        edges: z
          .array(UsageTotals.extend({ node: z.string() }))
          .optional()
          .describe("With a cluster token, the totals of each edge that has served the app."),
      }),
    )
    .describe("The apps that have received traffic, ordered by ID."),
  next: z.string().nullable(),
  unattributed: UsageTotals.exactOptional().describe(
    "Traffic that was counted while the memory for apps was full. Absent if apps were " +
      "selected.",
  ),
  edges: z
    .array(
      z.object({ node: z.string(), since: z.number(), unattributed: UsageTotals.exactOptional() }),
    )
    .optional()
    .describe("With a cluster token, the edges that have responded."),
  missing_edges: missingEdges,
});
export type UsagePage = JsonOf<typeof UsagePage>;

export interface UsageQuery {
  /** The apps to list, or null for all of them. */
  readonly apps: readonly string[] | null;
  readonly after: string;
  readonly limit: number;
}

/** An app's usage at its last deletion, which the tokens of the next app with its ID must not see. */
export interface UsageBaseline {
  readonly totals?: Totals | undefined;
  /** The counters of this process, at their offsets in `APP`. */
  readonly counters?: readonly number[] | undefined;
  readonly machines?: readonly (readonly [id: string, counts: readonly number[]])[] | undefined;
}

/** A `baseline` is subtracted from the result, and requires that only its app is selected. */
export interface UsageBackend {
  /** Returns the parts of the metrics page for some apps or, given null, for the busiest ones. */
  metrics(apps: readonly string[] | null, baseline?: UsageBaseline): Promise<Iterable<string>>;
  list(query: UsageQuery, baseline?: UsageBaseline): Promise<UsagePage>;
}
