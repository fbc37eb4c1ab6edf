/**
 * Publishes this region's apps, hostnames and capacity to the global (cross-region) cluster.
 * `routing/regions/region-summary.ts` decides what to write.
 */
import { setImmediate as nextIteration, setTimeout as sleep } from "node:timers/promises";
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import { isStoreClosed } from "#replica/store/errors.ts";
import type { RowChange, Statement } from "#replica/types.ts";
import { ownerOf, REGION_APPS, ROOM } from "#routing/regions/global-rows.ts";
import type { GlobalPage, GlobalQuery } from "#routing/regions/region-comparison.ts";
import { idOfKey, type NameKey, type NameRow, subjectOf } from "#routing/regions/region-names.ts";
import {
  RegionSummary,
  type SummaryOutput,
  type SummarisedTable,
} from "#routing/regions/region-summary.ts";
import type { StreamNumber } from "#routing/types.ts";
import { type GlobalStore, readGlobalPage } from "./global-pages.ts";

interface RegionWriterOptions {
  readonly region: string;
  /** Node name of this edge. */
  readonly node: string;
  readonly table: SummarisedTable;
  readonly log: Logger;
  /** Runs the statements as one transaction. Transactions run in the order of the calls. */
  readonly write: (statements: readonly Statement[]) => void;
}

export class RegionWriter {
  readonly #options: RegionWriterOptions;
  readonly #summary: RegionSummary;
  #timer: NodeJS.Timeout | undefined;
  readonly #tickTimer: NodeJS.Timeout;
  /** Null until the global database has opened. Until then, it is treated as empty. */
  #store: GlobalStore | null = null;
  readonly #failures = new Repeats();
  #isComparing = false;
  #isStopped = false;
  /** The rows that the last page has written, and a callback for their arrival in the change stream. */
  #awaited: { readonly ids: ReadonlySet<string>; readonly resolve: () => void } | null = null;

  constructor(options: RegionWriterOptions) {
    this.#options = options;
    this.#summary = new RegionSummary(options);
    this.#tickTimer = setInterval(() => this.#tick(), TICK_MS);
    this.#tickTimer.unref();
  }

  setCurrent(isCurrent: boolean): void {
    this.#summary.setCurrent(isCurrent);
    this.#tick();
  }

  appChanged(appId: string, hasLocal: boolean): void {
    this.#summary.appChanged(appId, hasLocal);
    this.#writeSoon();
  }

  rowChanged(change: RowChange, stream: StreamNumber): void {
    if (stream === 1 && this.#awaited?.ids.has(idOfKey(change))) this.#awaited.resolve();
    this.#summary.rowChanged(change, stream);
    this.#writeSoon();
  }

  /** Compares the region with a global database that has just opened, and may be a different one. */
  opened(store: GlobalStore): void {
    this.#store = store;
    this.compareAgain();
  }

  /** Restores the rows that the global database has failed to write. */
  compareAgain(): void {
    this.#summary.compareAgain();
    this.#tick();
  }

  stop(): void {
    clearInterval(this.#tickTimer);
    clearTimeout(this.#timer);
    this.setCurrent(false);
    this.#isStopped = true;
  }

  #tick(): void {
    if (this.#isStopped) return;
    this.#summary.tick(performance.now());
    this.#write();
    if (!this.#isComparing) void this.#compare();
  }

  async #compare(): Promise<void> {
    this.#isComparing = true;
    for (let query; (query = this.#summary.query) !== null;) {
      const page = await this.#read(query);
      // The next tick retries.
      if (page === null) break;
      this.#write();
      this.#summary.pageRead(query, page);
      await this.#awaitCommit(this.#write());
    }
    this.#isComparing = false;
  }

  /** Returns null if the read has failed. */
  async #read(query: GlobalQuery): Promise<GlobalPage | null> {
    const { region, log } = this.#options;
    if (this.#store === null) return { rowsById: new Map() };
    try {
      return await readGlobalPage(this.#store, region, query);
    } catch (error) {
      const times = isStoreClosed(error) ? 0 : this.#failures.count(performance.now());
      const text = `cannot compare this region with the global database; retrying: ${errorText(error)}`;
      if (times > 0) log.warn?.("not-published", text, { times });
      return null;
    }
  }

  /**
   * Waits until a page's rows are committed, so that pages do not queue up in front of a deploy. It then waits
   * as long again, because peers need more time to merge a page than this edge needs to write it.
   */
  async #awaitCommit(outputs: readonly SummaryOutput[]): Promise<void> {
    const { region } = this.#options;
    const keys = outputs.flatMap((output): readonly NameKey[] => {
      if ("apps" in output)
        return output.apps.map((id) => ({ table: REGION_APPS, key: [id, region] }));
      return output.kind === "names" ? output.rows : [];
    });
    if (keys.length > 0 && this.#store !== null) {
      const { promise, resolve } = Promise.withResolvers<void>();
      this.#awaited = { ids: new Set(keys.map(idOfKey)), resolve };
      const startMs = performance.now();
      await Promise.race([promise, sleep(COMMIT_WAIT_MS, undefined, { ref: false })]);
      this.#awaited = null;
      const tookMs = performance.now() - startMs;
      if (tookMs > 0) await new Promise((resume) => setTimeout(resume, tookMs).unref());
    }
    await nextIteration();
  }

  /** Schedules a write after a short delay, so that changes that arrive together are batched. */
  #writeSoon(): void {
    if (!this.#summary.hasUpdates) return;
    this.#timer ??= setTimeout(() => {
      this.#timer = undefined;
      this.#write();
    }, BATCH_DELAY_MS);
  }

  #write(): readonly SummaryOutput[] {
    const outputs = this.#summary.next();
    for (const output of outputs) this.#carryOut(output);
    this.#writeSoon();
    return outputs;
  }

  #carryOut(output: SummaryOutput): void {
    const { region, log } = this.#options;
    switch (output.kind) {
      case "forget":
        return this.#writeCapacity(FORGET, output.apps, {});
      case "room": {
        const { apps, room } = output;
        return this.#writeCapacity(room === ROOM.none ? NO_ROOM : HAS_ROOM, apps, { room });
      }
      case "names":
        return this.#writeNames(output.rows);
      case "claimed": {
        const { table, key, row } = output.ours;
        const text =
          `another region already published the name ${String(key[0])}, so other regions use its row instead` +
          " of this region's";
        const [here, elsewhere] = [row, output.theirs].map(withoutSettings);
        return raiseCondition(log, "name-claimed", text, {
          table,
          name: String(key[0]),
          here,
          elsewhere,
        });
      }
      case "unclaimed":
        return clearCondition(log, "name-claimed", output.name);
      case "mixed": {
        const { id, region: other } = output.edge;
        const text =
          `edge ${id} in this cluster is configured for region ${other}, but this edge for` +
          ` ${region}: set the same replica.region on both`;
        return log.warn?.("regions-mixed", text, {
          code: "REGIONS_MIXED",
          edge: id,
          region: other,
        });
      }
    }
  }

