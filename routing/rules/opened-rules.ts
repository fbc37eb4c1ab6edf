/**
 * Finds the routing rules whose requests can reach new machines after a change of an app's rules.
 *
 * A rule protects the app's machines if it responds, redirects a path, or leads only to other apps, whose own
 * rules then apply. A change opens such a rule if some request that it won can be won by a rule with another
 * target. A pair of rules is harmless if no request matches both, or if a third rule always wins instead of one.
 */
import { namesPrefix } from "./rule-index.ts";
import {
  type AppRouting,
  covers,
  maySkip,
  outranks,
  overlaps,
  OWN_MACHINES,
  type Reach,
  reachesOf,
} from "./rule-reach.ts";
import type { Rule } from "./rule-settings.ts";

export interface Opening {
  /** The protecting rule of the earlier version. */
  readonly rule: Rule;
  /** The rule that overrides it in the later version. It is null if `rule` itself was removed or changed. */
  readonly exception: Rule | null;
  /** Both versions have both rules, so the cause is their order or another rule. */
  readonly isIndirect: boolean;
}

/** Yields every opening, and some that no request can use. */
export function* findOpenings(
  before: AppRouting,
  after: AppRouting,
  appId: string | undefined,
): Generator<Opening> {
  const budget = { steps: STEPS_MAX };
  const numbers = new Map<string, number>();
  const abbreviate = (value: unknown) => numbers.getOrInsert(JSON.stringify(value), numbers.size);
  const old = new Version(reachesOf(before, { appId, abbreviate }), budget);
  const next = new Version(reachesOf(after, { appId, abbreviate }), budget);
  const forwarding = next.reaches.filter(({ targets }) => targets.size > 0);
  const moved = findMoved(old, next);
  const changes = [...old.missingFrom(next), ...next.missingFrom(old), ...moved];
  // Two rules that both versions have in the same order have the same winner.
  const suspects = forwarding.filter(
    (one) => !old.has(one) || moved.has(one) || old.mayToggle(one, changes),
  );
  for (const protector of old.reaches.filter(({ targets }) => !targets.has(OWN_MACHINES))) {
    const isKept = next.has(protector);
    const { rule } = protector.entry;
    for (const winner of isKept && !next.mayToggle(protector, changes) ? suspects : forwarding) {
      budget.steps -= costOf(protector, winner);
      if (budget.steps < 0) return yield { rule, exception: null, isIndirect: true };
      if (winner.targets.isSubsetOf(protector.targets) || !overlaps(protector, winner)) continue;
      if (next.isOverridden(winner, protector) || old.isOverridden(protector, winner)) continue;
      const exception = isKept ? winner.entry.rule : null;
      yield { rule, exception, isIndirect: isKept && old.has(winner) };
    }
  }
}

class Version {
  /** The entries in their order, without repetitions. */
  readonly reaches: readonly Reach[];
  readonly #byIdentity = new Map<string, Reach>();
  /** The first entry with each signature, which has precedence over the later ones. */
  readonly #bySignature = new Map<string, Reach>();
  readonly #blockedPrefixes: readonly Reach[];
  readonly #budget: { steps: number };

  constructor(all: readonly Reach[], budget: { steps: number }) {
    for (const one of all) {
      this.#byIdentity.getOrInsert(one.identity, one);
      this.#bySignature.getOrInsert(one.signature, one);
    }
    this.reaches = [...this.#byIdentity.values()];
    this.#blockedPrefixes = this.reaches.filter(
      ({ entry }) => entry.isBlocking && !entry.pathRegex,
    );
    this.#budget = budget;
  }

  has(other: Reach): boolean {
    return this.#byIdentity.has(other.identity);
  }

  positionOf(other: Reach): number | undefined {
    return this.#byIdentity.get(other.identity)?.entry.index;
  }

  missingFrom(other: Version): Reach[] {
    return this.reaches.filter((one) => !other.has(one));
  }

  /** Returns whether `own` loses every request that also matches `other` to another entry of this version. */
  isOverridden(own: Reach, other: Reach): boolean {
    const twin = this.#bySignature.get(other.signature);
    const wins = (one: Reach): boolean => {
      this.#budget.steps -= costOf(one, own);
      if (one === own || !outranks(one, own)) return false;
      // Where another blocked prefix disables the twin, that block also wins instead of a prefix.
      if (one === twin)
        return this.#blocksIgnoring(one).every((block) => block !== own && !own.entry.pathRegex);
      // An exception gives way to a block if its path or a value has several readings.
      const isAmbiguous = one.entry.pathRegex !== null || one.conditions.length > 0;
      if (maySkip(one.entry) || (isAmbiguous && !one.entry.isBlocking)) return false;
      return covers(one, [own, other]);
    };
    if (twin?.entry.isBlocking === true && other.entry.isBlocking && this.#ignores(twin, own))
      return true;
    return (twin !== undefined && wins(twin)) || this.reaches.some(wins);
  }

  /** Returns whether the changes can affect where a blocked prefix of this version disables an expression. */
  mayToggle(regex: Reach, changes: readonly Reach[]): boolean {
    return this.#blocksIgnoring(regex).some((block) => {
      this.#budget.steps -= changes.length;
      return this.#budget.steps < 0 || changes.some((one) => overlaps(block, one));
    });
  }

  /** Returns whether an expression never applies where the blocked prefix `block` has won among the prefixes. */
  #ignores(block: Reach, regex: Reach): boolean {
    const ignoring = this.#blocksIgnoring(regex);
    if (!ignoring.includes(block) || regex.entry.hostnames !== null) return false;
    return !this.#blockedPrefixes.some((one) => namesPrefix(regex.entry, one.entry));
  }

  /** Returns the blocked prefixes to which an expression is no exception, because it does not name them. */
  #blocksIgnoring(regex: Reach): Reach[] {
    if (!regex.entry.outranksPrefixes || regex.entry.isBlocking) return [];
    this.#budget.steps -= this.#blockedPrefixes.length;
    if (this.#budget.steps < 0) return this.#blockedPrefixes.slice(0, 1);
    return this.#blockedPrefixes.filter(
      (block) => !namesPrefix(regex.entry, block.entry) && overlaps(block, regex),
    );
  }
}

/** Returns the entries of `next` that now precede an entry which preceded them in `old`. */
function findMoved(old: Version, next: Version): Set<Reach> {
  const moved = new Set<Reach>();
  let earliest = Infinity;
  for (const one of next.reaches.toReversed()) {
    const position = old.positionOf(one);
    if (position === undefined) continue;
    if (position > earliest) moved.add(one);
    earliest = Math.min(earliest, position);
  }
  return moved;
}

function costOf({ entry: one }: Reach, { entry: other }: Reach): number {
  return 1 + (one.hostnames?.size ?? 0) + (other.hostnames?.size ?? 0);
}

/**
 * Limits the comparisons of entries, whose number is quadratic, to some tens of milliseconds. A change that
 * needs more is treated as an opening.
 */
const STEPS_MAX = 500_000;
