/**
 * Keeps the routing table of a draining or covering process current. Such a process has no replica, so it
 * polls the file that the active process saves, and applies the rows that differ.
 *
 * That work grows with the table, and needs a compatible memory layout. Otherwise the process reads only the
 * file's list of tightened rows, and marks the affected apps and hostnames as outdated. The data planes then
 * close their idle connections, and reject their requests.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { every, type PeriodicTask } from "#base/periodic-task.ts";
import { parseAppRowId } from "#model/rows/app-rows.ts";
import { guardColumn, guardedRulesOf } from "#model/rows/route-guards.ts";
import { LONG_ROW_PREFIX } from "#model/settings/long-settings.ts";
import { SUSPENSION_COLUMN } from "#model/rows/suspensions.ts";
import type { Watermark } from "#replica/types.ts";
import { TableMemory } from "#routing/table/memory/table-memory.ts";
import { PreviousTable } from "#routing/table/previous-table.ts";
import type { SharedTablePlan } from "#routing/table/shared-table.ts";
import type { RowChange, StreamNumber } from "#routing/types.ts";
import type { LoopBeat } from "#watchdog/core/loop-beat.ts";
import type { OutdatedRoutes } from "../../data-plane/updates.ts";
import { OUTDATED_RULE } from "../../exchange/app-policy.ts";
import type { RouteBuilder } from "../route-builder.ts";
import { readSavedTable, savedFingerprintOf } from "./table-file.ts";
import { digestOf, type Tightened } from "./tightened-rows.ts";

interface SaveFollowerOptions {
  readonly builder: RouteBuilder;
  readonly path: string;
  readonly table: SharedTablePlan;
  readonly beat: LoopBeat;
  readonly log: Logger;
  readonly onOutdated: (routes: OutdatedRoutes) => void;
}

/** Follows the file until `stop`, or until the routing table follows a database again. */
export class SaveFollower {
  readonly #options: SaveFollowerOptions;
  readonly #task: PeriodicTask;
  /** The memory into which each save is read. */
  readonly #memory = new SharedArrayBuffer(FOLLOWED_BYTES_MAX);
  #fingerprint = "";
  #hasFailed = false;

  constructor(options: SaveFollowerOptions) {
    this.#options = options;
    const logFailure = (error: unknown): void => {
      const text = `cannot read the saved routing table, so this process may serve with older access rules: ${errorText(error)}`;
      if (!this.#hasFailed) options.log.warn?.("table-not-followed", text, { file: options.path });
      this.#hasFailed = true;
    };
    this.#task = every(POLL_MS, () => this.#poll(), logFailure);
  }

  stop(): void {
    this.#task.stop();
  }

  async #poll(): Promise<void> {
    const { builder, path, table } = this.#options;
    if (builder.hasStore) return this.stop();
    const fingerprint = await savedFingerprintOf(path);
    if (fingerprint === this.#fingerprint) return;
    this.#fingerprint = fingerprint;
    const saved = await readSavedTable(path, { ...table, memory: this.#memory });
    if (saved === null) return;
    const order = builder.sources.map(({ stream }) =>
      comparePositions(saved.watermarks[stream], builder.feed.watermark(stream)),
    );
    // A table that was saved during a quarantine has the position 0, although it may be newer.
    if (order.every((one) => one <= 0) && saved.watermarks[0]?.dbVersion !== 0) return;
    if (saved.isLoaded && order.every((one) => one >= 0)) this.#copyRows();
    else if (saved.tightened !== undefined) this.#markOutdated(saved.tightened);
  }

  #copyRows(): void {
    const { builder, beat, log } = this.#options;
    const { table } = builder;
    const saved = new PreviousTable(new TableMemory(this.#memory));
    const changes: Record<StreamNumber, RowChange[]> = { 0: [], 1: [] };
    let count = 0;
    for (const { table: name, key, row } of saved.rows()) {
      if (++count % ROWS_PER_BEAT === 0) beat.beat();
      const change = changeOf(name, key, row);
      if (JSON.stringify(row) === JSON.stringify(table.row(change))) continue;
      const stream = saved.streamOf(change) ?? 0;
      changes[stream].push(change);
      // A regional row would take priority over the global one.
      if (stream === 1) changes[0].push({ ...change, row: null });
    }
    for (const { table: name, key } of table.rows()) {
      if (++count % ROWS_PER_BEAT === 0) beat.beat();
      const change = changeOf(name, key, null);
      if (saved.streamOf(change) !== null) continue;
      changes[0].push(change);
      changes[1].push(change);
    }
    for (const { stream } of builder.sources.toReversed())
      builder.applyCopied(changes[stream], stream);
    const apps = changes[0].filter((one) => one.table === "apps").length;
    log.debug?.("table-followed", "applied the saved routing table", { apps });
  }

  #markOutdated({ rows, isComplete }: Tightened): void {
    const { builder, log, onOutdated } = this.#options;
    const { table } = builder;
    const apps = new Set<string>();
    const hostnames: RowChange[] = [];
    const suspensions: RowChange[] = [];
    for (const [name, id, digest] of rows) {
      const row = table.row({ table: name, key: [id] });
      if (digestOf(row) === digest) continue;
      if (name === "hostnames") {
        // Without a row, a wildcard could send the requests to yet another app.
        hostnames.push(changeOf(name, [id], { ...row, hostname: id, app_id: OUTDATED_APP }));
        apps.add(OUTDATED_APP);
      } else if (name === "apps") {
        const parsed = parseAppRowId(id);
        if ("appId" in parsed) apps.add(parsed.appId);
        else if (parsed.kind === "guard") apps.add(parsed.guard.appId);
        else if (parsed.kind === "suspension" && row === null) {
          suspensions.push(changeOf(name, [id], { id, settings: SUSPENSION_COLUMN }));
        }
      }
    }
    const settings = [...apps].map((id) => {
      const row = table.row({ table: "apps", key: [id] });
      // A guard would replace settings that lack its rule.
      const rules = new Set([OUTDATED_RULE, ...guardedRulesOf(row?.["settings"])]);
      return changeOf("apps", [id], { ...row, id, settings: guardColumn([...rules]) });
    });
    if (apps.size + suspensions.length === 0 && isComplete) return;
    builder.applyCopied([...suspensions, ...settings, ...hostnames], 0);
    onOutdated({ isAny: !isComplete });
    const text =
      "this process cannot follow the saved routing table, so it closes the connections of apps whose" +
      " access rules or hostnames have changed";
    log.info?.("routes-outdated", text, { apps: apps.size, isComplete });
  }
}

/** Returns a positive number if the saved position is later. Another database is a later one. */
function comparePositions(saved: Watermark | undefined, own: Watermark | null): number {
  if (saved === undefined) return 0;
  return saved.databaseId === own?.databaseId ? saved.dbVersion - own.dbVersion : 1;
}

function changeOf(table: string, key: RowChange["key"], row: RowChange["row"]): RowChange {
  return { table, key, row, actorId: "", version: 0 };
}

/** The app that outdated hostnames lead to. No database has its row. */
const OUTDATED_APP = `${LONG_ROW_PREFIX}@outdated`;
/** Size of a table with about 7,000 machines. Comparing its rows takes about a quarter of a second. */
const FOLLOWED_BYTES_MAX = 2 * 2 ** 20;
const POLL_MS = 50;
const ROWS_PER_BEAT = 1_000;
