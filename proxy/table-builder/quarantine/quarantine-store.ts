/**
 * Manages the quarantine of an edge process: the changes that are withheld because they were blamed
 * for a stall or crash. It processes the watchdog's stall reports at startup and after each thread
 * failure, persists the quarantine to a file, and expires its entries. It also notifies the routing
 * table and the replica of changes, and serves `patina quarantine` commands.
 */
import { setCondition } from "#model/conditions/conditions.ts";
import { renameDamaged } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { serialTask } from "#base/serial-task.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import type { EdgeResults, QueryOf } from "../edge-query.ts";
import {
  heldChangesets,
  Quarantine,
  type QuarantineEvent,
  type QuarantineState,
  type Suspect,
} from "#routing/quarantine/quarantine.ts";
import { readImages, readSuspect } from "#routing/quarantine/quarantine-state.ts";
import { DiskState } from "#watchdog/disk-state.ts";
import { listStallsAsync, readStallAsync, stallFile } from "#watchdog/stall-files.ts";
import type { StallReport } from "#watchdog/types.ts";
import { readQuarantine, writeQuarantine } from "./quarantine-file.ts";

interface QuarantineStoreOptions {
  readonly stateFolder: string;
  readonly holdMs: number;
  readonly log: Logger;
  readonly metrics: MetricWriter;
  /**
   * Called when the quarantine may have changed. If `isRefeed` is true, the change stream must be
   * read again from the start to restore rows that were withheld from the routing table.
   */
  readonly onChange: (state: QuarantineState, isRefeed: boolean) => void;
}

/**
 * Owns the list of changes that are withheld after stalls. Each process has one instance, on the
 * main thread.
 */
export class QuarantineStore {
  readonly #options: QuarantineStoreOptions;
  readonly #quarantine: Quarantine;
  #timer: NodeJS.Timeout | undefined;
  #writing: Promise<void> = Promise.resolve();
  readonly #save = serialTask(() => this.#write());
  #saveFailure: string | null = null;
  #isStopped = false;

  /** Loads the saved state. Call `processStallReports` next: nothing is written or expired until then. */
  constructor(options: QuarantineStoreOptions) {
    const { stateFolder, holdMs, log } = options;
    this.#options = options;
    const state = readQuarantine(stateFolder, (file, error) => {
      // The remaining stall reports are processed again, so the changes they name stay quarantined.
      const msg =
        `cannot read the quarantine file (${errorText(error)}); renaming it and rebuilding` +
        " the quarantine from the stall reports";
      log.warn?.("quarantine-file-damaged", msg, { file, aside: renameDamaged(file) });
    });
    this.#quarantine = new Quarantine(state, { holdMs });
  }

  get state(): QuarantineState {
    return this.#quarantine.state;
  }

  /** Processes new stall reports and expires old entries. Resolves once the result is on disk. */
  async processStallReports(): Promise<void> {
    await this.applyStallReports();
    await this.#writing;
  }

