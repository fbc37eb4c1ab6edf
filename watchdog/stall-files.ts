/**
 * Stores stall reports as JSON files in `<state directory>/stalls/`, and retains only the newest
 * ones.
 *
 * A report is written to a temporary file, fsynced and renamed, because the process
 * is killed right afterwards. A file with its final name is therefore complete, provided that the
 * disk honours fsync. Reading does not trust the contents: a damaged file yields a failure result,
 * never an exception.
 */
import { readdirSync } from "node:fs";
import { mkdir, readdir, rm } from "node:fs/promises";
import { join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import { errorText, fallbackOn } from "#base/errors.ts";
import { type Result, failure, success } from "#base/result.ts";
import { readStateFile, readStateFileSync } from "#base/state-file.ts";
import type { StallReport } from "./types.ts";

/** Returns the directory that holds the stall reports. */
export function stallsFolder(stateFolder: string): string {
  return join(stateFolder, "stalls");
}

/** Returns the path of one stall report. */
export function stallFile(stateFolder: string, id: string): string {
  return join(stallsFolder(stateFolder), `${id}${ENDING}`);
}

/** Returns an ID that sorts by time and is safe to use as a file name. */
export function newStallId(time: Date, pid: number, loop: string): string {
  const stamp = time.toISOString().replaceAll(/[-:.]/g, "");
  return `${stamp}-${pid}-${loop.replaceAll(/[^a-z0-9-]/g, "-")}`;
}

/**
 * Writes a report durably, and deletes the oldest others so that at most `keep` remain. Rejects on a
 * disk error.
 */
export async function writeStall(
  stateFolder: string,
  report: StallReport,
  keep: number,
): Promise<string> {
  const folder = stallsFolder(stateFolder);
  await mkdir(folder, { recursive: true });
  const file = stallFile(stateFolder, report.id);
  await writeAtomically(file, `${JSON.stringify(report, null, 2)}\n`, { durable: true });
  const names = await readdir(folder);
  const ids = idsAmong(names, ENDING);
  // Reports that are dated after the new one were written before the clock was set back, so they are older.
  const others = [...ids.filter((id) => id < report.id), ...ids.filter((id) => id > report.id)];
  const surplus = [
    ...others.slice(keep - 1).map((id) => `${id}${ENDING}`),
    ...idsAmong(names, DAMAGED_ENDING)
      .slice(keep)
      .map((id) => `${id}${DAMAGED_ENDING}`),
  ];
  for (const name of surplus) await rm(join(folder, name), { force: true });
  return file;
}

/**
 * Returns the IDs of all reports, newest first, or an empty list if the directory does not exist.
 */
export function listStalls(stateFolder: string): readonly string[] {
  try {
    return idsAmong(readdirSync(stallsFolder(stateFolder)), ENDING);
  } catch (error) {
    return noneIfMissing(error);
  }
}

/** Like `listStalls`, but does not block the thread. */
export async function listStallsAsync(stateFolder: string): Promise<readonly string[]> {
  return idsAmong(await readdir(stallsFolder(stateFolder)).catch(noneIfMissing), ENDING);
}

/** Reads one stall report. A failure describes what is wrong with the file. */
export function readStall(stateFolder: string, id: string): Result<StallReport, string> {
  try {
    const file = checkedFile(stateFolder, id);
    return resultOf(file, readStateFileSync(file, asStallReport, { onDamage: "throw" }));
  } catch (error) {
    return failure(errorText(error));
  }
}

/** Like `readStall`, but does not block the thread. */
export async function readStallAsync(
  stateFolder: string,
  id: string,
): Promise<Result<StallReport, string>> {
  try {
    const file = checkedFile(stateFolder, id);
    return resultOf(file, await readStateFile(file, asStallReport, { onDamage: "throw" }));
  } catch (error) {
    return failure(errorText(error));
  }
}

function checkedFile(stateFolder: string, id: string): string {
  if (!ID.test(id)) throw new Error(`"${id}" is not a valid stall report ID`);
  return stallFile(stateFolder, id);
}

function resultOf(file: string, report: StallReport | null): Result<StallReport, string> {
  return report === null ? failure(`${file} does not exist`) : success(report);
}

/** Validates only the fields that readers depend on. The others are displayed unchecked. */
function asStallReport(content: unknown): StallReport | null {
  const report = (content ?? {}) as StallReport;
  const { format, id, kind, time, loop, stack, lastBreadcrumbs } = report;
  const isNamed = [id, kind, time, loop].every((text) => typeof text === "string");
  const hasStack = typeof stack === "object" && stack !== null;
  return format === 1 && isNamed && hasStack && Array.isArray(lastBreadcrumbs) ? report : null;
}

/** Returns the IDs in the file names with this suffix, newest first. */
function idsAmong(names: readonly string[], ending: string): string[] {
  const ids = names.flatMap((name) => (name.endsWith(ending) ? name.slice(0, -ending.length) : []));
  return ids.sort().reverse();
}

const noneIfMissing = fallbackOn<string[]>("ENOENT", []);

const ENDING = ".json";
const DAMAGED_ENDING = ".json.damaged";
/**
 * Allows no separators or leading dot, so that an ID from the command line cannot escape the
 * directory.
 */
const ID = /^[0-9A-Za-z][0-9A-Za-z-]*$/;
