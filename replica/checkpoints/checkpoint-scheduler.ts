/**
 * Takes checkpoints on a schedule while the replica runs, and bootstraps a new replica's database
 * from the newest checkpoint. Each job runs in a child process (`checkpoint-process.ts`).
 *
 * A failure never stops the replica. It is counted, logged as a warning, and retried later.
 */
import { existsSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { clearCondition, setCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import type { CheckpointsConfig } from "../config.ts";
import type { CheckpointJobResult, CheckpointJob } from "./checkpoint-process.ts";
import type { StoredCheckpoint } from "./checkpoint-target.ts";
import { runChildJob, type JobFailure } from "./child-job.ts";
import { nextCheckMs } from "./schedule.ts";

interface CheckpointSchedulerOptions {
  readonly databasePath: string;
  /** Path of the SQLite extension that enforces SQL deadlines. */
  readonly deadlinePath: string;
  readonly clusterId: number;
  readonly config: CheckpointsConfig;
  readonly metrics: MetricWriter;
  readonly log: Logger;
  /** Replaces the child process. */
  readonly runJob?: typeof runChildJob;
}

/** Schedules the checkpoints of one replica. Does nothing unless `checkpoints.target` is set. */
export class CheckpointScheduler {
  readonly #options: CheckpointSchedulerOptions;
  readonly #stopping = new AbortController();
  #running: Promise<unknown> | undefined;
  #timer: NodeJS.Timeout | undefined;
  #newest: StoredCheckpoint | null = null;
  #failuresInRow = 0;
  #isStarted = false;

  constructor(options: CheckpointSchedulerOptions) {
    this.#options = options;
  }

  /**
   * Restores the newest checkpoint if the database does not exist. Never rejects, because without a
   * checkpoint the replica can still sync everything from its peers.
   */
  async boot(): Promise<void> {
    const { config, databasePath, log, metrics } = this.#options;
    if (!config.boot || config.target === undefined || existsSync(databasePath)) return;
    const startMs = performance.now();
    const answer = await this.#run("boot", {
      ms: config.boot_timeout_secs * 1000,
      text: `the checkpoint was not restored within ${config.boot_timeout_secs} s (checkpoints.boot_timeout_secs)`,
    });
    if (this.#isStopped) return;
    if (answer.kind === "booted") {
      const { from, taken } = answer;
      const tookMs = Math.round(performance.now() - startMs);
      metrics.counter("patina_checkpoint_boots_total").add(1);
      log.info?.("checkpoint-booted", `restored the database from the checkpoint ${from}`, {
        taken,
        tookMs,
      });
    } else if (answer.kind === "failed" && answer.code === "CHECKPOINT_NONE") {
      log.info?.("checkpoint-absent", answer.message);
    } else if (answer.kind === "failed") {
      metrics.counter("patina_checkpoint_boots_failed_total").add(1);
      const text = `${answer.message}; starting with an empty database and syncing from peers instead`;
      log.warn?.("checkpoint-boot-failed", text, { code: answer.code });
    }
  }

  /**
   * Starts taking scheduled checkpoints. Call this once the database is ready to be backed up.
   * Idempotent.
   */
  start(): void {
    const { every_secs, target } = this.#options.config;
    if (this.#isStarted || this.#isStopped || target === undefined || every_secs === 0) return;
    this.#isStarted = true;
    this.#options.metrics.gauge("patina_checkpoint_interval_seconds").set(every_secs);
    this.#schedule();
  }

  /** Kills any running job. Its temporary files are removed by the next checkpoint. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    clearTimeout(this.#timer);
    await this.#running;
  }

  get #isStopped(): boolean {
    return this.#stopping.signal.aborted;
  }

  #schedule(): void {
    if (this.#isStopped) return;
    const waitMs = nextCheckMs({
      newest: this.#newest,
      failuresInRow: this.#failuresInRow,
      nowMs: Date.now(),
      everySecs: this.#options.config.every_secs,
      random: Math.random(),
    });
    this.#timer = setTimeout(() => void this.#keep(), waitMs).unref();
  }

  async #keep(): Promise<void> {
    const { log, metrics, config } = this.#options;
    const startMs = performance.now();
    const answer = await this.#run("keep", LIMIT);
    if (this.#isStopped) return;
    if (answer.kind === "kept") {
      const { newest, isNew, removed } = answer;
      this.#failuresInRow = 0;
      clearCondition(log, "checkpoints-failing");
      this.#newest = newest;
      metrics
        .gauge("patina_checkpoint_newest_timestamp_seconds")
        .set(Date.parse(newest.taken) / 1000);
      if (isNew) {
        metrics.counter("patina_checkpoints_taken_total").add(1);
        metrics.gauge("patina_checkpoint_newest_bytes").set(newest.bytes);
        const tookMs = Math.round(performance.now() - startMs);
        const fields = { bytes: newest.bytes, removed, tookMs };
        log.info?.(
          "checkpoint-taken",
          `stored the checkpoint ${newest.name} in ${config.target}`,
          fields,
        );
      }
    } else if (answer.kind === "failed") {
      this.#failuresInRow += 1;
      metrics.counter("patina_checkpoints_failed_total").add(1);
      const { code, message } = answer;
      log.warn?.("checkpoint-failed", message, { code, failuresInRow: this.#failuresInRow });
      if (this.#failuresInRow >= FAILURES_BEFORE_ALERT) {
        const text = `the last ${this.#failuresInRow} checkpoints have failed, so there is no new backup: ${message}`;
        setCondition(log, "checkpoints-failing", text, { code });
      }
    }
    this.#schedule();
  }

  #run(
    kind: CheckpointJob["kind"],
    limit: typeof LIMIT,
  ): Promise<CheckpointJobResult | JobFailure> {
    const {
      databasePath: path,
      deadlinePath,
      clusterId,
      config,
      runJob = runChildJob,
    } = this.#options;
    const target = config.target ?? "";
    const job: CheckpointJob = { kind, path, deadlinePath, target, clusterId, config };
    const { signal } = this.#stopping;
    return (this.#running = runJob<CheckpointJobResult>(ENTRY, job, { signal, limit }));
  }
}

/** Object stores fail single requests routinely. */
const FAILURES_BEFORE_ALERT = 2;
const ENTRY = fileURLToPath(new URL("./checkpoint-process.ts", import.meta.url));
/**
 * Time limit for taking a checkpoint. It can be generous, because a slow upload delays only the
 * next checkpoint.
 */
const LIMIT = { ms: 3_600_000, text: "the checkpoint did not finish within 3600 s" };
