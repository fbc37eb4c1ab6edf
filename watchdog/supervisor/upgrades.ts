/**
 * Drives the `Upgrade` state machine for the supervisor. It starts the new edge process, relays
 * messages to and from both processes, and reports the outcome.
 */
import type { Logger } from "#base/logger.ts";
import {
  Upgrade,
  type UpgradeFailure,
  type UpgradeInput,
  type UpgradeOutput,
} from "../core/upgrade.ts";
import type { Alerts } from "./driver/alerts.ts";
import type { EdgeReports } from "./driver/edge-reports.ts";
import type { FileQueue } from "./driver/file-queue.ts";
import type { EdgeExit, EdgeRun } from "./driver/edge-process.ts";
import { MachineLoop } from "../machine-loop.ts";
import type { RelayProcesses } from "./relay-processes.ts";
import { RetiredEdges } from "./retired-edges.ts";
import {
  type EdgeConfig,
  type UpgradeReport,
  claimNextConfig,
  dropNextConfig,
  failureText,
  rejectionText,
  takeNextConfig,
  writeUpgradeReport,
} from "./upgrade-files.ts";

interface UpgradesParts {
  readonly activeConfig: EdgeConfig;
  readonly log: Logger;
  readonly alerts: Pick<Alerts, "raise" | "resolve">;
  readonly files: FileQueue;
  readonly reports: Pick<EdgeReports, "summarize">;
  readonly relays: Pick<RelayProcesses, "prepare" | "promote" | "rollBack">;
  /** Returns the active edge, or null if there is none at the moment. */
  readonly edge: () => EdgeRun | null;
  readonly setEdge: (run: EdgeRun) => void;
  /** Returns false while draining processes have sockets that a process with this config needs. */
  readonly canStart: (from: EdgeConfig) => boolean;
  /** Starts a process that loads its routing table and then waits. */
  readonly start: (from: EdgeConfig) => EdgeRun;
  /** Returns the current factor for startup limits. */
  readonly startupScale: () => number;
  /** Called when an upgrade is rolled back because a step has timed out. */
  readonly timedOut: (candidate: EdgeRun) => void;
  /** `begun` is called when an upgrade starts, and `over` when it finishes with any outcome. */
  readonly begun: () => void;
  readonly over: () => void;
}

export class Upgrades {
  readonly #parts: UpgradesParts;
  readonly #upgrade: MachineLoop<UpgradeInput, UpgradeOutput>;
  readonly #stateFolder: string;
  /** The new edge process of an upgrade, until it becomes the active one. */
  #candidate: EdgeRun | null = null;
  readonly #retired: RetiredEdges;
  /** Config for the new process of the next upgrade. */
  #next: EdgeConfig | null = null;
  #activeConfig: EdgeConfig;

  constructor(parts: UpgradesParts) {
    const { config } = parts.activeConfig;
    this.#parts = parts;
    this.#activeConfig = parts.activeConfig;
    this.#stateFolder = config.stateFolder;
    const { upgradeStepLimitMs: stepLimitMs = 30_000, drainLimitMs = 60_000 } = config;
    this.#retired = new RetiredEdges(drainLimitMs);
    const upgrade = new Upgrade({ stepLimitMs, drainLimitMs });
    this.#upgrade = new MachineLoop(upgrade, (output) => this.#perform(output));
  }

  /** The config with which edges are started. */
  get activeConfig(): EdgeConfig {
    return this.#activeConfig;
  }

  /** The new edge process of the upgrade in progress, if any. */
  get candidate(): EdgeRun | null {
    return this.#candidate;
  }

  /** Handles the operator's upgrade request. */
  request(isEdgeReady: () => boolean): void {
    this.#changeFile(this.#stateFolder, () => this.#begin(isEdgeReady));
  }

