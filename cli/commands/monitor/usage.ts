/** `patina usage`: prints the usage totals of one edge. */
import type { UsagePage } from "#proxy/usage/usage-types.ts";
import { formatListing } from "../../terminal/listing.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { callJson, type ObjectOptions } from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";
import { TOTALS, type Totals } from "#proxy/usage/usage-counters.ts";
import { printFirst, rowsMax } from "../../terminal/long-output.ts";

export async function showUsage(app: string | undefined, options: ObjectOptions): Promise<void> {
  const api = apiTarget(options);
  const fetchPage = (after: string) => {
    const query = new URLSearchParams({
      after,
      limit: String(Math.min(rowsMax(options) + 1, 10_000)),
    });
    if (app !== undefined) query.set("app", app);
    return callJson<UsagePage>(api, { method: "GET", path: `/v1/usage?${query.toString()}` });
  };
  let page = await fetchPage("");
  const usage = [...page.usage];
  while (page.next !== null && usage.length <= rowsMax(options)) {
    page = await fetchPage(page.next);
    usage.push(...page.usage);
  }
  const { since, unattributed } = page;
  if (options.json === true) return printJson({ since, usage, unattributed });
  const rows = usage.map((totals) => rowOf(totals.app, totals));
  const hasRest =
    unattributed !== undefined && Object.values(unattributed).some((total) => total > 0);
  const rest = hasRest ? [rowOf("(unattributed)", unattributed)] : [];
  const period = `on this edge since ${new Date(since).toISOString()}`;
  if (rows.length + rest.length === 0) return remark(`there has been no usage ${period}`);
  remark(`usage ${period}`);
  printFirst(rows, (shown) => print(formatListing([HEADINGS, ...shown, ...rest])));
}

function rowOf(app: string, totals: Totals): string[] {
  return [app, ...COLUMNS.map(({ name }) => String(totals[name]))];
}

const COLUMNS = TOTALS.flatMap(({ name, heading }) =>
  heading === undefined ? [] : { name, heading },
);
const HEADINGS = ["app", ...COLUMNS.map(({ heading }) => heading)];
