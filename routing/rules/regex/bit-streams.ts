/**
 * Matches an expression at all positions of some texts in parallel, for expressions such as `/.{36}$` whose DFA
 * would be too large. See Cameron et al., "Bitwise Data Parallelism in Regular Expression Matching" (2014).
 *
 * A stream is an integer with one bit for each position. A term turns the stream of the positions at which it
 * can start into that of the positions at which it ends, with a number of operations that no text can increase.
 */
import type { Assertion } from "./assertions.ts";
import { type CharacterSet, characterSetOf, SYMBOLS, toSymbols } from "./character-sets.ts";
import { ANY_CLASS, type Repeat, type Term } from "./parser.ts";

/** Decides by the bits of a symbol whether it is in a set. */
type Decision = boolean | { readonly bit: number; readonly low: Decision; readonly high: Decision };

export class BitStreams {
  /** Number of positions: one for each character, and one for the end of each text. */
  readonly length: number;
  readonly #all: bigint;
  readonly #ends: bigint;
  /** The positions whose symbol has, or lacks, each bit. */
  readonly #ones: readonly bigint[];
  readonly #zeros: readonly bigint[];
  readonly #bySet = new Map<string, bigint>();

  constructor(texts: readonly string[]) {
    const size = texts.reduce((sum, text) => sum + text.length + 1, 8);
    if (size > scratch.symbols.length) scratch = createScratch(2 * size);
    const joined = scratch.symbols.subarray(0, size).fill(0);
    let end = 0;
    for (const text of texts) {
      const { symbols, length } = toSymbols(text);
      if (length > SHORT_LENGTH) joined.set(symbols.subarray(0, length + 1), end);
      else for (let at = 0; at <= length; at += 1) joined[end + at] = symbols[at] as number;
      end += length + 1;
    }
    this.length = end;
    this.#all = (1n << BigInt(end)) - 1n;
    this.#ones = transpose(joined);
    this.#zeros = this.#ones.map((stream) => stream ^ this.#all);
    this.#ends = this.#all ^ this.#positionsOf(ANY);
  }

  /** Returns which texts match. `countOperations` must be finite for the expression. */
  match(tree: Term): { first: boolean; some: boolean; every: boolean } {
    const ends = this.#ends;
    const found = skipAll(this.#advance(tree, this.#all), this.#positionsOf(ANY)) & ends;
    return { first: (found & -ends) !== 0n, some: found !== 0n, every: found === ends };
  }

  #advance(term: Term, starts: bigint): bigint {
    if (starts === 0n) return 0n;
    if (term.kind === "character") return (starts & this.#positionsOf(term.set)) << 1n;
    if (term.kind === "assertion") return starts & this.#positionsWhere(term.key);
    if (term.kind === "repeat") return this.#repeat(term, starts);
    let ends = 0n;
    for (const branch of term.branches)
      ends |= branch.reduce((positions, one) => this.#advance(one, positions), starts);
    return ends;
  }

  #repeat({ term, min, max }: Repeat, starts: bigint): bigint {
    let ends = starts;
    if (term.kind !== "character") {
      for (let count = 0; count < max; count += 1)
        ends = this.#advance(term, ends) | (count < min ? 0n : ends);
      return ends;
    }
    const members = this.#positionsOf(term.set);
    ends = skipExactly(ends, members, min);
    if (max === Infinity) return skipAll(ends, members);
    // Optional runs of 1, 2, 4, ... characters and of the remainder add up to every count.
    let left = max - min;
    for (let size = 1, runs = members; size <= left; left -= size, size *= 2) {
      ends |= (ends & runs) << BigInt(size);
      runs &= runs >> BigInt(size);
    }
    return ends | skipExactly(ends, members, left);
  }

  #positionsWhere(assertion: Assertion): bigint {
    if (assertion === "boundary" || assertion === "no-boundary") {
      const words = this.#positionsOf(WORD);
      return words ^ (words << 1n) ^ (assertion === "boundary" ? 0n : this.#all);
    }
    const ends = this.#ends | (assertion.startsWith("line") ? this.#positionsOf(NEWLINE) : 0n);
    return assertion.endsWith("end") ? ends : (ends << 1n) | 1n;
  }

  #positionsOf(set: CharacterSet): bigint {
    return this.#bySet.getOrInsertComputed(set.key, () => this.#select(decisionOf(set)));
  }

  #select(decision: Decision): bigint {
    if (typeof decision === "boolean") return decision ? this.#all : 0n;
    const low = this.#select(decision.low) & (this.#zeros[decision.bit] as bigint);
    const high = this.#select(decision.high) & (this.#ones[decision.bit] as bigint);
    return low !== 0n && high !== 0n ? low | high : low || high;
  }
}