  #writeCapacity(sql: string, apps: readonly string[], values: Record<string, number>): void {
    const { region, write } = this.#options;
    for (const some of slices(apps)) {
      write([{ sql, params: { apps: JSON.stringify(some), region, ...values } }]);
    }
  }

  #writeNames(rows: readonly NameRow[]): void {
    const owner = ownerOf(this.#options.region);
    for (const some of slices([...Map.groupBy(rows, (row) => idOfKey(subjectOf(row))).values()])) {
      this.#options.write(some.flat().map((row) => nameStatement(owner, row)));
    }
  }
}

/** Settings do not belong in the log, because they contain secrets and can be very long. */
function withoutSettings(row: NameRow["row"]): NameRow["row"] {
  if (row === null) return null;
  const { settings: _settings, ...others } = row;
  return others;
}

function nameStatement(owner: string, { table, key, row }: NameRow): Statement {
  const id = String(key[0]);
  if (table === "apps") {
    if (row === null) return { sql: NO_APP, params: { id, owner } };
    const { default_service: service = null, settings = null } = row;
    return { sql: APP, params: { id, service, settings, owner } };
  }
  if (row === null) return { sql: NO_HOSTNAME, params: { id, owner } };
  const { app_id: appId = "", service = null } = row;
  return { sql: HOSTNAME, params: { id, appId, service, owner } };
}

/** Splits items into batches that each fit in one transaction. */
function slices<Item>(items: readonly Item[]): Item[][] {
  const count = Math.ceil(items.length / BATCH_ROWS_MAX);
  return Array.from({ length: count }, (_, at) =>
    items.slice(at * BATCH_ROWS_MAX, (at + 1) * BATCH_ROWS_MAX),
  );
}

const HAS_ROOM = `INSERT INTO patina_region_apps (app_id, region, room)
  SELECT value, :region, :room FROM json_each(:apps) WHERE true
  ON CONFLICT (app_id, region) DO UPDATE SET room = excluded.room WHERE room IS NOT excluded.room`;
const NO_ROOM = `UPDATE patina_region_apps SET room = :room
  WHERE region = :region AND room <> :room AND app_id IN (SELECT value FROM json_each(:apps))`;
const FORGET = `DELETE FROM patina_region_apps
  WHERE region = :region AND app_id IN (SELECT value FROM json_each(:apps))`;
const NO_APP = "DELETE FROM patina_apps WHERE id = :id AND node_id = :owner";
const NO_HOSTNAME = "DELETE FROM patina_hostnames WHERE hostname = :id AND node_id = :owner";
// The first region to publish an app or hostname owns it until that region deletes it.
const APP = `INSERT INTO patina_apps (id, default_service, settings, node_id)
  VALUES (:id, :service, :settings, :owner)
  ON CONFLICT (id) DO UPDATE SET default_service = excluded.default_service, settings = excluded.settings
  WHERE node_id = excluded.node_id
    AND (default_service, settings) IS NOT (excluded.default_service, excluded.settings)`;
const HOSTNAME = `INSERT INTO patina_hostnames (hostname, app_id, service, node_id)
  VALUES (:id, :appId, :service, :owner)
  ON CONFLICT (hostname) DO UPDATE SET app_id = excluded.app_id, service = excluded.service
  WHERE node_id = excluded.node_id
    AND (app_id, service) IS NOT (excluded.app_id, excluded.service)`;
/** A write that fails or changes nothing never appears in the change stream. */
const COMMIT_WAIT_MS = 1_000;
const TICK_MS = 1_000;
/** Delay for batching writes. It is too short to be noticed. */
const BATCH_DELAY_MS = 10;
const BATCH_ROWS_MAX = 1_000;
