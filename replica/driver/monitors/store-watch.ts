/** Reports the problems that appear in the store's statistics. */
import type { CollectionStatus } from "../../core/collection/collection-types.ts";
import { StoreFaultWatch, type StoreFaultOptions } from "../../store/store-fault.ts";
import type { StoreStats } from "../../store/store.ts";
import { RemovalWatch } from "./removal-watch.ts";
import { UnfitLog } from "./unfit-log.ts";

export class StoreWatch {
  readonly removals: RemovalWatch;
  readonly #fault: StoreFaultWatch;
  readonly #unfit: UnfitLog;

  constructor(options: StoreFaultOptions) {
    this.#fault = new StoreFaultWatch(options);
    this.#unfit = new UnfitLog(options.log);
    this.removals = new RemovalWatch(options.log);
  }

  /** The reason why the store cannot write, or null if it can. */
  get fault(): string | null {
    return this.#fault.reason;
  }

  /** Call this about once a second. */
  update(stats: StoreStats, collection: CollectionStatus | undefined): void {
    this.#fault.update(stats.fault, performance.now());
    this.#unfit.update(stats);
    if (collection !== undefined) this.removals.update(stats.removed, collection);
  }
}
