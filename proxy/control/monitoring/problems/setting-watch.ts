/**
 * Maintains the problems with all apps' settings, at a cost that follows the changed rows.
 *
 * The first reader starts one pass over all apps, so a host that is never inspected does no work. Afterwards
 * an app is checked when its row, one of its hostnames or a row that it depends on changes. Any new row can
 * resolve a problem, even in another region, so a reader also confirms the few problems that it will show.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { withinLimit } from "#base/time-limit.ts";
import { watchKeys } from "#replica/store/thread/table-follower.ts";
import { DependencyIndex } from "./dependency-index.ts";
import type { Problem } from "../../problem.ts";
import {
  type AppFinding,
  problemOf,
  SettingScan,
  type SettingScanOptions,
} from "./setting-scan.ts";

interface SettingWatchOptions extends SettingScanOptions {
  readonly store: Parameters<typeof watchKeys>[0];
}

export class SettingWatch {
  readonly #options: SettingWatchOptions;
  readonly #scan: SettingScan;
  readonly #findingsByApp = new Map<string, readonly AppFinding[]>();
  readonly #dependencies = new DependencyIndex();
  readonly #changed = { apps: new Set<string>(), hostnames: new Set<string>() };
  readonly #watches = new Map<string, { close(): void } | null>();
  /** The last app that the pass over all apps has reached, or null once it has finished. */
  #cursor: string | null = "";
  /** Whether findings were discarded, so that another pass is needed once there is space. */
  #isTruncated = false;
  #failure: Problem | null = null;
  #running: Promise<void> | null = null;
  #timer: NodeJS.Timeout | undefined;
  #confirmAtMs = 0;
  #isStopped = false;

  constructor(options: SettingWatchOptions) {
    this.#options = options;
    this.#scan = new SettingScan(options);
  }

  readonly ofApp: SettingScan["ofApp"] = (...query) => this.#scan.ofApp(...query);

  /** Waits at most `waitMs` for the pending checks. Never rejects. */
  async ofAll(waitMs: number): Promise<Problem[]> {
    if (performance.now() >= this.#confirmAtMs) {
      for (const { app, isSelfContained } of this.#listed())
        if (isSelfContained !== true) this.#changed.apps.add(app);
    }
    await withinLimit(this.#run(), waitMs, undefined);
    const groups = Map.groupBy(this.#listed(), (one) => one.group ?? one);
    const problems = [...groups.values()].flatMap((group) => this.#summarize(group)).map(problemOf);
    return this.#failure === null ? problems : [this.#failure, ...problems];
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    for (const watch of this.#watches.values()) watch?.close();
  }

  /** Limits each group separately, so that unknown apps cannot displace an app that may be open. */
  #listed(): AppFinding[] {
    const groups = Map.groupBy([...this.#findingsByApp.values()].flat(), ({ group }) => group);
    return [...groups.values()].flatMap((group) => group.slice(0, LISTED_MAX));
  }

  #summarize(group: readonly AppFinding[]): readonly AppFinding[] {
    const [first] = group;
    if (first === undefined || group.length <= SEPARATE_MAX) return group;
    const count = `${group.length === LISTED_MAX ? "at least " : ""}${group.length - 1}`;
    return [{ ...first, message: `${first.message} (and ${count} similar problems)` }];
  }

  #run(): Promise<void> {
    return (this.#running ??= this.#checkPending().finally(() => (this.#running = null)));
  }

  async #checkPending(): Promise<void> {
    const { apps, hostnames } = this.#changed;
    const startMs = performance.now();
    try {
      await this.#watch("apps", "apps");
      await this.#watch("hostnames", "hostnames");
      await this.#watch("patina_certificates", "hostnames", /"(?:tls|status|uploaded)"/);
      while (!this.#isStopped && (apps.size + hostnames.size > 0 || this.#cursor !== null)) {
        const batchStartMs = performance.now();
        await withBatch(hostnames, (names) =>
          this.#enqueue(APPS_OF_HOSTNAMES, [JSON.stringify(names)]),
        );
        if (apps.size < BATCH_MAX) await this.#advancePass();
        await withBatch(apps, (batch) => this.#check(batch));
        const nowMs = performance.now();
        if (nowMs - startMs > UNPACED_MS)
          await sleep((nowMs - batchStartMs) * IDLE_FACTOR, undefined, { ref: false });
      }
      this.#failure = null;
    } catch (error) {
      // The next reader or change retries the same batch.
      this.#failure = this.#scan.failure(error);
    }
    const tookMs = Math.min(performance.now() - startMs, UNPACED_MS);
    this.#confirmAtMs = performance.now() + Math.max(tookMs - FREE_MS, 0) * IDLE_FACTOR;
  }

  async #advancePass(): Promise<void> {
    const after = this.#cursor;
    if (after === null) return;
    const page = await this.#enqueue(APP_PAGE, [after, after]);
    if (this.#cursor === after) this.#cursor = page[BATCH_MAX - 1] ?? null;
  }

  async #enqueue(sql: string, params: string[]): Promise<string[]> {
    const apps = (await this.#options.query({ sql, params })).map(([app]) => String(app));
    for (const app of apps) this.#changed.apps.add(app);
    return apps;
  }

  async #check(apps: readonly string[]): Promise<void> {
    const dependencies = await this.#scan.dependenciesOf(apps);
    const rowsByApp = Map.groupBy(dependencies, ({ app }) => app);
    for (const app of apps)
      this.#dependencies.set(app, rowsByApp.get(app)?.map(({ row }) => row) ?? []);
    // These tables change most often, so they are watched only if a rule depends on them.
    if (dependencies.some(({ row }) => row.startsWith("machines "))) {
      await this.#watch("machines", "machines");
      await this.#watch("services", "machines");
    }
    const found = Map.groupBy(await this.#scan.ofApps(apps), ({ app }) => app);
    const stored = this.#findingsByApp;
    for (const app of apps) {
      const findings = found.get(app);
      const appsMax = findings?.every(({ group }) => group !== undefined) ? APPS_MAX / 2 : APPS_MAX;
      if (findings === undefined) stored.delete(app);
      else if (stored.has(app) || stored.size < appsMax)
        stored.set(app, findings.slice(0, APP_FINDINGS_MAX));
      else this.#isTruncated = true;
    }
    if (this.#isTruncated && stored.size < LISTED_MAX) {
      this.#cursor = "";
      this.#isTruncated = false;
    }
  }

  /** Watches a table whose keys start with the key of a row of `parent`. */
  async #watch(
    table: string,
    parent: "apps" | "hostnames" | "machines",
    only?: RegExp,
  ): Promise<void> {
    if (this.#watches.has(table)) return;
    const watch = await watchKeys(this.#options.store, table, {
      ...(only && { only }),
      onKeys: (keys) => {
        for (const [key] of keys) {
          if (parent !== "machines") this.#changed[parent].add(String(key));
          for (const app of this.#dependencies.appsOf(`${parent} ${String(key)}`))
            this.#changed.apps.add(app);
        }
        this.#schedule();
      },
    });
    this.#watches.set(table, watch);
    if (this.#isStopped) watch?.close();
  }

  #schedule(): void {
    const { apps, hostnames } = this.#changed;
    if (apps.size + hostnames.size > CHANGED_MAX) {
      apps.clear();
      hostnames.clear();
      this.#findingsByApp.clear();
      this.#cursor = "";
    }
    this.#timer ??= setTimeout(() => {
      this.#timer = undefined;
      void this.#run();
    }, DELAY_MS).unref();
  }
}

/** Removes a batch of keys from a queue, and puts them back if `handle` fails. */
async function withBatch(
  queue: Set<string>,
  handle: (keys: string[]) => Promise<unknown>,
): Promise<void> {
  const keys = queue.values().take(BATCH_MAX).toArray();
  for (const key of keys) queue.delete(key);
  try {
    if (keys.length > 0) await handle(keys);
  } catch (error) {
    for (const key of keys) queue.add(key);
    throw error;
  }
}

/** With fewer apps per batch, preparing the queries takes longer than running them. */
const BATCH_MAX = 1_024;
const APP_PAGE = `
  SELECT id FROM patina_apps WHERE id > ? AND typeof(id) = 'text'
  UNION SELECT app_id FROM patina_hostnames WHERE app_id > ? AND typeof(app_id) = 'text'
  ORDER BY 1 LIMIT ${BATCH_MAX}`;
const APPS_OF_HOSTNAMES =
  "SELECT DISTINCT app_id FROM patina_hostnames WHERE hostname IN (SELECT value FROM json_each(?))";
/** Maximum number of apps whose findings are stored. */
const APPS_MAX = 4_000;
const APP_FINDINGS_MAX = 10;
const LISTED_MAX = 200;
const SEPARATE_MAX = 3;
/** With more pending keys than this, a new pass replaces them. */
const CHANGED_MAX = 100_000;
/** Combines the writes of one deployment. */
const DELAY_MS = 500;
/** Work that lasts longer than this continues with a fifth of a query thread's time. */
const UNPACED_MS = 3_000;
const IDLE_FACTOR = 4;
/** A confirmation that takes less than this is repeated for every reader, so a fix shows immediately. */
const FREE_MS = 200;
