/** Serves per-app metrics and usage totals to the API, on the replica thread. */
import type { UsageBackend, UsageBaseline, UsagePage, UsageQuery } from "./usage-types.ts";
import { renderAppMetrics } from "./app-metrics.ts";
import { BusiestApps } from "./busiest-apps.ts";
import { DeletedApps, type DeletedAppsOptions } from "./deleted-apps.ts";
import { type MachineCounts, MachineSeries } from "./machine-series.ts";
import { type DeletionLog, UsageBaselines } from "./usage-baselines.ts";
import { countersSince, TOTALS } from "./usage-counters.ts";
import type { UsagePlan } from "./usage-layout.ts";
import { UsageLedger } from "./usage-ledger.ts";
import { UsageReader } from "./usage-reader.ts";

export interface UsageServiceOptions {
  readonly plan: UsagePlan;
  /** Number of apps that get their own series in a scrape that names none. */
  readonly appsMax: number;
  readonly deletions: DeletionLog;
  /** If omitted, the totals of deleted apps are kept. */
  readonly deletedApps?: DeletedAppsOptions | undefined;
}

export class UsageService implements UsageBackend {
  readonly baselines: UsageBaselines;
  readonly #reader: UsageReader;
  readonly #ledger: UsageLedger;
  readonly #busiest: BusiestApps;
  readonly #machines: MachineSeries;
  readonly #deleted: DeletedApps | undefined;
  /** Number of the reader's apps that `compact` has passed to `UsageBaselines.track`. */
  #trackedCount = 0;

  constructor({ plan, appsMax, deletions, deletedApps }: UsageServiceOptions) {
    const reader = (this.#reader = new UsageReader(plan));
    this.#ledger = new UsageLedger(plan, reader);
    this.#busiest = new BusiestApps(reader, appsMax, plan.other);
    this.#machines = new MachineSeries(reader);
    this.#deleted = deletedApps && new DeletedApps(plan.directory, deletedApps);
    this.baselines = new UsageBaselines(plan, deletions, (apps) => this.#measure(apps));
  }

  async metrics(
    apps: readonly string[] | null,
    baseline?: UsageBaseline,
  ): Promise<Iterable<string>> {
    await this.#reader.loadApps();
    const read = (app: string) => countersSince(this.#reader.read(app), baseline?.counters);
    const sample =
      apps === null
        ? await this.#busiest.sample(performance.now())
        : { countersByApp: new Map(apps.map((app) => [app, read(app)])) };
    const machines = this.#machines.sample(sample.countersByApp.keys());
    return renderAppMetrics({ ...sample, machines: machinesSince(machines, baseline) });
  }

  async list(query: UsageQuery, { totals }: UsageBaseline = {}): Promise<UsagePage> {
    const page = await this.#ledger.list(query);
    if (totals === undefined) return page;
    const usage = page.usage.map((current) => {
      const own = { ...current };
      // A crash can lose traffic that the baseline includes.
      for (const { name } of TOTALS) own[name] = Math.max(current[name] - (totals[name] ?? 0), 0);
      return own;
    });
    return { ...page, usage };
  }

  /** See `UsageLedger.compact`, `UsageLedger.expire` and `UsageBaselines.track`. */
  async compact(): Promise<void> {
    await this.#ledger.compact();
    let expired: readonly string[] = [];
    if (this.#deleted) await this.#ledger.expire(this.#deleted, (apps) => (expired = apps));
    if (expired.length > 0) await this.baselines.clear(expired);
    const counted = await this.#reader.loadApps();
    const { size } = counted;
    await this.baselines.track(counted.keys().drop(this.#trackedCount).toArray());
    this.#trackedCount = size;
  }

  async #measure(apps: readonly string[]): Promise<Map<string, UsageBaseline>> {
    const { usage } = await this.#ledger.list({ apps, after: "", limit: apps.length });
    const sample = this.#machines.sample(usage.map(({ app }) => app));
    const machinesByApp = Map.groupBy(sample, ({ appId }) => appId);
    return new Map(
      usage.map(({ app, ...totals }) => {
        const machines = machinesByApp.get(app)?.map((one) => [one.machineId, one.counts] as const);
        return [app, { totals, counters: [...this.#reader.read(app)], machines }];
      }),
    );
  }
}

/** Omits the machines that only the earlier app has used. */
function machinesSince(
  machines: readonly MachineCounts[],
  baseline?: UsageBaseline,
): MachineCounts[] {
  const countsById = new Map(baseline?.machines);
  return machines.flatMap((machine) => {
    const earlier = countsById.get(machine.machineId);
    if (earlier === undefined) return machine;
    const counts = machine.counts.map((count, at) => Math.max(count - (earlier[at] ?? 0), 0));
    return counts.some((count) => count > 0) ? { ...machine, counts } : [];
  });
}
