/**
 * Entry point of the child process that creates or prepares a snapshot. The parent sends one job, and
 * receives null or the reason for a failure.
 */
import { setPriority, getPriority } from "node:os";
import { errorText } from "#base/errors.ts";
import { enableCorrosionDialect } from "../database/sql-dialect.ts";
import { createSnapshot, prepareSnapshot } from "./snapshot-file.ts";
import type { CreateJob, PrepareJob } from "./snapshot-file.ts";

export type SnapshotJob = { readonly deadlinePath: string } & (
  | ({ readonly kind: "create" } & CreateJob)
  | ({ readonly kind: "prepare" } & PrepareJob)
);

process.on("disconnect", () => process.exit());
process.once("message", (job: SnapshotJob) => {
  void perform(job).then((problem) => process.send?.({ problem }, () => process.disconnect?.()));
});

async function perform(job: SnapshotJob): Promise<string | null> {
  try {
    enableCorrosionDialect(job.deadlinePath);
    if (job.kind === "prepare") prepareSnapshot(job);
    else {
      setPriority(Math.max(getPriority(), BACKGROUND));
      await createSnapshot(job);
    }
    return null;
  } catch (error) {
    return errorText(error);
  }
}

/** Nice value that yields to the peer's requests, but still gets a quarter of a busy core. */
const BACKGROUND = 5;
