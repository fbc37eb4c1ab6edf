/**
 * Detects the changes that another process of this edge must not miss: a new or tightened access rule, and
 * a hostname that leaves its app. Each one is saved urgently, and listed in the header of the next saves. A
 * process that cannot read the whole table reads only that list (see `save-follower.ts`).
 */
import { crc32 } from "node:zlib";
import { parseAppRowId } from "#model/rows/app-rows.ts";
import { guardedRulesOf, missingRules } from "#model/rows/route-guards.ts";
import { SHORT_LENGTH_MAX } from "#model/settings/long-settings.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type { RoutingTable } from "#routing/routing-table.ts";
import { imageOf } from "#routing/table/table-rows.ts";
import type { ImageRow, RowChange } from "#routing/types.ts";
import { compareProtection } from "../../filters/protection-changes.ts";
import { settingsColumnOf } from "../settings-view.ts";

/** A row of `apps` or `hostnames`, with the `digestOf` its value in the saved table. */
type TightenedRow = readonly [table: string, id: string, digest: number];

/** The rows that have recently tightened access. */
export interface Tightened {
  readonly rows: readonly TightenedRow[];
  /** False if there were too many to list. */
  readonly isComplete: boolean;
}

interface TightenedRowsOptions {
  readonly table: RoutingTable;
  /** The value of `proxy.app_defaults`. */
  readonly defaults: AppSettings;
  readonly onTightened: () => void;
}

interface Generation {
  readonly rowByKey: Map<string, TightenedRow>;
  readonly sinceMs: number;
  bytes: number;
}

export class TightenedRows {
  readonly #options: TightenedRowsOptions;
  #current = createGeneration();
  #previous = createGeneration();
  /** The start of the current second, and the time that comparisons have used in it. */
  #comparing = { sinceMs: -Infinity, usedMs: 0 };

  constructor(options: TightenedRowsOptions) {
    this.#options = options;
  }

  /** Returns undefined if no row has tightened access recently. */
  list(): Tightened | undefined {
    const generations = [this.#previous, this.#current];
    if (generations.every(({ bytes }) => bytes === 0)) return undefined;
    const rows = [...new Map(generations.flatMap(({ rowByKey }) => [...rowByKey])).values()];
    return { rows, isComplete: generations.every(({ bytes }) => bytes <= GENERATION_BYTES_MAX) };
  }

  /** Call it after each successful save. Forgets the rows that the file has listed for long enough. */
  saved(): void {
    if (performance.now() - this.#current.sinceMs < GENERATION_MS) return;
    this.#previous = this.#current;
    this.#current = createGeneration();
  }

  /** Call it before the routing table applies the change. */
  rowChanged(change: RowChange, before: ImageRow | null): void {
    const { table } = change;
    if (table !== "apps" && table !== "hostnames") return;
    const after = imageOf(change);
    const [old, value] = [valueOf(before), valueOf(after)];
    if (old === value) return;
    const id = table === "apps" ? String(change.key[0]) : String(change.key[0]).toLowerCase();
    const isTightened =
      table === "apps" ? this.#tightensApp(id, old, value) : this.#movesHostname(id, old, value);
    const key = `${table} ${id}`;
    const current = this.#current;
    if (isTightened && !current.rowByKey.has(key)) {
      current.bytes += key.length + ROW_BYTES;
      if (current.bytes <= GENERATION_BYTES_MAX) current.rowByKey.set(key, [table, id, 0]);
    }
    for (const { rowByKey } of [this.#previous, current])
      if (rowByKey.has(key)) rowByKey.set(key, [table, id, digestOf(after)]);
    if (isTightened) this.#options.onTightened();
  }

  /** A deletion can be the first half of a move, and a new name can leave another app's wildcard. */
  #movesHostname(hostname: string, oldApp: string, app: string): boolean {
    return oldApp !== "" || (this.#options.table.appOf(hostname) ?? app) !== app;
  }

  #tightensApp(id: string, before: string, after: string): boolean {
    const { table, defaults } = this.#options;
    const row = parseAppRowId(id);
    switch (row.kind) {
      case "app":
        // No process serves an app that is new.
        if (before === "" && !table.inspector.hasApp(id)) return false;
        if (Math.max(before.length, after.length) > SHORT_LENGTH_MAX) return true;
        return this.#compare(
          () => compareProtection(before, after, { defaults, appId: id }).tightened.length > 0,
        );
      case "longSettings":
        return table.inspector.hasApp(row.appId);
      case "guard": {
        const { appId } = row.guard;
        if (after === "" || !table.inspector.hasApp(appId)) return false;
        return this.#compare(
          () => missingRules(guardedRulesOf(after), settingsColumnOf(table, appId)).length > 0,
        );
      }
      case "blockList":
      case "suspension":
        return after !== "";
      case "grant":
      case "approval":
      case "deletion":
      case "set":
      case "site":
      case "other":
        return false;
    }
  }

  /**
   * Customers decide how many comparisons there are and what they cost. Beyond a share of the thread's time,
   * a change is therefore assumed to tighten access, as is one of long settings.
   */
  #compare(isTightening: () => boolean): boolean {
    const nowMs = performance.now();
    if (nowMs - this.#comparing.sinceMs >= 1_000) this.#comparing = { sinceMs: nowMs, usedMs: 0 };
    if (this.#comparing.usedMs >= COMPARING_MS_PER_SECOND) return true;
    const result = isTightening();
    this.#comparing.usedMs += performance.now() - nowMs;
    return result;
  }
}

/** Returns a checksum of the column that decides on access: an app's settings, or a hostname's app. */
export function digestOf(row: ImageRow | null): number {
  return crc32(valueOf(row));
}

function valueOf(row: ImageRow | null): string {
  return String(row?.["settings"] ?? row?.["app_id"] ?? "");
}

function createGeneration(): Generation {
  return { rowByKey: new Map(), sinceMs: performance.now(), bytes: 0 };
}

/** A follower normally reads each save within a tenth of a second. This allows for one that is slow. */
const GENERATION_MS = 30_000;
/** Limits what the list adds to each save. It is enough for about 4,000 rows. */
const GENERATION_BYTES_MAX = 256 * 2 ** 10;
/** Size of a row's digest and punctuation in JSON. */
const ROW_BYTES = 20;
const COMPARING_MS_PER_SECOND = 50;
