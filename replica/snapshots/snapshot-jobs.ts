/** Runs the jobs of snapshots in child processes, and manages their disk space. */
import { statfsSync } from "node:fs";
import { rm } from "node:fs/promises";
import { dirname } from "node:path";
import { fileURLToPath } from "node:url";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { runChildJob } from "../checkpoints/child-job.ts";
import type { Manifest } from "../checkpoints/manifest.ts";
import type { JobReport, SnapshotJob } from "./snapshot-process.ts";
import { mibText } from "./snapshot-progress.ts";

/** Runs a job, and settles when its process has exited. `signal` kills the process. */
export async function runJob(
  job: SnapshotJob,
  signal: AbortSignal,
  onStart?: (provisional: Manifest) => void,
): Promise<Manifest | null> {
  signal.throwIfAborted();
  const handleProgress = (report: JobReport): boolean => {
    if (report.kind === "started") onStart?.(report.provisional);
    return report.kind === "started";
  };
  const limit = {
    ms: JOB_LIMIT_MS,
    text: `the job did not finish within ${JOB_LIMIT_MS / 1000} s`,
  };
  const result = await runChildJob(ENTRY, job, { signal, limit, handleProgress });
  if (result.kind === "failed") throw new Error(result.message);
  return result.kind === "done" ? result.manifest : null;
}

/** Throws unless the disk of the database at `path` can store `bytes` more, and still accept writes. */
export function assertFreeSpace(path: string, bytes: number): void {
  const { bavail, bsize } = statfsSync(dirname(path));
  const free = bavail * bsize;
  const needed = bytes + RESERVE_BYTES;
  if (free < needed)
    throw new Error(`the disk has ${mibText(free)} free, but ${mibText(needed)} are needed`);
}

/** Deletes a temporary directory, and logs a failure. Deleting gigabytes would block the event loop. */
export async function removeFiles(folder: string, log: Logger): Promise<void> {
  try {
    await rm(folder, { recursive: true, force: true });
  } catch (error) {
    const text = `cannot delete the temporary directory ${folder}: ${errorText(error)}`;
    log.warn?.("snapshot-not-removed", text);
  }
}

const ENTRY = fileURLToPath(new URL("./snapshot-process.ts", import.meta.url));
/** Enough for tens of gigabytes. */
export const JOB_LIMIT_MS = 900_000;
/** The size to which the database's WAL normally grows. */
const RESERVE_BYTES = 64 * 2 ** 20;
