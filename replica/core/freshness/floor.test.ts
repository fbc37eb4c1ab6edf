import { expect, test } from "vitest";
import { countFloor, type Peer } from "./floor.ts";

test("countFloor excludes an edge that became unresponsive before contact with the cluster was lost", () => {
  const view = { self: "c", minReadyPercent: 50, periodMs: 1, contactMs: 100, isPartitioned: true };
  const count = (answeredMs: number) => {
    const peers: Peer[] = [
      { id: "a", role: "edge", answeredMs, leaseEndMs: 0 },
      { id: "d", role: "edge", answeredMs: 100, leaseEndMs: 0 },
      { id: "e", role: "worker", answeredMs: 100, leaseEndMs: 0 },
    ];
    return countFloor({ ...view, peers }, 110);
  };
  expect(count(97)).toEqual({ floor: 2, othersReady: 1 });
  expect(count(96)).toEqual({ floor: 1, othersReady: 0 });
});
