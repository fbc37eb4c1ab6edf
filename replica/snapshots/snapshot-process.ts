/**
 * Entry point of the child process that creates or prepares a snapshot. The parent sends one job, and
 * receives its reports.
 */
import { setPriority, getPriority } from "node:os";
import { errorText } from "#base/errors.ts";
import type { Manifest } from "../checkpoints/manifest.ts";
import { enableCorrosionDialect } from "../database/sql-dialect.ts";
import { createSnapshot, prepareSnapshot } from "./snapshot-file.ts";
import type { CreateJob, PrepareJob } from "./snapshot-file.ts";

export type SnapshotJob = { readonly deadlinePath: string } & (
  | ({ readonly kind: "create" } & CreateJob)
  | ({ readonly kind: "prepare" } & PrepareJob)
);

export type JobReport =
  /** The file of a `create` job has started to grow. */
  | { readonly kind: "started"; readonly provisional: Manifest }
  /** Only a `create` job has a manifest. */
  | { readonly kind: "done"; readonly manifest: Manifest | null }
  | { readonly kind: "failed"; readonly problem: string };

process.on("disconnect", () => process.exit());
process.once("message", (job: SnapshotJob) => {
  void perform(job).then((report) => process.send?.(report, () => process.disconnect?.()));
});

async function perform(job: SnapshotJob): Promise<JobReport> {
  try {
    enableCorrosionDialect(job.deadlinePath);
    if (job.kind === "prepare") {
      prepareSnapshot(job);
      return { kind: "done", manifest: null };
    }
    setPriority(Math.max(getPriority(), BACKGROUND));
    const manifest = await createSnapshot(job, (provisional) => {
      process.send?.({ kind: "started", provisional } satisfies JobReport);
    });
    return { kind: "done", manifest };
  } catch (error) {
    return { kind: "failed", problem: errorText(error) };
  }
}

/** Nice value that yields to the peer's requests, but still gets a quarter of a busy core. */
const BACKGROUND = 5;
