/**
 * Divides a service's hard limit (maximum concurrent requests) between edges (proxy hosts) using
 * max-min fairness. The result is deterministic, so edges with the same reports agree. Each step
 * distributes what the previous steps left over:
 *
 * 1. Current demand: in-flight and waiting requests.
 * 2. Capacity for requests that are spilling to other machines because the edge's share is used up.
 * 3. Headroom, up to twice the demand.
 * 4. The remainder, divided equally so that shares stay stable under low load.
 */
import type { Usage } from "./limit-message.ts";

export interface Portion {
  readonly edge: string;
  readonly usage: Usage;
  /** The edge's share of the limit. It must start at 0, and `divideLimit` fills it in. */
  size: number;
}

/**
 * Returns an edge's demand for concurrent requests to a service. The queue length is unknown, so an
 * edge with waiting requests asks for about twice its load, as in TCP slow start.
 */
export function demandOf({ load, isWaiting }: Usage): number {
  return isWaiting ? 2 * load + 1 : load;
}

export function divideLimit(limit: number, portions: readonly Portion[]): void {
  const line = portions.toSorted(
    (one, other) => one.usage.ticket - other.usage.ticket || (one.edge < other.edge ? -1 : 1),
  );
  let left = fill(line, limit, demandOf);
  left = fill(line, left, ({ load, isSkipping }) => (isSkipping ? 2 * load + 1 : 0));
  left = fill(line, left, (usage) => 2 * demandOf(usage));
  // Unneeded capacity goes first to the edges that already have claimed part of the limit.
  line.sort((one, other) => Math.sign(other.usage.claim) - Math.sign(one.usage.claim));
  fill(line, left, () => limit);
}

/**
 * Distributes `amount` by raising the smallest portions first, each up to its cap, with ties
 * resolved in list order. Returns the undistributed remainder.
 *
 * It finds the resulting level by bisection. Raising the portions level by level would take time
 * quadratic in the number of edges.
 */
function fill(line: readonly Portion[], amount: number, capOf: (usage: Usage) => number): number {
  if (amount <= 0) return amount;
  const open = line
    .map((portion) => ({ portion, cap: capOf(portion.usage) }))
    .filter(({ portion, cap }) => portion.size < cap);
  const costOf = (level: number): number =>
    open.reduce(
      (sum, { portion, cap }) => sum + Math.max(0, Math.min(cap, level) - portion.size),
      0,
    );
  let level = 0;
  let highest = open.reduce((most, { cap }) => Math.max(most, cap), 0);
  while (level < highest) {
    const middle = Math.ceil((level + highest) / 2);
    if (costOf(middle) <= amount) level = middle;
    else highest = middle - 1;
  }
  let left = amount - costOf(level);
  for (const { portion, cap } of open) {
    portion.size = Math.max(portion.size, Math.min(cap, level));
    if (left === 0 || portion.size !== level || cap === level) continue;
    portion.size += 1;
    left -= 1;
  }
  return left;
}
