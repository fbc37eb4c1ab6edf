/** `patina stalls`: shows the stall reports written by the watchdog. */
import { usageError } from "../../errors.ts";
import { listStalls, readStall } from "#watchdog/stall-files.ts";
import { loadConfig, stateFolderOf } from "../../config/config-file.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { formatListing } from "../../terminal/listing.ts";

/** Lists stall reports, newest first, or prints one report as JSON. */
export function stalls(id: string | undefined, options: { config: string; json?: boolean }): void {
  const { config } = loadConfig({
    file: options.config,
    environment: process.env,
    mode: "agent",
  });
  const folder = stateFolderOf(config);
  if (id === undefined) {
    const all = listStalls(folder);
    const summaries = all.map((one) => summaryOf(folder, one));
    if (options.json === true) return printJson(summaries);
    print(formatListing(summaries.map((one) => [one.id, summaryText(one)])));
    if (all.length === 0) remark(`no stall reports in ${folder}`);
    return;
  }
  if (!listStalls(folder).includes(id)) {
    const text = `no stall report ${id} in ${folder}; run patina stalls to list the reports`;
    throw usageError(text);
  }
  const report = readStall(folder, id);
  if (!report.ok) throw usageError(`${id}: ${report.error}`);
  printJson(report.value);
}

type Summary =
  | { readonly id: string; readonly problem: string }
  | {
      readonly id: string;
      readonly kind: string;
      readonly loop: string;
      readonly silentMs: number;
    };

function summaryOf(folder: string, id: string): Summary {
  const report = readStall(folder, id);
  if (!report.ok) return { id, problem: report.error };
  const { kind, loop, silentMs } = report.value;
  return { id, kind, loop, silentMs };
}

function summaryText(summary: Summary): string {
  if ("problem" in summary) return `unreadable: ${summary.problem}`;
  const duration = `, unresponsive for ${Math.round(summary.silentMs)} ms`;
  return `${summary.kind} of ${summary.loop}${summary.kind === "crash" ? "" : duration}`;
}
