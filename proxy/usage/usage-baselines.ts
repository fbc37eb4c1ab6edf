/**
 * Remembers an app's usage at its last deletion. The next app with that ID continues the same counters, so
 * responses to its tokens subtract these values.
 *
 * Only apps that have totals have an entry. Deletion records stay in the database forever, and measuring one
 * for a second time would hide the next app's own usage. A cursor therefore marks the records that have been
 * measured, and an app without an entry has a baseline of 0.
 *
 * The cursor is not valid in a restored or replaced database. All records are then read again, and those that
 * no entry lists are measured, which can hide usage but never reveals any.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import { serialQueue } from "#base/serial-task.ts";
import { BaselineFile } from "./baseline-file.ts";
import type { UsagePlan } from "./usage-layout.ts";
import type { UsageBaseline } from "./usage-types.ts";

type DeletionsByApp = ReadonlyMap<string, readonly string[]>;

/** The deletion records of the local database. */
export interface DeletionLog {
  /** Returns the IDs of each app's records. */
  read(apps: readonly string[]): Promise<DeletionsByApp>;
  /**
   * Like `read`, for the apps that have a record after `cursor`, and also returns the next cursor. With an
   * empty or invalid cursor, it returns all apps that have a record.
   */
  readAfter(cursor: string): Promise<{ deletionsByApp: DeletionsByApp; cursor: string }>;
}

/** Returns the current values of those of the apps that have any. */
type Measure = (apps: readonly string[]) => Promise<ReadonlyMap<string, UsageBaseline>>;

/** The methods reject with `USAGE_FILE` if the file cannot be used. */
export class UsageBaselines {
  readonly #file: BaselineFile;
  readonly #runId: string;
  readonly #log: DeletionLog;
  readonly #measure: Measure;
  readonly #queue = serialQueue();

  constructor(plan: Pick<UsagePlan, "directory" | "runId">, log: DeletionLog, measure: Measure) {
    this.#file = new BaselineFile(plan);
    this.#runId = plan.runId;
    this.#log = log;
    this.#measure = measure;
  }

  /** Records the current usage of each app that has a new deletion. */
  update(): Promise<void> {
    return this.#change(() => this.#measureNewDeletions());
  }

  /**
   * Brings the baselines of these apps up to date. An app that has usage only since its last deletion gets an
   * entry without values, so that it keeps that usage if the cursor becomes invalid.
   */
  track(apps: readonly string[]): Promise<void> {
    return this.#change(async () => {
      // This read comes first, so that the next cursor covers all of these records.
      const unlisted = this.#unlistedOf(await this.#log.read(apps));
      if (unlisted.size === 0) return;
      await this.#measureNewDeletions();
      const measured = await this.#measure([...unlisted.keys()]);
      for (const [app, deletions] of unlisted)
        if (measured.has(app) && !this.#file.get(app)) this.#file.set(app, { deletions });
    });
  }

  /** Returns an app's baseline. Call `track` first. */
  get(app: string): UsageBaseline {
    const { runId, totals, counters, machines } = this.#file.get(app) ?? {};
    return runId === this.#runId ? { totals, counters, machines } : { totals };
  }

  /** Call it when the totals of these apps are discarded, after which they start at 0. */
  clear(apps: readonly string[]): Promise<void> {
    return this.#change(() => {
      for (const app of apps) this.#file.delete(app);
    });
  }

  async #measureNewDeletions(): Promise<void> {
    const { deletionsByApp, cursor } = await this.#log.readAfter(this.#file.cursor);
    const ended = this.#unlistedOf(deletionsByApp);
    const measured = ended.size === 0 ? null : await this.#measure([...ended.keys()]);
    for (const [app, deletions] of ended) {
      const values = measured?.get(app);
      if (values === undefined) this.#file.delete(app);
      else this.#file.set(app, { deletions, ...values, runId: this.#runId });
    }
    this.#file.cursor = cursor;
  }

  /** Returns the apps that have a deletion which no entry lists. */
  #unlistedOf(deletionsByApp: DeletionsByApp): DeletionsByApp {
    const isListed = (app: string, id: string) => this.#file.get(app)?.deletions.includes(id);
    return new Map(
      deletionsByApp.entries().filter(([app, ids]) => !ids.every((id) => isListed(app, id))),
    );
  }

  #change(edit: () => Promise<void> | void): Promise<void> {
    return this.#queue(async () => {
      await this.#file.load();
      await edit();
      await this.#file.save();
    }).catch((cause: unknown) => {
      if (cause instanceof PatinaError) throw cause;
      const text = `cannot use ${this.#file.path}: ${errorText(cause)}`;
      throw new PatinaError("USAGE_FILE", text, { cause });
    });
  }
}