/**
 * Returns the most operations on streams that a term needs, or Infinity if it repeats a group without a limit.
 * The sets whose keys are in `known` are free, and the term's sets are added to it.
 */
export function countOperations(term: Term, known: Set<string>): number {
  if (term.kind === "assertion") return 4;
  if (term.kind === "character") {
    if (known.has(term.key)) return 2;
    known.add(term.key);
    return 2 + costOf(decisionOf(term.set));
  }
  if (term.kind === "group") {
    const terms = term.branches.flat();
    return terms.reduce((sum, one) => sum + countOperations(one, known), term.branches.length);
  }
  const { min, max } = term;
  const once = max === 0 ? 0 : countOperations(term.term, known);
  if (term.term.kind !== "character") return max * (once + 1);
  const optional = max === Infinity ? 4 : 9 * Math.log2(max - min + 1);
  return once + Math.ceil(4 * Math.log2(min + 1) + optional);
}

/** The carry of an addition moves each start through its run of members. */
function skipAll(starts: bigint, members: bigint): bigint {
  return (((starts & members) + members) ^ members) | starts;
}

function skipExactly(starts: bigint, members: bigint, count: number): bigint {
  let ends = starts;
  for (let size = 1, runs = members; size <= count; size *= 2) {
    if ((count & size) !== 0) ends = (ends & runs) << BigInt(size);
    runs &= runs >> BigInt(size);
  }
  return ends;
}

/** Returns one stream for each bit of a symbol. Only parsing creates a `bigint` in linear time. */
function transpose(symbols: Uint16Array): bigint[] {
  const count = symbols.length >> 3;
  const { bytes } = scratch;
  // Each element has two symbols, so a mask selects the same bits of both.
  const pairs = new Int32Array(symbols.buffer, 0, count * 4);
  const spread = SPREAD;
  for (let byte = count - 1, at = 0; byte >= 0; byte -= 1, at += 4) {
    const a = pairs[at] as number;
    const b = pairs[at + 1] as number;
    const c = pairs[at + 2] as number;
    const d = pairs[at + 3] as number;
    const low = spreadPair(spread, a) | (spreadPair(spread, b) << 2);
    const high = spreadPair(spread, c) | (spreadPair(spread, d) << 2);
    let even = (low & 0x0f0f0f0f) | ((high & 0x0f0f0f0f) << 4);
    let odd = ((low >> 4) & 0x0f0f0f0f) | (high & 0xf0f0f0f0);
    let to = byte;
    for (let round = 0; round < 4; round += 1, to += count + count, even >>= 8, odd >>= 8) {
      bytes[to] = even;
      bytes[to + count] = odd;
    }
    const ninth = (a & NINTH) | ((b & NINTH) << 2) | ((c & NINTH) << 4) | ((d & NINTH) << 6);
    bytes[to] = (ninth >> 8) | (ninth >> 23);
  }
  return Array.from({ length: BITS }, (_, bit) =>
    BigInt(`0x${bytes.subarray(bit * count, (bit + 1) * count).toHex()}`),
  );
}

function spreadPair(spread: Int32Array, pair: number): number {
  return (spread[pair & 255] as number) | ((spread[(pair >> 16) & 255] as number) << 1);
}

function decisionOf(set: CharacterSet): Decision {
  const decide = (bit: number, first: number): Decision => {
    if (bit < 0 || first >= SYMBOLS) return set.has[first] === 1;
    const [low, high] = [decide(bit - 1, first), decide(bit - 1, first + (1 << bit))];
    return low === high ? low : { bit, low, high };
  };
  return DECISIONS.getOrInsertComputed(set, () => decide(BITS - 1, 0));
}

function costOf(decision: Decision): number {
  if (typeof decision === "boolean") return 0;
  const { low, high } = decision;
  return costOf(low) + costOf(high) + (low === false || high === false ? 1 : 3);
}

function createScratch(size: number) {
  return { symbols: new Uint16Array(size), bytes: new Uint8Array((size >> 3) * BITS) };
}

/** Number of bits in a symbol. */
const BITS = 9;
/** Buffers that all instances reuse, because memory outside the heap triggers major collections. */
let scratch = createScratch(0);
/** Moves each bit of a byte into a separate hexadecimal digit. */
const SPREAD = Int32Array.from({ length: 256 }, (_, byte) => parseInt(byte.toString(2), 16));
const NINTH = 0x0100_0100;
/** A loop copies a text of this length faster than a native call. */
const SHORT_LENGTH = 32;
const DECISIONS = new WeakMap<CharacterSet, Decision>();
const ANY = characterSetOf(ANY_CLASS, false) as CharacterSet;
const WORD = characterSetOf("\\w", false) as CharacterSet;
const NEWLINE = characterSetOf("\\n", false) as CharacterSet;
