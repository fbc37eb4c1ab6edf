import { expect, test } from "vitest";
import { formatFleetTable, meetsSpreadTarget } from "./fleet-table.ts";
import { measureFleet } from "./measurements.ts";

test("a fleet in 20 regions meets the targets for propagation and for detecting a dead host", () => {
  const figures = measureFleet({ seed: 1, replicas: 70, method: "gossip", changes: 6 });
  const { changes, hardLimits, rateLimits, dashboard, deadHostMs, longestOneWayMs } = figures;
  expect(meetsSpreadTarget(figures), formatFleetTable([figures])).toBe(true);
  expect(Math.min(...changes.spreadMs)).toBeGreaterThan(longestOneWayMs / 2);
  expect(deadHostMs).toBeGreaterThan(5_000);
  expect(deadHostMs).toBeLessThan(10_000);
  for (const { datagrams } of [hardLimits, rateLimits, dashboard]) {
    expect(datagrams).toBeGreaterThan(1);
  }
});
