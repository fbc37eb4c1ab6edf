/**
 * Chooses the edges that may order a hostname's certificate, by rendezvous hashing. Edges with the
 * same member list make the same choice, and a change of one edge moves only that edge's hostnames.
 */
import { SaltedHash } from "#base/bytes/salted-hash.ts";

/** Number of edges per hostname: the one that orders, and two that can take over. */
const CANDIDATES = 3;

export class Rendezvous {
  readonly #edges: readonly { readonly id: string; readonly hash: number }[];

  constructor(edges: readonly string[]) {
    // Sorting makes all edges resolve equal scores in the same way.
    this.#edges = edges.toSorted().map((id) => ({ id, hash: hashOf(id) }));
  }

  /** Returns up to `CANDIDATES` edges, with the preferred one first. O(edges). */
  candidatesFor(hostname: string): string[] {
    const nameHash = hashOf(hostname);
    const best: { id: string; score: number }[] = [];
    for (const { id, hash } of this.#edges) {
      const score = mix(hash ^ nameHash);
      if (score <= (best[CANDIDATES - 1]?.score ?? -1)) continue;
      best.push({ id, score });
      best.sort((one, other) => other.score - one.score);
      best.length = Math.min(best.length, CANDIDATES);
    }
    return best.map(({ id }) => id);
  }
}

function hashOf(text: string): number {
  hasher.compute(text);
  return hasher.low;
}

/** MurmurHash3's finalizer, in which every input bit affects every output bit. */
function mix(value: number): number {
  const first = Math.imul(value ^ (value >>> 16), 0x85eb_ca6b);
  const second = Math.imul(first ^ (first >>> 13), 0xc2b2_ae35);
  return (second ^ (second >>> 16)) >>> 0;
}

const hasher = new SaltedHash([0, 0]);