  async #begin(isEdgeReady: () => boolean): Promise<void> {
    // Claim the config first, because another upgrade may be requested while this one runs.
    const isKept = this.#candidate === null;
    const next = await claimNextConfig(this.#activeConfig, { isKept });
    this.#next = next.ok ? next.value : null;
    if (!next.ok) this.#reject(next.error.reason, next.error.id);
    else if (
      this.#retired.isFull(next.value.config.drainingMax) ||
      (isKept && !this.#parts.canStart(next.value))
    ) {
      this.#perform({ kind: "refused", reason: "draining" });
    } else
      this.#upgrade.run({
        kind: "begin",
        isEdgeReady: isEdgeReady(),
        limitScale: this.#parts.startupScale(),
      });
  }

  /** Handles an upgrade-related message from an edge process. */
  onMessage(run: EdgeRun, kind: "loaded" | "progressed" | "handedOver" | "ready"): void {
    const isExpected = run === (kind === "handedOver" ? this.#parts.edge() : this.#candidate);
    if (isExpected) this.#upgrade.run({ kind });
  }

  /** Handles the exit of a process other than the active edge. */
  otherExited(run: EdgeRun, exit: EdgeExit): void {
    if (run !== this.#candidate) return;
    this.#upgrade.run({ kind: "candidateExited", ...exit });
    this.#candidate = null;
  }

  /**
   * Handles an unexpected exit of the active edge. Returns true if an upgrade's new process has
   * replaced it.
   */
  edgeExited(): boolean {
    this.#upgrade.run({ kind: "edgeExited" });
    return this.#parts.edge() !== null;
  }

  /** Called when the supervisor starts shutting down. */
  stop(): void {
    // An edge in the middle of an upgrade has handed over, and would otherwise keep its idle connections.
    this.#parts.edge()?.process.send("closeIdle");
    this.#retired.stop();
    this.#upgrade.run({ kind: "stop" });
  }

  /**
   * Resolves when all processes that an upgrade is starting or has replaced have exited. Call it
   * after `stop`.
   */
  async close(): Promise<void> {
    await this.#candidate?.ended;
    await this.#retired.exited();
    this.#upgrade.stop();
  }

  #perform(output: UpgradeOutput): void {
    switch (output.kind) {
      case "spawn":
        return this.#startCandidate();
      case "tellEdge":
        return this.#parts.edge()?.process.send(output.command);
      case "tellCandidate":
        return (this.#candidate ?? this.#parts.edge())?.process.send(output.command);
      case "signal":
        return this.#candidate?.process.signal(output.signal);
      case "promote":
        return this.#promote(output.isReady);
      case "rolledBack":
        return this.#reportRollback(output.failure);
      case "refused":
        this.#dropConfig(this.#next);
        return this.#reject(rejectionText(output.reason), this.#next?.config.upgradeId);
    }
  }

  #startCandidate(): void {
    const from = this.#next ?? this.#activeConfig;
    const { edgeEntry } = from.config;
    this.#parts.log.info?.("upgrade-begins", "starting a new process for an upgrade", {
      edgeEntry,
    });
    this.#parts.begun();
    this.#candidate = this.#parts.start(from);
    this.#parts.relays.prepare(from);
  }

  /** Makes an upgrade's new process the active edge. Later restarts use its config. */
  #promote(isReady: boolean): void {
    const candidate = this.#candidate;
    if (candidate === null) return;
    const previous = this.#parts.edge();
    this.#candidate = null;
    this.#parts.setEdge(candidate);
    this.#parts.relays.promote(candidate.from);
    const { path } = this.#parts.activeConfig;
    this.#changeFile(path, async () => {
      this.#activeConfig = await takeNextConfig(candidate.from, path);
    });
    const { pid } = candidate.process;
    const tookMs = Math.round(performance.now() - candidate.startedMs);
    // After a long upgrade, the standby would otherwise start just when the new process is busiest.
    if (isReady) candidate.startedMs = performance.now();
    const reason = isReady
      ? "the new process has taken over"
      : "the old process exited during the upgrade, and the new process is replacing it";
    const previousPid = previous?.process.pid ?? null;
    this.#parts.log.info?.("upgrade-done", reason, { pid, previousPid, tookMs });
    this.#parts.alerts.resolve("upgrade-rolled-back", "");
    this.#report("done", reason, candidate.from.config.upgradeId);
    this.#parts.over();
    if (isReady && previous !== null) this.#retired.add(previous.process, previous.ended);
  }

  #reportRollback(failure: UpgradeFailure): void {
    const candidate = this.#candidate;
    if (candidate !== null && failure.cause !== "exited") this.#parts.timedOut(candidate);
    this.#parts.relays.rollBack(this.#activeConfig);
    const msg = failureText(failure);
    void this.#parts.reports.summarize(candidate).then((report) => {
      const fields = { ...failure, pid: candidate?.process.pid, ...report.fields };
      this.#parts.alerts.raise({ kind: "upgrade-rolled-back", subject: "", msg, fields });
    });
    this.#dropConfig(candidate?.from ?? null);
    this.#report("rolledBack", msg, candidate?.from.config.upgradeId);
    this.#parts.over();
  }

  #reject(reason: string, id: string | undefined): void {
    this.#parts.log.warn?.("upgrade-refused", reason);
    this.#report("refused", reason, id);
  }

  #report(outcome: UpgradeReport["outcome"], reason: string, id: string | undefined): void {
    const pid = this.#parts.edge()?.process.pid ?? 0;
    const time = new Date().toISOString();
    const report = { id: id ?? null, outcome, reason, pid, time };
    this.#changeFile(this.#stateFolder, () => writeUpgradeReport(this.#stateFolder, report));
  }

  #dropConfig(next: EdgeConfig | null): void {
    const { path } = this.#parts.activeConfig;
    if (next !== null) this.#changeFile(next.path, () => dropNextConfig(next, path));
  }

  #changeFile(file: string, change: () => Promise<void>): void {
    const effect =
      "a file that tracks the upgrade could not be written to the state directory, so patina" +
      " upgrade may not report its result";
    void this.#parts.files.attempt(file, effect, change);
  }
}
