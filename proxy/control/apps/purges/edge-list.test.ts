import { expect, test } from "vitest";
import { withoutGoneEdges } from "./edge-list.ts";

test("a poll omits the region's gone edges, and keeps its live ones and those of other regions", () => {
  const polled = ["gone", "live", "far"].map((node) => ({ node, state: "pending" }) as const);
  const edges = ["gone", "live"].map((id) => ({ id, actorId: `actor-${id}` }));
  const kept = withoutGoneEdges(polled, edges, (actorId) => actorId === "actor-gone");
  expect(kept.map(({ node }) => node)).toEqual(["live", "far"]);
});
