/** Measures, on the watchdog thread, how much startup work the event loops have done. */
import { CELL, readLoop, type LoopRegion } from "../core/shared-layout.ts";
import type { StartupReading } from "../core/startup-progress.ts";
import { threadIoBytes } from "./proc-facts.ts";
import type { WatchedLoop } from "./thread-messages.ts";

export class StartupWork {
  readonly #loops: readonly (WatchedLoop & { readonly region: LoopRegion; ioBytes: number })[];

  /** `regions` has the shared memory of each of the loops. */
  constructor(loops: readonly WatchedLoop[], regions: readonly LoopRegion[]) {
    this.#loops = loops.map((loop, at) => ({
      ...loop,
      region: regions[at] as LoopRegion,
      ioBytes: 0,
    }));
  }

  /**
   * Counts a beat and a unit of startup work for each booting loop with `countsBootIo` whose thread has
   * transferred more data. That thread is blocked in a native call, and cannot do so itself.
   */
  countBootIo(): void {
    for (const loop of this.#loops) {
      if (!loop.countsBootIo) continue;
      const { isWatched, phase, nativeThreadId } = readLoop(loop.region);
      const ioBytes =
        isWatched && phase === "boot" ? threadIoBytes(process.pid, nativeThreadId) : null;
      // The total falls when a new thread takes over the loop.
      if (ioBytes === null || Math.abs(ioBytes - loop.ioBytes) < IO_BYTES_MIN) continue;
      loop.ioBytes = ioBytes;
      Atomics.add(loop.region.cells, CELL.startupWork, 1);
      Atomics.add(loop.region.cells, CELL.beats, 1);
    }
  }

  read(): Omit<StartupReading, "figures"> {
    const busy = this.#loops.find(({ startupStep, region }) => {
      const { isWatched, phase } = readLoop(region);
      return startupStep !== null && isWatched && (phase === "boot" || phase === "load");
    });
    const counts = this.#loops.map(({ region }) => Atomics.load(region.cells, CELL.startupWork));
    return { step: busy?.startupStep ?? "catching up", work: counts.reduce((a, b) => a + b, 0) };
  }
}

/** Far more than a stuck thread transfers by logging or polling, and far less than a slow disk does. */
const IO_BYTES_MIN = 1024 * 1024;
