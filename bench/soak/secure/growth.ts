/** Computes how fast each process grows, from the readings of a run. */
import { floorGrowthPerHour } from "../trend.ts";
import type { ProcessMemory } from "./probed-host.ts";

export interface MemoryReading {
  readonly minute: number;
  readonly processes: readonly ProcessMemory[];
}

/** The growth of one process, in MiB per hour. */
export interface ProcessGrowth {
  readonly name: string;
  readonly heaps: number;
  readonly anonymous: number;
  /** False if the process is missing from a reading, or if none of its threads was measured. */
  readonly isContinuous: boolean;
  readonly isLevel: boolean;
}

/** The floor of a steady process moves by about this much between windows, in MiB per hour. */
export const GROWTH_MAX = { heaps: 1, anonymous: 5 };

/** Returns the growth of every process. One that was restarted is not level, because a restart hides a leak. */
export function growthOf(readings: readonly MemoryReading[]): ProcessGrowth[] {
  const rows = readings.flatMap(({ minute, processes }) =>
    processes.map((memory) => ({ minute, ...memory })),
  );
  return Array.from(
    Map.groupBy(rows, ({ name }) => name),
    ([name, own]) => {
      const threads = new Set(own.flatMap(({ heaps }) => Object.keys(heaps)));
      const heapSeries = Array.from(threads, (thread) =>
        own.flatMap(({ minute, heaps: { [thread]: value } }) => (value ? [{ minute, value }] : [])),
      );
      // A short-lived thread, such as one for a query, has no trend.
      const lasting = heapSeries.filter(({ length }) => length >= readings.length / 2);
      const heaps = lasting.reduce((total, series) => total + floorGrowthPerHour(series), 0);
      const anonymous = floorGrowthPerHour(
        own.map(({ minute, anonymous: value }) => ({ minute, value })),
      );
      const isContinuous = own.length === readings.length && lasting.length > 0;
      const isLevel =
        isContinuous && heaps <= GROWTH_MAX.heaps && anonymous <= GROWTH_MAX.anonymous;
      return { name, heaps, anonymous, isContinuous, isLevel };
    },
  );
}
