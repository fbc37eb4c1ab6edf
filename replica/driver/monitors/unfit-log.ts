/** Logs when a replica starts and stops having received changes that it cannot merge. */
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import type { DeferredReport } from "../../store/merge/deferred-changes.ts";

export class UnfitLog {
  readonly #log: Logger;
  #polls = 0;
  #isLogged = false;

  constructor(log: Logger) {
    this.#log = log;
  }

  /** Call this about once a second. */
  update({ kept, unfit }: DeferredReport): void {
    const { versionsTruncated: versions } = kept;
    this.#polls = versions === 0 ? 0 : this.#polls + 1;
    if (versions === 0 && this.#isLogged) {
      this.#isLogged = false;
      clearCondition(this.#log, "changes-unfit");
      this.#log.info?.("changes-unfit-over", "all received changes fit the local schema again");
    }
    if (this.#polls % REPEAT_POLLS !== GRACE_POLLS) return;
    this.#isLogged = true;
    const cause =
      unfit.reason === null
        ? "some of their changes were discarded; update this host's schema to fetch them again"
        : `${unfit.rows} rows do not fit this host's schema (${unfit.reason}); correct the rows on` +
          " the host that wrote them, or change the schema";
    const text = `${versions} received transactions are not completely merged, because ${cause}`;
    raiseCondition(this.#log, "changes-unfit", text);
    this.#log.warn?.("changes-unfit", text, { versions, ...unfit });
  }
}

/** A row may be unfit for a moment, until its other columns arrive. */
const GRACE_POLLS = 2;
const REPEAT_POLLS = 3_600;