  /**
   * Like `processStallReports`, but does not wait for the write. If that is lost, the next process reads
   * the same reports again.
   */
  readonly applyStallReports = serialTask(() => this.#processReports());

  async #processReports(): Promise<void> {
    const { stateFolder } = this.#options;
    await DiskState.ofProcess()?.reportsWritten();
    const stallIds = (await listStallsAsync(stateFolder)).toReversed();
    this.#quarantine.pruneProcessedReports(stallIds);
    for (const stallId of stallIds) {
      if (this.state.processedStalls.includes(stallId)) continue;
      const evidence = await readStallAsync(stateFolder, stallId);
      if (!evidence.ok) {
        renameDamagedReport(this.#options, { stallId, problem: evidence.error });
        continue;
      }
      const { time, lastBreadcrumbs } = evidence.value;
      this.#quarantine.blame({
        stallId,
        stalledMs: Date.parse(time) || Date.now(),
        suspect: suspectOf(evidence.value),
        images: readImages(lastBreadcrumbs),
      });
    }
    this.#quarantine.expire(Date.now());
    this.#settle();
  }

  /** Ends the quarantine of these rows because newer versions of them have been applied. */
  superseded(ids: readonly string[]): void {
    for (const id of ids) this.#quarantine.superseded(id);
    if (ids.length > 0) this.#settle();
  }

  /**
   * Records that the routing table has finished applying, row by row, a batch that was blamed for a
   * stall.
   */
  cautionEnded(): void {
    this.#quarantine.cautionEnded();
    this.#settle();
  }

  /** Like `answer`, but reports a release or a drop only once it is on the disk. */
  async run(query: QueryOf<"quarantine">): Promise<EdgeResults["quarantine"]> {
    const result = this.answer(query);
    if ("problem" in result || query.action === "list" || query.action === "show") return result;
    await this.#writing;
    if (this.#saveFailure === null) return result;
    const problem = `the change has taken effect, but a restart can undo it: ${this.#saveFailure}`;
    return { problem, isUnsaved: true };
  }

  /** Runs a `patina quarantine` command and returns its result as plain data. */
  answer({ action, id }: QueryOf<"quarantine">): EdgeResults["quarantine"] {
    if (action === "list") return listing(this.state);
    const { holds, origins } = this.state;
    const all = [...holds, ...origins, ...heldChangesets(this.state)];
    const found = all.find((one) => one.id === id);
    if (found === undefined) return { problem: `no quarantine entry has the ID ${id}` };
    if (action === "show") return found;
    if (action === "release") this.#quarantine.release(id);
    else if (!this.#quarantine.drop(id)) {
      return {
        problem: `${id} is an origin and cannot be dropped; release it or wait for it to expire`,
      };
    }
    this.#settle();
    return found;
  }

  /**
   * Stops the expiry timer and resolves when all writes have finished. Another process may then
   * take over the file.
   */
  async stop(): Promise<void> {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    await this.#writing;
  }

  #settle(): void {
    const { log, metrics, onChange } = this.#options;
    const notes = this.#quarantine.drain();
    for (const note of notes) this.#logEvent(note);
    const { holds, origins } = this.state;
    const changesets = heldChangesets(this.state);
    metrics.gauge("patina_quarantine_holds", { kind: "change" }).set(holds.length);
    metrics.gauge("patina_quarantine_holds", { kind: "origin" }).set(origins.length);
    metrics.gauge("patina_quarantine_holds", { kind: "changeset" }).set(changesets.length);
    // A change that an operator has dropped never expires, and needs no further attention.
    const count = [...holds, ...origins].filter(({ expiresMs }) => expiresMs !== null).length;
    const held = `${countOf(count - origins.length, "change")}, ${countOf(origins.length, "origin")} in quarantine`;
    setCondition(log, "change-held", count === 0 ? null : held, { count });
    const missing = `${countOf(changesets.length, "changeset")} quarantined for stalling or crashing the replica`;
    setCondition(log, "changeset-held", changesets.length === 0 ? null : missing, {
      count: changesets.length,
    });
    if (!this.#isStopped) {
      this.#writing = this.#save();
      this.#schedule();
    }
    onChange(this.state, notes.some(needsRefeed));
  }

  #logEvent(note: QuarantineEvent): void {
    const { log } = this.#options;
    switch (note.kind) {
      case "held": {
        const { id, change, isDown, stallId, stalls, expiresMs } = note.hold;
        const how = isDown
          ? "is quarantined, but still takes its target out of service"
          : "is quarantined";
        const fields = { id, ...change, stall: stallId, stalls, expires: timeText(expiresMs) };
        const msg = `a change stalled this edge and ${how}; inspect it with: patina quarantine show ${id}`;
        return log.error("change-held", msg, fields);
      }
      case "originHeld": {
        const { id, actorId, expiresMs } = note.origin;
        const msg =
          "changes from one origin stalled this edge twice, so the origin is quarantined;" +
          ` release it with: patina quarantine release ${id}`;
        return log.error("origin-held", msg, { id, actorId, expires: timeText(expiresMs) });
      }
      case "changesetHeld": {
        const { id, actorId, version, table, stallId: stall } = note.changeset;
        const msg =
          "a changeset stalled or crashed the replica threads twice and is quarantined;" +
          ` inspect it with: patina quarantine show ${id}`;
        return log.error("changeset-held", msg, { id, actorId, version, table, stall });
      }
      case "cautious":
        log.warn?.(
          "batch-suspected",
          "a batch of database changes stalled this edge while it updated its routing table;" +
            " applying its rows one at a time to find the cause",
        );
        return;
      case "dropped":
        log.info?.(
          "change-dropped",
          "an operator permanently discarded a quarantined database change (one that stalled" +
            " or crashed this edge); the edge will not apply it, but will apply later changes" +
            " to the same row",
          {
            id: note.id,
          },
        );
        return;
      case "ended":
        log.info?.(
          "hold-ended",
          "database changes that had been withheld after a stall or crash are no longer" +
            ` quarantined: ${note.why}`,
          {
            id: note.id,
            why: note.why,
          },
        );
        return;
    }
  }

  #schedule(): void {
    clearTimeout(this.#timer);
    const waitMs = this.#quarantine.deadlineMs - Date.now();
    if (waitMs === Infinity) return;
    this.#timer = setTimeout(
      () => {
        this.#quarantine.expire(Date.now());
        this.#settle();
      },
      Math.min(Math.max(waitMs, 0), TIMER_MAX_MS),
    ).unref();
  }

  async #write(): Promise<void> {
    const { stateFolder, log } = this.#options;
    try {
      await writeQuarantine(stateFolder, this.state);
      this.#saveFailure = null;
    } catch (error) {
      this.#saveFailure = errorText(error);
      const msg =
        "cannot save the quarantine, so a restart will lose its latest changes:" +
        ` ${errorText(error)}`;
      log.warn?.("quarantine-not-saved", msg);
    }
  }
}

