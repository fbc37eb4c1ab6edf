/** Lists the protections that differ between this edge's region and the rest of the platform. */
import { errorText } from "#base/errors.ts";
import type { RegionConflicts } from "#routing/regions/region-conflicts.ts";
import type { QueryOf } from "../../../table-builder/edge-query.ts";
import type { Problem } from "../../problem.ts";

/** Never rejects. A failure is reported as a problem. */
export async function listRegionProblems(
  region: string,
  queryEdge: (query: QueryOf<"regionConflicts">) => Promise<RegionConflicts | null>,
): Promise<Problem[]> {
  const warning = { kind: "setting", severity: "warning", subject: region } as const;
  let found: RegionConflicts | null;
  try {
    found = await queryEdge({ kind: "regionConflicts" });
  } catch (error) {
    const message = `The rules of ${region} cannot be compared with those of other regions: ${errorText(error)}`;
    return [{ ...warning, message }];
  }
  const problems: Problem[] = (found?.apps ?? []).map(({ app, rules }) => {
    const message =
      `The app ${app} has other access rules in ${region} than in the region that published it first` +
      ` (${rules.join(", ")}); publish the same rules in each region, or the app's settings in only one`;
    return { ...warning, subject: app, app, message };
  });
  if (found?.hasOwnBlockList !== true) return problems;
  const message =
    `The block list of ${region} applies only there, in addition to the platform's list from another region;` +
    " add its ranges to the platform's list, and remove them here";
  return [...problems, { ...warning, message }];
}
