/**
 * One data-plane thread's copy of the platform's block list, which it reads from the routing table. A change
 * is parsed one row per event-loop iteration, so that a large import does not stall requests.
 *
 * It checks for changes once a second, and before it matches a client against a copy older than `FRESH_MS`.
 */
import {
  BLOCK_LIST_ROWS,
  PLATFORM_BLOCK_LIST_ROWS,
  rangesOfColumn,
} from "#model/rows/block-list.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricGauge, MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { addressValue, NetworkSet } from "#base/net/network-set.ts";
import { type PeriodicTask, repeat } from "#base/periodic-task.ts";
import { appRouteOf } from "#routing/table/app-routes.ts";
import type { Router } from "../upstream/types.ts";

interface BlockListOptions {
  readonly router: Pick<Router, "settingsOf">;
  readonly metrics: MetricWriter;
  readonly log: Logger;
}

interface Row {
  readonly route: string;
  /** The row's column value that was read last, whether or not it was valid. */
  column: string;
  ranges: NetworkSet | null;
  count: number;
}

export class BlockList {
  readonly #options: BlockListOptions;
  readonly #size: MetricGauge;
  /** The rows in use, followed by the platform's. These are equal unless the region has its own list. */
  readonly #rows = [...BLOCK_LIST_ROWS, ...PLATFORM_BLOCK_LIST_ROWS].map((id): Row => ({
    route: appRouteOf(id),
    column: "",
    ranges: null,
    count: 0,
  }));
  #sets: readonly NetworkSet[] = [];
  #polling: PeriodicTask | undefined;
  /** The timer for the next changed row. */
  #next: NodeJS.Timeout | undefined;
  #checkedAtMs = Infinity;

  constructor(options: BlockListOptions) {
    this.#options = options;
    this.#size = options.metrics.gauge("patina_block_list_ranges");
  }

  /** Loads the complete list, and then follows its changes until `stop`. */
  start(): void {
    for (const row of this.#rows) this.#update(row);
    this.#checkedAtMs = performance.now();
    this.#polling = repeat(POLL_MS, () => this.#follow());
  }

  stop(): void {
    this.#polling?.stop();
    clearTimeout(this.#next);
  }

  has(address: string): boolean {
    if (performance.now() - this.#checkedAtMs > FRESH_MS) this.#follow();
    const value = this.#sets.length === 0 ? null : addressValue(address);
    return value !== null && this.#sets.some((set) => set.hasValue(value));
  }

  #follow(): void {
    clearTimeout(this.#next);
    this.#checkedAtMs = performance.now();
    if (this.#rows.some((row) => this.#update(row)))
      this.#next = setTimeout(() => this.#follow(), 0).unref();
  }

  /** Returns whether the row has changed. A malformed row keeps its previous ranges. */
  #update(row: Row): boolean {
    const column = this.#options.router.settingsOf(row.route)?.column ?? "";
    const isSame = column === row.column;
    // Store the new string even if it is equal. The next comparison is then by identity instead of
    // character by character.
    row.column = column;
    if (isSame) return false;
    const written = rangesOfColumn(column);
    const ranges = written === null ? null : NetworkSet.read(written);
    if (written === null || ranges === null) {
      const text =
        "a row of the block list is malformed, so its previous ranges stay blocked; replace the" +
        ' list with "patina blocklist import"';
      this.#options.log.error("block-list-invalid", text, { row: this.#rows.indexOf(row) });
      return true;
    }
    row.ranges = written.length === 0 ? null : ranges;
    row.count = written.length;
    const distinct = this.#rows.filter(
      (one, at) =>
        at < BLOCK_LIST_ROWS.length ||
        one.column !== this.#rows[at - BLOCK_LIST_ROWS.length]?.column,
    );
    this.#sets = distinct.flatMap((one) => one.ranges ?? []);
    this.#size.set(distinct.reduce((sum, { count }) => sum + count, 0));
    return true;
  }
}

const POLL_MS = 1_000;
const FRESH_MS = 250;