/**
 * Renames an unreadable stall report and logs a warning. The change that it blamed is not
 * quarantined.
 */
function renameDamagedReport(
  { stateFolder, log }: QuarantineStoreOptions,
  { stallId, problem }: { readonly stallId: string; readonly problem: string },
): void {
  const file = stallFile(stateFolder, stallId);
  const msg = `cannot read a stall report, so it is ignored: ${problem}`;
  try {
    log.warn?.("evidence-damaged", msg, { file, aside: renameDamaged(file) });
  } catch (error) {
    log.warn?.("evidence-damaged", msg, { file, aside: null, error: errorText(error) });
  }
}

/**
 * Returns the change that a stall report blames. If the initial load stalled, the next load must
 * apply all of its rows one at a time.
 */
function suspectOf({ breadcrumb, phase }: StallReport): Suspect | null {
  const suspect = readSuspect(breadcrumb);
  return suspect?.kind === "batch" && phase === "load" ? { ...suspect, untilVersion: 0 } : suspect;
}

/**
 * Returns whether an event requires the rows to be read again. A superseded row does not, because
 * its newer version has already arrived.
 */
function needsRefeed(note: QuarantineEvent): boolean {
  return note.kind === "ended" && note.isOfTable && note.why !== "superseded";
}

/** Returns the output of `patina quarantine list`, which omits the rows' saved values. */
export function listing(state: QuarantineState) {
  const holds = state.holds.map((hold) => ({ ...hold, previous: undefined }));
  const changesets = heldChangesets(state);
  return { holds, origins: state.origins, changesets };
}

function timeText(ms: number | null): string {
  return ms === null ? "never" : new Date(ms).toISOString();
}

/** Maximum timer delay. Node limits delays to 31 bits. */
const TIMER_MAX_MS = 86_400_000;

function countOf(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? "" : "s"}`;
}
