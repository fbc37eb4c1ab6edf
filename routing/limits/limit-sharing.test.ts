import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { DIRECT_PAYLOAD_BYTES_MAX } from "#replica/types.ts";
import { ServiceCells } from "../table/cells/service-cells.ts";
import { decodeLimitMessage, encodeLimitMessage } from "./limit-message.ts";
import { LimitSharing } from "./limit-sharing.ts";

const GREETING = encodeLimitMessage({ isGreeting: true, sequence: 1, reports: [] });

test("services that get no slot for cluster-wide limit sharing are still limited locally, and each tick sends a bounded number of reports", () => {
  const { core, cells } = createEdge(5_000);
  const admitted = Array.from({ length: 5_000 }, (_, at) => cells.start(serviceAt(at + 1), 1));
  expect(admitted).not.toContain(true);
  core.handle({ kind: "received", sender: "other", payload: GREETING }, 0);
  const reportsByTick = [0, 20, 40, 60, 80].map((nowMs) => {
    core.handle({ kind: "tick" }, nowMs);
    let reports = 0;
    for (const { payload } of core.drain()) {
      expect(payload.length).toBeLessThanOrEqual(DIRECT_PAYLOAD_BYTES_MAX);
      const message = decodeLimitMessage(payload);
      if (message.ok) reports += message.value.reports.length;
    }
    return reports;
  });
  expect(reportsByTick).toEqual([1_000, 1_000, 1_000, 1_000, 96]);
});

test("corrupted messages never throw, and are either counted as dropped or expire", () => {
  const { core, cells } = createEdge(1);
  const prng = createPrng(1);
  core.handle({ kind: "received", sender: "other", payload: GREETING }, 0);
  core.handle({ kind: "tick" }, 0);
  const valid = core.drain().at(-1)!.payload;
  for (let second = 1; second <= 1_000; second += 1) {
    const damaged = valid.map((byte) => (prng.below(8) === 0 ? prng.below(256) : byte));
    const payload = damaged.subarray(0, second % 4 === 0 ? prng.below(valid.length) : undefined);
    core.handle({ kind: "received", sender: "other", payload }, second * 1_000);
    core.handle({ kind: "tick" }, second * 1_000);
  }
  core.handle({ kind: "tick" }, 1_005_000);
  cells.finish(serviceAt(1));
  expect(core.stats.dropped).toBeGreaterThan(200);
  expect([core.stats.remoteServices, cells.isFull(1, 1)]).toEqual([0, false]);
});

/**
 * Creates an edge with the given number of services, each with a hard limit of 1 and one in-flight
 * request.
 */
function createEdge(services: number) {
  const cells = new ServiceCells(ServiceCells.allocate(services + 1));
  for (let cell = 1; cell <= services; cell += 1) cells.start(serviceAt(cell), 1);
  const core = new LimitSharing({ self: "own", cells, members: () => ["other"], firstSequence: 1 });
  return { core, cells };
}

function serviceAt(cell: number) {
  return { cell, generation: 0, key: `machine-${cell}/web` };
}
