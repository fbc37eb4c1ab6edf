/** Decides when the file source scans its directory, and when its thread can exit. */
import { setImmediate, setTimeout as sleep } from "node:timers/promises";
import { withinLimit } from "#base/time-limit.ts";
import { sharedNowMs } from "../../../threads/shared-clock.ts";
import type { SourceUpdate } from "../source-update.ts";
import { COALESCE_MS, fingerprintDirectory } from "./directory-fingerprint.ts";
import type { ListingDepth } from "./directory-listing.ts";
import type { FileSource, FileSourceState } from "./file-source.ts";
import type { WatchedPath } from "./path-watcher.ts";

/** The state of an idle source, from which another thread can resume. */
export interface SuspendedFiles extends FileSourceState {
  readonly directory: string;
  readonly dependencies: readonly string[];
  readonly watched: readonly WatchedPath[];
  /** The interval at which the directory must be checked without a notification. */
  readonly pollMs: number;
  /** The result of `fingerprintDirectory` for which this state is current. */
  readonly fingerprint: string;
  /** Holds new apps while the next thread starts, because a changed file may have their access rules. */
  readonly pendingUpdate: SourceUpdate;
}

interface ScanLoopOptions {
  readonly source: FileSource;
  readonly directory: string;
  readonly report: (update: SourceUpdate) => void;
  /** Receives a value of `process.hrtime.bigint()` before which every change has been reported. */
  readonly onScanned: (startedNs: bigint) => void;
}

export class ScanLoop {
  readonly #options: ScanLoopOptions;
  #woken = Promise.withResolvers<void>();
  #isRequested = true;
  #last: SourceUpdate | null = null;
  /** The CPU time of the last poll that found no change. Elapsed time would delay edits on a busy host. */
  #pollCpuMs = 0;
  #pollDueMs = 0;
  #completeDueMs = 0;

  constructor(options: ScanLoopOptions) {
    this.#options = options;
  }

  /** Makes the loop look for changes now, and call `onScanned` once they have been reported. */
  requestScan(): void {
    this.#isRequested = true;
    this.#pollDueMs = 0;
    this.#woken.resolve();
  }

  /** Scans until nothing has changed for `idleMs`, or for as long as the directory has no fingerprint. */
  async run(idleMs: number): Promise<SuspendedFiles> {
    const { source, directory } = this.#options;
    source.listing.watch(() => this.#woken.resolve());
    this.#scan();
    // Files need not be quiet for longer because this thread took time to start.
    if (source.dependencies.length === 0)
      source.quiet.backdate(sharedNowMs() - source.listing.quietMs);
    for (let idleAtMs = sharedNowMs() + idleMs; ;) {
      await this.#awaitWork(idleAtMs);
      const isIdle = sharedNowMs() >= idleAtMs && source.quiet.dueMs === Infinity;
      // The fingerprint precedes the scan, so it never includes a change that the scan has missed.
      const fingerprint = isIdle ? await this.#fingerprint() : null;
      if (fingerprint !== null) this.#completeDueMs = 0;
      const last = this.#last;
      if (this.#scan() || source.quiet.dueMs < Infinity) idleAtMs = sharedNowMs() + idleMs;
      else if (fingerprint !== null && last !== null && source.isReadable) {
        const { dependencies, listing } = source;
        const unread = [...(last.unread ?? []), { apps: null, reason: null }];
        const pendingUpdate = { ...last, changed: new Map(), warnings: [], unread };
        const parts = { directory, dependencies, fingerprint, pendingUpdate };
        const watched = listing.watchedPaths;
        listing.close();
        return { ...source.state, ...parts, watched, pollMs: this.#pollMs };
      } else if (isIdle) idleAtMs = sharedNowMs() + COMPLETE_MS;
    }
  }

  get #pollMs(): number {
    const { listing, hasFiles } = this.#options.source;
    return listing.needsPolling || !hasFiles ? pollIntervalMs(this.#pollCpuMs) : POLL_MS.most;
  }

  #fingerprint(): Promise<string | null> {
    const { source, directory } = this.#options;
    return fingerprintDirectory(directory, source.dependencies);
  }

  async #awaitWork(idleAtMs: number): Promise<void> {
    const { dueMs } = this.#options.source.quiet;
    const untilMs = Math.min(this.#pollDueMs, dueMs < Infinity ? dueMs : idleAtMs);
    const woken = this.#woken.promise.then(() => true);
    if (await withinLimit(woken, Math.max(Math.ceil(untilMs - sharedNowMs()), 0), false))
      await sleep(COALESCE_MS + this.#pollCpuMs);
    // Timers run before the notifications that have arrived during a long scan.
    await setImmediate();
  }

  /** Returns whether the scan has reported an update. */
  #scan(): boolean {
    const { source, report, onScanned } = this.#options;
    const startedNs = process.hrtime.bigint();
    const nowMs = sharedNowMs();
    // A file that is about to be read may have changed again without a notification.
    const mustPoll = this.#isRequested || nowMs >= Math.min(this.#pollDueMs, source.quiet.dueMs);
    let depth: ListingDepth = mustPoll ? "polled" : "notified";
    if (nowMs >= this.#completeDueMs) depth = "complete";
    this.#woken = Promise.withResolvers();
    const before = process.threadCpuUsage();
    const update = source.scan(depth, QUIET_MS);
    const { user, system } = process.threadCpuUsage(before);
    if (depth === "polled" && update === null) this.#pollCpuMs = (user + system) / 1_000;
    if (depth === "complete") this.#completeDueMs = nowMs + COMPLETE_MS;
    if (depth !== "notified") this.#pollDueMs = nowMs + this.#pollMs;
    this.#last = update ?? this.#last;
    if (update !== null) report(update);
    if (this.#isRequested && source.isSettled) {
      this.#isRequested = false;
      onScanned(startedNs);
    }
    return update !== null;
  }
}

/** Returns the interval at which polls use at most 0.4% of a core, within `POLL_MS`. */
export function pollIntervalMs(cpuMs: number): number {
  return Math.min(Math.max(Math.ceil(cpuMs / 4) * 1_000, POLL_MS.least), POLL_MS.most);
}

/** Time for which a changed file must stay as it is. A file that is still being written may lack an access rule. */
const QUIET_MS = 200;
const POLL_MS = { least: 1_000, most: 10_000 };
/** Interval between complete listings, which take about 60 ms for 10,000 files. */
const COMPLETE_MS = 60_000;
