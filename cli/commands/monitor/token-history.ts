/** `patina tokens history`: lists what a token has done on all members. */
import type { HistoryEntry } from "#proxy/table-builder/views/view-schemas.ts";
import { formatListing } from "../../terminal/listing.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { callJson, objectPath } from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";
import { describeChange, type HistoryOptions, pageQueryOf, secondText } from "./history.ts";

interface TokenRequest {
  readonly time: number;
  readonly host: string;
  readonly method: string;
  readonly path: string;
  readonly status: number | null;
  readonly client: string | null;
  readonly detail?: string;
}

interface TokenHistory {
  readonly requests: readonly TokenRequest[];
  readonly changes: readonly HistoryEntry[];
  readonly unreachable: readonly string[];
  readonly truncated: readonly string[];
  readonly next: number | null;
  readonly warnings?: readonly string[];
}

export async function history(name: string, options: HistoryOptions): Promise<void> {
  const path = `${objectPath("tokens", name)}/history?${pageQueryOf(options).toString()}`;
  const result = await callJson<TokenHistory>(apiTarget(options), { method: "GET", path });
  if (options.json === true) return printJson(result);
  const { requests, changes, unreachable, truncated, next } = result;
  const rows = [...requests, ...changes]
    .toSorted((one, other) => other.time - one.time)
    .map((one) =>
      "method" in one
        ? [secondText(one.time), one.host, one.client ?? "-", describeRequest(one)]
        : [secondText(one.time), one.writer, "-", describeChange(one)],
    );
  if (rows.length === 0)
    remark(result.warnings ?? `no matching request of the token ${name} is recorded`);
  else print(formatListing([["time (UTC)", "host", "client", "request or change"], ...rows]));
  if (next !== null) remark("there are earlier entries; use --before or --limit");
  if (unreachable.length > 0)
    remark(`warning: the list omits ${unreachable.join(", ")}, which did not respond`);
  if (truncated.length > 0)
    remark(`warning: the token's earlier writes have been dropped on ${truncated.join(", ")}`);
}

function describeRequest({ method, path, status, detail }: TokenRequest): string {
  return `${method} ${path} ${status ?? "aborted"}${detail === undefined ? "" : `: ${detail}`}`;
}
