/**
 * Manages the standby edge process, which loads its code in advance and takes over as soon as the
 * active process exits for any reason. Most of the startup work is already done by then, so a fleet
 * whose edges all restart together does not have to launch new processes at that moment.
 *
 * While the active process is unresponsive but its stall is not yet confirmed, the standby "covers"
 * for it: it accepts new connections on the same sockets and routes them with the last known
 * routing table.
 *
 * Confirming a stall takes 1 to 2 seconds, and a shorter timeout would kill edges that are merely
 * busy. The standby follows only the saved table meanwhile, because the database may contain the cause of
 * the stall. If the active process recovers, the standby drains and exits, so a false alarm loses no
 * requests. While both serve, each counts its requests in flight separately.
 */
import type { EdgeRun } from "./driver/edge-process.ts";
import type { EdgeConfig } from "./upgrade-files.ts";

/** Dependencies and settings of a `StandbyEdge`. */
interface StandbyEdgeOptions {
  /** Starts a process that waits for commands. */
  readonly start: (from: EdgeConfig) => EdgeRun;
  /**
   * Returns a fingerprint that changes when the build is overwritten. A process that loaded the old
   * build cannot be used then.
   */
  readonly buildOf: (from: EdgeConfig) => string;
  /** Drain timeout for a standby that has served connections. */
  readonly drainLimitMs: number;
}

/** Maintains at most one standby process, not counting former standbys that are still draining. */
export class StandbyEdge {
  readonly #options: StandbyEdgeOptions;
  #run: EdgeRun | null = null;
  #build = "";
  #isCovering = false;
  /** The last standby that was sent `coverAll`. */
  #coversAll: EdgeRun | null = null;
  /** The last standby that was sent `substitute`. */
  #substitute: EdgeRun | null = null;
  /** Processes that were signalled to exit, with their kill timers. */
  readonly #leaving = new Map<EdgeRun, NodeJS.Timeout>();
  /** No standby is started before this monotonic time. */
  #pausedUntilMs = -Infinity;

  constructor(options: StandbyEdgeOptions) {
    this.#options = options;
  }

  /**
   * Ensures that a standby runs with this config. Returns the process if it started one. Call this
   * periodically.
   */
  keep(from: EdgeConfig, nowMs: number): EdgeRun | null {
    if (!this.fits(from)) this.#drop();
    if (this.#run !== null || nowMs < this.#pausedUntilMs) return null;
    this.#build = this.#options.buildOf(from);
    return (this.#run = this.#options.start(from));
  }

  /**
   * Makes the standby accept connections alongside the active process. Returns null if there is no
   * standby or it already does so.
   */
  cover(from: EdgeConfig): EdgeRun | null {
    if (this.#isCovering || !this.fits(from)) return null;
    this.#isCovering = true;
    this.#run?.process.send("cover");
    return this.#run;
  }

  /** Extends a standby's `cover` from the main thread's sockets to those of all threads. */
  coverAll(): void {
    if (!this.#isCovering || this.#run === this.#coversAll) return;
    this.#coversAll = this.#run;
    this.#run?.process.send("coverAll");
  }

  /**
   * Makes the standby serve on all sockets, and starts one if necessary, even if standbys are turned off.
   * Returns null if it already does so, or if the last one was lost too recently.
   */
  substitute(from: EdgeConfig, nowMs: number): EdgeRun | null {
    this.keep(from, nowMs);
    if (this.#run === null || this.#run === this.#substitute) return null;
    this.cover(from);
    this.#run.process.send("substitute");
    return (this.#substitute = this.#run);
  }

  /**
   * Drains a standby that is serving, once the active process has recovered, and returns it. It is
   * replaced after a pause.
   */
  uncover(nowMs: number): EdgeRun | null {
    if (!this.#isCovering) return null;
    const run = this.#run;
    this.#drop();
    this.#pausedUntilMs = nowMs + PAUSE_MS;
    return run;
  }

  /**
   * Promotes the standby and returns it. Returns null if there is no standby with this config and
   * build.
   */
  take(from: EdgeConfig, nowMs: number): EdgeRun | null {
    const run = this.#run;
    if (run === null || !this.fits(from)) {
      this.#drop();
      return null;
    }
    this.#run = null;
    this.#isCovering = false;
    run.startedMs = nowMs;
    run.process.send("begin");
    return run;
  }

  /**
   * Handles the exit of a process. Returns `left` if the exit was requested, `lost` if it was not,
   * and null if the process was not a standby. A lost standby is replaced after a pause.
   */
  forget(run: EdgeRun, nowMs: number): "left" | "lost" | null {
    clearTimeout(this.#leaving.get(run));
    if (this.#leaving.delete(run)) return "left";
    if (run !== this.#run) return null;
    this.#run = null;
    this.#isCovering = false;
    this.#pausedUntilMs = nowMs + PAUSE_MS;
    return "lost";
  }

  /** Stops the standby. Resolves when all standby processes have exited. */
  async close(): Promise<void> {
    // The active process may be unable to make the sockets refuse connections.
    if (this.#isCovering) this.#run?.process.send("closeIdle");
    this.#drop();
    await Promise.all([...this.#leaving.keys()].map(({ ended }) => ended));
  }

  /** Kills all standby processes without draining them. */
  kill(): void {
    this.#drop();
    for (const run of this.#leaving.keys()) run.process.signal("SIGKILL");
  }

  /** Returns whether a standby runs with this config and the current build. */
  fits(from: EdgeConfig): boolean {
    return this.#run?.from === from && this.#build === this.#options.buildOf(from);
  }

  #drop(): void {
    const run = this.#run;
    if (run === null) return;
    this.#run = null;
    // A standby that is serving has clients, so it must drain.
    run.process.signal(this.#isCovering ? "SIGTERM" : "SIGKILL");
    this.#isCovering = false;
    const kill = (): void => run.process.signal("SIGKILL");
    this.#leaving.set(run, setTimeout(kill, this.#options.drainLimitMs));
  }
}

/**
 * Delay before a standby is replaced. The cause, such as a shortage of memory or CPU, may otherwise
 * recur immediately.
 */
const PAUSE_MS = 10_000;
