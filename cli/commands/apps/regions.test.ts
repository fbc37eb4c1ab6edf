import { expect, test } from "vitest";
import { countGateways, removalObstacle } from "./regions.ts";

const EDGES = [
  ["f1", "a1"],
  ["f2", "a2"],
];

function obstacleWith(states: Record<string, string>, actor = "self"): string | null {
  const members = Object.entries(states).map(([id, state]) => ({ actor: id, state }));
  return removalObstacle("fra", EDGES, { actor, members });
}

test("patina regions rm asks the operator to stop only the edges that respond", () => {
  expect(obstacleWith({ a1: "suspect", a2: "alive" })).toContain("running edges: f2; stop them");
  expect(obstacleWith({ a2: "down" }, "a1")).toContain("running edges: f1; stop them");
});

test("patina regions rm asks the operator to wait for an edge that is only suspected to be down", () => {
  expect(obstacleWith({ a1: "suspect", a2: "down" })).toContain("declared down yet: f1; try again");
});

test("patina regions rm accepts a region whose edges are down or unknown", () => {
  expect(obstacleWith({ a1: "down", other: "alive" })).toBeNull();
});

test("patina regions counts a gateway as down if its edge is not a live member, whatever its row says", () => {
  const members = ["alive", "suspect", "down"].map((state) => ({ actor: state, state }));
  const rows = ["self", "alive", "suspect", null, "down", "forgotten"].flatMap((actor) => [
    ["fra", "ready", actor],
    ["fra", "behind", actor],
  ]);
  expect(countGateways(rows, { actor: "self", members })).toEqual({
    gateways: 12,
    gatewaysBehind: 4,
    gatewaysDown: 4,
  });
});
