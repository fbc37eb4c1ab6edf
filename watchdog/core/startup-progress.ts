/**
 * Describes a process's startup until it is first ready, and decides when to report its progress.
 *
 * Only work that has an end, such as loading stored rows, is treated as loading. Changes from peers are
 * reported too, but must not extend an upgrade's timeout: a stuck process could receive them forever.
 */

/** The counters of a starting process. */
export interface StartupReading {
  /** The current activity, such as "opening the database". */
  readonly step: string;
  /** A number that changes whenever a loop finishes some of its startup work. */
  readonly work: number;
  /** Figures for operators, by name. */
  readonly figures: Readonly<Record<string, number>>;
}

/** The progress that a starting process sends to its supervisor. */
export interface StartupReport {
  readonly text: string;
  /** Whether startup work was done since the previous report. */
  readonly isLoading: boolean;
}

export class StartupProgress {
  readonly #startedMs: number;
  #reported = { work: 0, summary: "" };
  #loggedMs: number;

  constructor(nowMs: number) {
    this.#startedMs = nowMs;
    this.#loggedMs = nowMs;
  }

  /** Returns the fields that the health endpoint and the log show. */
  view({ step, figures }: StartupReading, nowMs: number): Readonly<Record<string, unknown>> {
    return { step, elapsedMs: Math.round(nowMs - this.#startedMs), ...figures };
  }

  /** Returns a report if anything has changed since the previous one, and whether to log it too. */
  observe(
    { step, work, figures }: StartupReading,
    nowMs: number,
  ): (StartupReport & { readonly shouldLog: boolean }) | null {
    const counts = Object.entries(figures).flatMap(([name, value]) =>
      value === 0 ? [] : `${value} ${name.replace(/[A-Z]/g, " $&").toLowerCase()}`,
    );
    const text = [step, ...counts].join(", ");
    const before = this.#reported;
    if (work === before.work && text === before.summary) return null;
    this.#reported = { work, summary: text };
    const shouldLog = nowMs - this.#loggedMs >= LOG_PERIOD_MS;
    if (shouldLog) this.#loggedMs = nowMs;
    return { text, isLoading: work !== before.work, shouldLog };
  }
}

/** A startup that is shorter than this logs no progress. */
const LOG_PERIOD_MS = 5_000;
