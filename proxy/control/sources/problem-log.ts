/** Logs each problem of a source when it first appears, and logs when none is left. */
import type { Logger } from "#base/logger.ts";

export class ProblemLog {
  readonly #source: string;
  readonly #log: Logger;
  #logged: ReadonlySet<string> = new Set();

  constructor(source: string, log: Logger) {
    this.#source = source;
    this.#log = log;
  }

  /** `problems` contains all current problems. */
  update(problems: ReadonlySet<string>): void {
    const source = this.#source;
    const log = this.#log;
    const fresh = [...problems].filter((problem) => !this.#logged.has(problem));
    const more = fresh.length - LOGGED_MAX;
    for (const problem of fresh.toSpliced(
      LOGGED_MAX,
      Infinity,
      ...(more > 0 ? [`and ${more} more`] : []),
    ))
      log.warn?.("source-problem", problem, { source });
    if (problems.size === 0 && this.#logged.size > 0)
      log.info?.(
        "source-recovered",
        `the ${source} source has no more problems; all earlier errors in reading its apps,` +
          " hostnames and machines are resolved",
        { source },
      );
    this.#logged = problems;
  }
}

/** Maximum number of new problems that one update logs. */
const LOGGED_MAX = 50;
