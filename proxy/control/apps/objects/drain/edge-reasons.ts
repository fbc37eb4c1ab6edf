/** Describes the edges for which a drain or a deploy is waiting. */
import type { EdgeProgress } from "./machine-drains.ts";

export function describeWaitingEdges(edges: readonly EdgeProgress[]): string {
  const unfinished = edges.filter(({ state }) => state !== "drained" && state !== "down");
  // If every edge was skipped, their reasons explain why none can use the machine.
  const waiting = unfinished.length > 0 ? unfinished : edges.filter(({ reason }) => reason);
  const reasons = waiting.slice(0, REASONS_MAX).map(reasonOf);
  if (waiting.length > REASONS_MAX) reasons.push(`and ${waiting.length - REASONS_MAX} more edges`);
  return reasons.join("; ") || "this host cannot reach any edge";
}

function reasonOf({ node, state, inFlight, reason }: EdgeProgress): string {
  if (reason) return `on ${node}, ${reason}`;
  if (state === "busy") return `${node} has ${inFlight} in flight`;
  if (state === "unsure") return `${node} has not applied the cordon, or is being upgraded`;
  return `${node} did not respond`;
}

/** Number of edges that a message names. */
const REASONS_MAX = 5;
