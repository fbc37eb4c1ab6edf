/** Reads the store's statistics for a periodic report, without waking an unused store every time. */
import type { StoreClient } from "../../store/thread/store-client.ts";

export type StoreStats = Awaited<ReturnType<StoreClient["stats"]>>;

export class StoreStatsReader {
  readonly #store: Pick<StoreClient, "stats" | "callCount">;
  #last: StoreStats | null = null;
  #callCount = -1;
  /** Number of consecutive reads before which the store has received no other call. */
  #quietReads = 0;

  constructor(store: Pick<StoreClient, "stats" | "callCount">) {
    this.#store = store;
  }

  /** Returns the current statistics, or the previous ones if only background work can have changed them. */
  async read(): Promise<StoreStats> {
    const store = this.#store;
    const last = this.#last;
    const isQuiet =
      store.callCount === this.#callCount && last?.fault === null && last.queued === 0;
    this.#quietReads = isQuiet ? this.#quietReads + 1 : 0;
    // The first quiet read includes the effect of a write that was still waiting during the previous one.
    if (last !== null && this.#quietReads > 1 && this.#quietReads % QUIET_READS_MAX !== 0)
      return last;
    const reading = store.stats();
    this.#callCount = store.callCount;
    return (this.#last = await reading);
  }
}

const QUIET_READS_MAX = 5;
