/**
 * Remembers an app's usage at its last deletion. The next app with that ID continues the same counters, so
 * responses to its tokens subtract these values. They are in `baselines.json` in the usage directory.
 */
import { mkdir } from "node:fs/promises";
import { dirname, join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import { serialQueue } from "#base/serial-task.ts";
import { readStateFile } from "#base/state-file.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { UsagePlan } from "./usage-layout.ts";
import type { UsageBaseline } from "./usage-types.ts";

interface Stored extends UsageBaseline {
  /** The app's deletions that the values cover. */
  readonly deletions: readonly string[];
  /** The process that `counters` and `machines` apply to. */
  readonly runId?: string;
}

/** Returns the current values of those of the apps that have any. */
type Measure = (apps: readonly string[]) => Promise<ReadonlyMap<string, UsageBaseline>>;

/** The methods reject with `USAGE_FILE` if the file cannot be used. */
export class UsageBaselines {
  readonly #path: string;
  readonly #runId: string;
  readonly #measure: Measure;
  readonly #queue = serialQueue();
  #byApp: Map<string, Stored> | undefined;
  #isSaved = true;

  constructor({ directory, runId }: Pick<UsagePlan, "directory" | "runId">, measure: Measure) {
    this.#path = join(directory, "baselines.json");
    this.#runId = runId;
    this.#measure = measure;
  }

  /** Records the current usage of each app that has a new deletion. */
  update(deletionsByApp: ReadonlyMap<string, readonly string[]>): Promise<void> {
    return this.#change(async (byApp) => {
      const ended = [...deletionsByApp].filter(([app, deletions]) =>
        deletions.some((id) => byApp.get(app)?.deletions.includes(id) !== true),
      );
      if (ended.length === 0) return false;
      const measured = await this.#measure(ended.map(([app]) => app));
      for (const [app, deletions] of ended) {
        const values = measured.get(app);
        byApp.set(app, { deletions, ...(values && { ...values, runId: this.#runId }) });
      }
      return true;
    });
  }

  /** Returns an app's baseline. Call `update` first. */
  get(app: string): UsageBaseline {
    const { runId, totals, counters, machines } = this.#byApp?.get(app) ?? {};
    return runId === this.#runId ? { totals, counters, machines } : { totals };
  }

  /** Call it when the totals of these apps are discarded, after which they start at 0. */
  clear(apps: readonly string[]): Promise<void> {
    return this.#change((byApp) => {
      const known = apps.filter((app) => byApp.has(app));
      for (const app of known) byApp.set(app, { deletions: byApp.get(app)?.deletions ?? [] });
      return known.length > 0;
    });
  }

  /** Saves the baselines if `edit` returns true, or if an earlier write has failed. */
  #change(edit: (byApp: Map<string, Stored>) => Promise<boolean> | boolean): Promise<void> {
    return this.#queue(async () => {
      const byApp = (this.#byApp ??= await this.#read());
      if (await edit(byApp)) this.#isSaved = false;
      if (this.#isSaved) return;
      const apps = Array.from(byApp, ([app, one]) => {
        const { deletions, totals } = one;
        return [app, one.runId === this.#runId ? one : { deletions, totals }];
      });
      await mkdir(dirname(this.#path), { recursive: true });
      const text = JSON.stringify({ format: FORMAT, apps });
      await writeAtomically(this.#path, text, { durable: true });
      this.#isSaved = true;
    }).catch((cause: unknown) => {
      if (cause instanceof PatinaError) throw cause;
      const text = `cannot use ${this.#path}: ${errorText(cause)}`;
      throw new PatinaError("USAGE_FILE", text, { cause });
    });
  }

  async #read(): Promise<Map<string, Stored>> {
    return (await readStateFile(this.#path, asBaselines, { onDamage: "throw" })) ?? new Map();
  }
}

function asBaselines(content: unknown): Map<string, Stored> | null {
  const { format, apps } = isObject(content) ? content : {};
  const isEntry = (entry: unknown): boolean =>
    Array.isArray(entry) && isObject(entry[1]) && Array.isArray(entry[1]["deletions"]);
  return format === FORMAT && Array.isArray(apps) && apps.every(isEntry) ? new Map(apps) : null;
}

const FORMAT = 1;
