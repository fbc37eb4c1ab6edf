/** Reports the problems that appear in the store's statistics. */
import { StoreFaultWatch, type StoreFaultOptions } from "../../store/store-fault.ts";
import type { StoreStats } from "../../store/store.ts";
import { UnfitLog } from "./unfit-log.ts";

export class StoreWatch {
  readonly #fault: StoreFaultWatch;
  readonly #unfit: UnfitLog;

  constructor(options: StoreFaultOptions) {
    this.#fault = new StoreFaultWatch(options);
    this.#unfit = new UnfitLog(options.log);
  }

  /** The reason why the store cannot write, or null if it can. */
  get fault(): string | null {
    return this.#fault.reason;
  }

  /** Call this about once a second. */
  update(stats: StoreStats): void {
    this.#fault.update(stats.fault, performance.now());
    this.#unfit.update(stats);
  }
}
