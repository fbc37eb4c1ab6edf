/** `patina usage`: prints the usage totals of one edge, or with a cluster token of all edges. */
import { PatinaError } from "#base/errors.ts";
import type { UsagePage } from "#proxy/usage/usage-types.ts";
import type { MissingEdge } from "#replica/api/missing-edges.ts";
import { formatListing } from "../../terminal/listing.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { callJson, type ObjectOptions } from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";
import { TOTALS, type Totals } from "#proxy/usage/usage-counters.ts";
import { printFirst, rowsMax } from "../../terminal/long-output.ts";
import { timeOfFlag } from "./history.ts";

interface UsageOptions extends ObjectOptions {
  readonly leftSince?: string;
}

type Usage = Omit<UsagePage, "next">;

/** Throws `EDGES_MISSING` after it has printed totals that lack an edge, so that no script bills from them. */
export async function showUsage(app: string | undefined, options: UsageOptions): Promise<void> {
  const { leftSince } = options;
  const leftSinceMs = leftSince === undefined ? 0 : timeOfFlag("--left-since", leftSince);
  const result = await readUsage(app, options);
  if (options.json === true) printJson(result);
  else printTable(result, app !== undefined);
  const missing = (result.missing_edges ?? []).filter(
    ({ left_at: leftAtMs = Infinity }) => leftAtMs >= leftSinceMs,
  );
  if (missing.length === 0) return;
  remark(missing.map(({ node, error }) => `${node} is not included: ${error}`));
  const hint = missing.some((edge) => edge.left_at !== undefined)
    ? "; to accept that an edge has left, pass a later time in --left-since"
    : "";
  const names = missing.map(({ node }) => node).join(", ");
  throw new PatinaError("EDGES_MISSING", `the totals are too low without ${names}${hint}`);
}

async function readUsage(app: string | undefined, options: UsageOptions): Promise<Usage> {
  const api = apiTarget(options);
  const limit = String(Math.min(rowsMax(options) + 1, 10_000));
  const usage: UsagePage["usage"][number][] = [];
  // An edge can fail for any one page.
  const missing = new Map<string, MissingEdge>();
  for (let after = ""; ;) {
    const query = new URLSearchParams({ after, limit, ...(app !== undefined && { app }) });
    const call = { method: "GET", path: `/v1/usage?${query.toString()}` } as const;
    const { next, ...page } = await callJson<UsagePage>(api, call);
    usage.push(...page.usage);
    for (const edge of page.missing_edges ?? []) missing.set(`${edge.node} ${edge.left_at}`, edge);
    if (next === null || usage.length > rowsMax(options))
      return {
        ...page,
        usage,
        ...(page.missing_edges && { missing_edges: [...missing.values()] }),
      };
    after = next;
  }
}

function printTable({ since, usage, unattributed, edges }: Usage, showsEdges: boolean): void {
  const rows = usage.flatMap((totals) => [
    rowOf(totals.app, totals),
    ...((showsEdges && totals.edges) || []).map((edge) => rowOf(`  on ${edge.node}`, edge)),
  ]);
  const hasRest =
    unattributed !== undefined && Object.values(unattributed).some((total) => total > 0);
  const rest = hasRest ? [rowOf("(unattributed)", unattributed)] : [];
  const place = edges ? `${edges.length} ${edges.length === 1 ? "edge" : "edges"}` : "this edge";
  const period = `on ${place} since ${new Date(since).toISOString()}`;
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
