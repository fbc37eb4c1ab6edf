/**
 * Extracts an earlier commit into a temporary directory, so that tests can run it next to the
 * current code. It shares this repository's `node_modules`, which has `ansis` only for such commits.
 */
import { execFile } from "node:child_process";
import { mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { errorText } from "#base/errors.ts";
import { type Result, failure, success } from "#base/result.ts";
import { ROOT } from "./source-tree.ts";

/**
 * The commit of each release, oldest first. Three releases have the version 0.1.0, and `0.1` is the
 * last of them.
 */
export const RELEASES = {
  "0.1-first": "464a000",
  "0.1-second": "e327c29",
  "0.1": "2c1a9cf",
  "0.2": "077e2da",
  "0.3": "3e2a0ec",
  "0.4": "cf2d7d9",
  "0.5": "94e994a",
  "0.6": "11b0ece",
  "0.7": "e7958bc",
  "0.8": "d32ac894",
} as const;

/** The only release whose hosts must work in one cluster with those of this version. */
export const PREVIOUS_RELEASE = RELEASES["0.8"];

/**
 * Extracts `commit` and returns the directory, which the caller must remove. Fails with a reason if
 * git does not have the commit, for example in a copy without history. In CI it throws
 * instead, so that no test of compatibility is skipped unnoticed.
 */
export async function earlierTree(commit: string): Promise<Result<string, string>> {
  const folder = mkdtempSync(join(tmpdir(), "patina-earlier-"));
  const archive = join(folder, "code.tar");
  try {
    await run("git", ["archive", "-o", archive, commit], { cwd: ROOT });
    await run("tar", ["-xf", archive, "-C", folder]);
    rmSync(archive);
    symlinkSync(join(ROOT, "node_modules"), join(folder, "node_modules"));
    return success(folder);
  } catch (error) {
    rmSync(folder, { recursive: true, force: true });
    const reason = `cannot extract commit ${commit} from git: ${errorText(error)}`;
    if (!process.env["CI"]) return failure(reason);
    throw new Error(`${reason}; CI needs a clone with the complete history`, { cause: error });
  }
}

const run = promisify(execFile);
