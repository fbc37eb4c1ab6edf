/** Suggests the intended name for a misspelled key, field or keyword. */

/**
 * Returns the known name that `written` most likely stands for, or null if none is close enough.
 * Case and the separators `_`, `-` and `.` are ignored, so `softLimit` matches `soft_limit`.
 */
export function closestName(written: string, known: Iterable<string>): string | null {
  if (written.length > LENGTH_MAX) return null;
  const typed = simplify(written);
  const editsMax = Math.max(1, Math.min(EDITS_MAX, Math.floor(typed.length / 3)));
  let best: string | null = null;
  let bestCost = Number.POSITIVE_INFINITY;
  for (const name of known) {
    const candidate = simplify(name);
    if (Math.abs(typed.length - candidate.length) > editsMax && !isPrefix(typed, candidate))
      continue;
    const edits = editDistance(typed, candidate);
    const isTypo = edits <= editsMax && edits < Math.min(typed.length, candidate.length);
    // A shortened or extended name, such as `addr` for `address`, ranks below every typo.
    const cost = isTypo ? edits : isPrefix(typed, candidate) ? EDITS_MAX + edits : bestCost;
    if (cost < bestCost) {
      best = name;
      bestCost = cost;
    }
  }
  return best;
}

/** Returns `; did you mean "name"?` to append to a message, or an empty string. */
export function didYouMean(written: string, known: Iterable<string>): string {
  const name = closestName(written, known);
  return name === null || name === written ? "" : `; did you mean ${JSON.stringify(name)}?`;
}

function simplify(name: string): string {
  return name.toLowerCase().replaceAll(/[-_.\s]/g, "");
}

function isPrefix(one: string, other: string): boolean {
  const [short, long] = one.length < other.length ? [one, other] : [other, one];
  return short.length >= PREFIX_MIN && long.startsWith(short);
}

/** Counts insertions, deletions, substitutions and swaps of adjacent characters. */
function editDistance(from: string, to: string): number {
  const width = to.length + 1;
  const costs = new Uint16Array((from.length + 1) * width);
  const at = (row: number, column: number): number => costs[row * width + column] ?? 0;
  for (let row = 0; row <= from.length; row++) {
    for (let column = 0; column <= to.length; column++) {
      let cost = row + column;
      if (row > 0 && column > 0) {
        const substitution = at(row - 1, column - 1) + (from[row - 1] === to[column - 1] ? 0 : 1);
        cost = Math.min(substitution, at(row - 1, column) + 1, at(row, column - 1) + 1);
      }
      const isSwap = from[row - 1] === to[column - 2] && from[row - 2] === to[column - 1];
      if (row > 1 && column > 1 && isSwap) cost = Math.min(cost, at(row - 2, column - 2) + 1);
      costs[row * width + column] = cost;
    }
  }
  return at(from.length, to.length);
}

/** Longer input gets no suggestion, which bounds the work for a name that a client controls. */
const LENGTH_MAX = 64;
const EDITS_MAX = 3;
const PREFIX_MIN = 4;
