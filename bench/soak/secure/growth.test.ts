import { expect, test } from "vitest";
import { growthOf, type MemoryReading } from "./growth.ts";
import type { ProcessMemory } from "./probed-host.ts";

const STEADY = { name: "edge", anonymous: 200, heaps: { main: 30 }, threads: 9, descriptors: 40 };

function anHourOf(change: (minute: number) => Partial<ProcessMemory>): MemoryReading[] {
  return Array.from({ length: 60 }, (_, minute) => {
    return { minute, processes: [{ ...STEADY, ...change(minute) }] };
  });
}

test("growthOf finds a process level despite spikes and a short-lived thread", () => {
  const readings = anHourOf((minute) => ({
    anonymous: 200 + 10 * (minute % 5),
    heaps: { main: 30, ...(minute > 50 && { query: minute }) },
  }));
  expect(growthOf(readings)).toMatchObject([{ heaps: 0, anonymous: 0, isLevel: true }]);
});

test.each<[string, (minute: number) => Partial<ProcessMemory>]>([
  ["a heap grows", (minute) => ({ heaps: { main: 30, store: 10 + minute / 30 } })],
  ["its anonymous memory grows", (minute) => ({ anonymous: 200 + minute / 10 })],
  ["it was restarted", (minute) => ({ name: minute < 40 ? "old" : "new" })],
  ["no heap was measured", () => ({ heaps: {} })],
])("growthOf does not find a process level if %s", (_condition, change) => {
  expect(growthOf(anHourOf(change))[0]?.isLevel).toBe(false);
});
