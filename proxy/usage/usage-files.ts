/**
 * Defines the files that hold usage totals, in the `usage` directory under the state directory.
 *
 * Several processes serve at once during an upgrade or a stall, so each writes only its own run file.
 * The usage of an edge is the sum of `totals.jsonl` and all run files that it has not merged.
 *
 * A file has a header line, followed by one line `[app, ...totals]` per entry. The entries of one app add
 * up, so a save appends only the increases. A line with an unexpected number of totals is treated as
 * damage, so each version that adds totals puts them in a subdirectory that earlier versions ignore.
 */
import { readFile } from "node:fs/promises";
import { setImmediate as nextIteration } from "node:timers/promises";
import { PatinaError } from "#base/errors.ts";
import { tryParseJson } from "#base/text/json.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { type PlacedTotal, TOTALS_BY_SET } from "./usage-counters.ts";

/** The numbers of an entry, in the order of its `FileSet`'s columns. */
export type Entry = number[];

/** A totals file and its run files, whose entries all have the same columns. */
export interface FileSet {
  /** Relative to the `usage` directory. */
  readonly subdirectory: string;
  readonly columns: readonly PlacedTotal[];
}

/** The set in the `usage` directory itself. It lists every app that has been counted. */
export const TRAFFIC_FILES: FileSet = {
  subdirectory: "",
  columns: TOTALS_BY_SET.get("traffic") ?? [],
};

/** The other sets. Each is in the subdirectory with its name, which is created when it is first needed. */
export const DETAIL_FILES: readonly FileSet[] = [...TOTALS_BY_SET]
  .filter(([set]) => set !== "traffic")
  .map(([subdirectory, columns]) => ({ subdirectory, columns }));

interface UsageHeader {
  /** When counting began, in Unix milliseconds. */
  readonly since: number;
  /** The names of the run files whose entries this file includes. */
  readonly merged: readonly string[];
}

export const TOTALS_FILE = "totals.jsonl";

export function runFileOf(runId: string): string {
  return `run-${runId}.jsonl`;
}

/** Returns the PID in the name of a run file or its temporary file, or null for any other name. */
export function pidOfRunFile(name: string): number | null {
  const pid = /^run-(\d+)-[\w-]+\.jsonl(?:\.tmp)?$/.exec(name)?.[1];
  return pid === undefined ? null : Number(pid);
}

function addEntry(sum: Entry, added: readonly number[]): void {
  for (let at = 0; at < added.length; at++) (sum[at] as number) += added[at] as number;
}

export function headerLine(header: UsageHeader): string {
  return `${JSON.stringify({ format: FORMAT, ...header })}\n`;
}

export function entryLine(app: string, totals: readonly number[]): string {
  return `[${JSON.stringify(app)},${totals.join(",")}]\n`;
}

/** Adds a file's entries to `totalsByApp`. Throws `USAGE_FILE` if its content is invalid. */
export async function readUsageFile(
  path: string,
  set: FileSet,
  totalsByApp: Map<string, Entry>,
): Promise<UsageHeader> {
  const bytes = await readFile(path);
  // An interrupted append leaves an incomplete line or, after a power failure, a range of zeros.
  const zeroAt = path.endsWith(TOTALS_FILE) ? -1 : bytes.indexOf(0);
  const length = bytes.lastIndexOf("\n", zeroAt) + 1;
  let end = bytes.indexOf("\n");
  const header = tryParseJson(bytes.toString("utf8", 0, end));
  if (isObject(header) && typeof header["format"] === "number" && header["format"] !== FORMAT) {
    const text = `${path} has format ${header["format"]}, which needs a newer version of Patina`;
    throw new PatinaError("USAGE_FILE", text);
  }
  if (!isHeader(header)) throw damaged(path, 1);
  let line = 2;
  for (; end + 1 < length; line++) {
    const start = end + 1;
    end = bytes.indexOf("\n", start);
    const entry = tryParseJson(bytes.toString("utf8", start, end));
    if (!isEntry(entry, set)) throw damaged(path, line);
    const [app, ...totals] = entry;
    const sum = totalsByApp.get(app);
    if (sum === undefined) totalsByApp.set(app, totals);
    else addEntry(sum, totals);
    if (line % LINES_PER_ITERATION === 0) await nextIteration();
  }
  if (length < bytes.length && path.endsWith(TOTALS_FILE)) throw damaged(path, line);
  return header;
}

function isHeader(value: unknown): value is UsageHeader {
  if (!isObject(value) || value["format"] !== FORMAT) return false;
  return isCount(value["since"]) && Array.isArray(value["merged"]);
}

function isEntry(value: unknown, { columns }: FileSet): value is [string, ...Entry] {
  if (!Array.isArray(value) || value.length !== columns.length + 1) return false;
  return value.every((one, at) => (at === 0 ? typeof one === "string" : isCount(one)));
}

function isCount(value: unknown): boolean {
  return Number.isInteger(value) && (value as number) >= 0;
}

function damaged(path: string, line: number): PatinaError {
  const fix = "correct the line, or remove the file to discard its totals";
  return new PatinaError("USAGE_FILE", `line ${line} of ${path} is damaged; ${fix}`);
}

const FORMAT = 1;
const LINES_PER_ITERATION = 2_000;
