/**
 * Decides when the usage totals of deleted apps expire. `deleted.json` in the usage directory records
 * for how long each app has been absent, so that a restart does not start the period again.
 *
 * The period is counted in the edge's running time, because a wrong clock must not erase totals.
 */
import { join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import { readStateFile } from "#base/state-file.ts";
import { isObject } from "#model/settings/setting-values.ts";

export interface DeletedAppsOptions {
  readonly retentionMs: number;
  /** Returns those of the apps that no row refers to, or null if that is not known at present. */
  readonly absentOf: (apps: readonly string[]) => Promise<readonly string[] | null>;
  /** Returns the monotonic time since the usage service started. */
  readonly nowMs: () => number;
}

export class DeletedApps {
  readonly #path: string;
  readonly #options: DeletedAppsOptions;
  #checkedMs = 0;

  constructor(directory: string, options: DeletedAppsOptions) {
    this.#path = join(directory, "deleted.json");
    this.#options = options;
  }

  /**
   * Whether `expiredOf` should be called again. It reads every app, so its period doubles up to an hour. It
   * starts short, because a restart loses the time since the last call.
   */
  get isDue(): boolean {
    const { nowMs, retentionMs } = this.#options;
    const periodMs = Math.min(retentionMs, CHECK_MS, this.#checkedMs);
    return nowMs() - this.#checkedMs >= periodMs;
  }

  /** Returns those of the apps that have been absent at every check during the retention period. */
  async expiredOf(apps: readonly string[]): Promise<string[]> {
    const { absentOf, nowMs, retentionMs } = this.#options;
    const before = await this.#read();
    const startMs = nowMs();
    const elapsedMs = Math.floor(startMs - this.#checkedMs);
    const absentMsByApp = new Map<string, number>();
    for (let at = 0; at < apps.length; at += APPS_PER_QUERY) {
      const absent = await absentOf(apps.slice(at, at + APPS_PER_QUERY));
      if (absent === null) return [];
      for (const app of absent) absentMsByApp.set(app, (before.get(app) ?? -elapsedMs) + elapsedMs);
    }
    this.#checkedMs = startMs;
    const text = JSON.stringify({ format: FORMAT, absentMs: [...absentMsByApp] });
    await writeAtomically(this.#path, (file) => file.writeFile(text), { durable: true });
    return [...absentMsByApp].filter(([, ms]) => ms >= retentionMs).map(([app]) => app);
  }

  async #read(): Promise<ReadonlyMap<string, number>> {
    const onDamage = (): never => {
      throw new Error(`${this.#path} has an unknown format; remove it to restart the retention`);
    };
    return (await readStateFile(this.#path, asAbsences, { onDamage })) ?? new Map();
  }
}

function asAbsences(content: unknown): Map<string, number> | null {
  const { format, absentMs } = isObject(content) ? content : {};
  return format === FORMAT && Array.isArray(absentMs) ? new Map(absentMs) : null;
}

const FORMAT = 1;
const CHECK_MS = 3_600_000;
const APPS_PER_QUERY = 1_000;
