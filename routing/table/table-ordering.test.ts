import { once } from "node:events";
import { Worker } from "node:worker_threads";
import { expect, test } from "vitest";
import { roundsOf } from "#tests/support/rounds.ts";
import type { OrderingRun } from "./ordering-thread-fixture.ts";

test("on arm64, every load of a reader is ordered after the store whose value it returns", async () => {
  const changes = roundsOf("PATINA_ORDERING_CHANGES", { usual: 12_000, full: 200_000 });
  expect(await findRaces({ seed: 1, changes, arch: "arm64" })).toEqual([]);
});

test("the race detector reports the plain loads that are only correct on x86-64", async () => {
  expect(await findRaces({ seed: 1, changes: 200, arch: "x64" })).toContainEqual(
    expect.stringMatching(/^text-index\.ts:\d+: plain load$/),
  );
});

async function findRaces(workerData: OrderingRun): Promise<string[]> {
  const url = new URL("./ordering-thread-fixture.ts", import.meta.url);
  const [races] = (await once(new Worker(url, { workerData }), "message")) as [string[]];
  return races;
}
