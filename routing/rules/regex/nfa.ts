/**
 * Builds one nondeterministic automaton for many expressions, from which `dfa-builder.ts` builds a DFA.
 *
 * The automaton decides only which expressions match, so it ignores captures and the order of alternatives.
 * Branches that start with the same terms share their nodes, which turns a list of words or paths into a trie.
 * Sharing is safe because a node gains no incoming edge after its term has been added.
 */
import type { Assertion } from "./assertions.ts";
import { type CharacterSet, characterSetOf, SYMBOLS } from "./character-sets.ts";
import { ANY_CLASS, type Repeat, type Term } from "./parser.ts";

/** One alternative of an expression. */
export interface Branch {
  readonly expression: number;
  readonly terms: readonly Term[];
}

export interface NfaNode {
  readonly id: number;
  /** The distance from the start or the last loop. */
  readonly depth: number;
  edges: NfaEdge | null;
  /** The expression that has matched at this node, or -1. Such a node has no edges. */
  accepts: number;
  /** Identifies the optional copies of a term such as `.{0,99}`, of which an earlier one subsumes the rest. */
  chain: number;
  /** The end of each group and repetition that starts here, by its key. */
  ends: Map<string, NfaNode> | null;
}

/** An element of a linked list. An edge without a set consumes no character. */
export interface NfaEdge {
  readonly set: CharacterSet | null;
  readonly assertion: Assertion | null;
  readonly to: NfaNode;
  readonly next: NfaEdge | null;
}

export class Nfa {
  readonly setByKey = new Map<string, CharacterSet>();
  readonly start: NfaNode;
  size = 0;
  /** An assertion depends on word characters or line breaks. */
  readsKinds = false;
  /** The cost of building, in the units of `WORK_MAX`. Above `workMax`, the automaton is incomplete. */
  work = 0;
  readonly #workMax: number;
  readonly #acceptors = new Map<number, NfaNode>();
  #floating: NfaNode | null = null;

  constructor(workMax: number) {
    this.#workMax = workMax;
    this.start = this.addNode(0);
  }

  addBranch({ expression, terms }: Branch): void {
    const acceptor = this.acceptorOf(expression);
    const rest = terms.slice(skippedAtStart(terms));
    this.#finish(rest, isAnchored(terms) ? this.start : this.#anywhere(), acceptor, false);
  }

  acceptorOf(accepts: number): NfaNode {
    return this.#acceptors.getOrInsertComputed(accepts, () =>
      Object.assign(this.addNode(ACCEPTOR_DEPTH), { accepts }),
    );
  }

  /** Returns the node that is active at every position of a text. */
  #anywhere(): NfaNode {
    const set = characterSetOf(ANY_CLASS, false) as CharacterSet;
    return (this.#floating ??= this.#addLoop({ kind: "character", key: set.key, set }, this.start));
  }

  /**
   * Adds the last terms of a branch, without those that cannot change whether it matches. A final `.*` would
   * otherwise double the DFA's states. `isAtEnd` means that a `$` follows the terms.
   */
  #finish(terms: readonly Term[], from: NfaNode, acceptor: NfaNode, isAtEnd: boolean): void {
    const rest = [...terms];
    let needsEnd = isAtEnd;
    let last = rest.pop();
    for (; last !== undefined; last = rest.pop()) {
      needsEnd = last.key === "end" || (needsEnd && !isWildcard(last));
      if (last.key !== "end" && (needsEnd || last.kind !== "repeat" || last.min > 0)) break;
    }
    let node = this.#addAll(rest, from);
    if (last?.kind === "group") {
      for (const branch of last.branches) this.#finish(branch, node, acceptor, needsEnd);
      return;
    }
    if (last?.kind !== "repeat") node = last === undefined ? node : this.#add(last, node);
    else if (!needsEnd) node = this.#addCopies(mergeRepeats(last), node);
    else if (last.min === 0 && last.max === 1) this.#finish([last.term], node, acceptor, true);
    else node = this.#add(last, node);
    this.link(node, acceptor, null, needsEnd ? "end" : null);
  }

  #addAll(terms: readonly Term[], from: NfaNode): NfaNode {
    let node = from;
    for (const term of terms) node = this.#add(term, node);
    return node;
  }

  /** Returns the node at the end of the term. */
  #add(term: Term, from: NfaNode): NfaNode {
    if ((this.work += TERM_WORK) > this.#workMax) return from;
    if (term.kind === "character") return this.#addCharacter(term.set, from);
    return (from.ends ??= new Map<string, NfaNode>()).getOrInsertComputed(term.key, () => {
      if (term.kind === "repeat") return this.#addRepeat(mergeRepeats(term), from);
      const end = this.addNode(from.depth + 1);
      if (term.kind === "assertion") return this.link(from, end, null, term.key);
      for (const branch of term.branches) this.link(this.#addAll(branch, from), end);
      return end;
    });
  }

  #addCharacter(set: CharacterSet, from: NfaNode): NfaNode {
    for (let edge = from.edges; edge !== null; edge = edge.next) {
      if (edge.set?.key === set.key && edge.to !== from) return edge.to;
      this.work += 1;
    }
    return this.link(from, this.addNode(from.depth + 1), set);
  }

  #addRepeat(repeat: Repeat, from: NfaNode): NfaNode {
    const { term, min, max } = repeat;
    let node = this.#addCopies(repeat, from);
    if (max === min) return node;
    if (max === Infinity) return this.#addLoop(term, node);
    const end = this.addNode(node.depth + 1);
    const addLink = (set: CharacterSet | null): NfaNode =>
      Object.assign(this.link(node, this.addNode(end.depth), set), { chain: end.id });
    if (term.kind === "character") node = addLink(null);
    for (let count = min; count < max && this.work <= this.#workMax; count += 1) {
      this.link(node, end);
      node = term.kind === "character" ? addLink(term.set) : this.#add(term, node);
    }
    return this.link(node, end);
  }

  #addCopies({ term, min }: Repeat, from: NfaNode): NfaNode {
    let node = from;
    for (let count = 0; count < min; count += 1) node = this.#add(term, node);
    return node;
  }

  #addLoop(term: Term, from: NfaNode): NfaNode {
    const loop = this.link(from, this.addNode(0));
    if (term.kind === "character") return this.link(loop, loop, term.set);
    return this.link(this.#add(term, loop), loop);
  }

  addNode(depth: number): NfaNode {
    this.work += NODE_WORK;
    return { id: this.size++, depth, edges: null, accepts: -1, chain: 0, ends: null };
  }

  link(
    from: NfaNode,
    to: NfaNode,
    set: CharacterSet | null = null,
    assertion: Assertion | null = null,
  ): NfaNode {
    this.work += TERM_WORK;
    if (set !== null) this.setByKey.set(set.key, set);
    this.readsKinds ||= assertion !== null && assertion !== "start" && assertion !== "end";
    from.edges = { set, assertion, to, next: from.edges };
    return to;
  }
}

/** Returns whether a branch matches only at the start of a text. `^.*` does not restrict it. */
export function isAnchored(terms: readonly Term[]): boolean {
  return terms[0]?.key === "start" && skippedAtStart(terms) === 1;
}

/** Returns the number of terms in a leading `^`, `.*` or `^.*`, which only select the first node. */
export function skippedAtStart(terms: readonly Term[]): number {
  const at = Number(terms[0]?.key === "start");
  const term = terms[at];
  return at + Number(term?.kind === "repeat" && term.min === 0 && isWildcard(term));
}

/**
 * Rewrites a term such as `(a?){60}` as `a{0,60}`, whose DFA takes linear instead of cubic work. An inner
 * minimum above 1 can leave gaps between the counts, so such a term is unchanged.
 */
function mergeRepeats(outer: Repeat): Repeat {
  let inner = outer.term;
  while (inner.kind === "group" && inner.branches.length === 1 && inner.branches[0]?.length === 1)
    inner = inner.branches[0][0] as Term;
  if (inner.kind !== "repeat" || inner.min > 1 || inner.max === 0 || outer.max === 0) return outer;
  const min = inner.min * outer.min;
  const max = inner.max * outer.max;
  return mergeRepeats({ ...outer, term: inner.term, min, max });
}

/** Returns whether a term is `.*`, `.+` or `.{n,}`. */
function isWildcard(term: Term): boolean {
  if (term.kind !== "repeat" || term.max !== Infinity) return false;
  return term.term.kind === "character" && term.term.set.members.length === SYMBOLS;
}

/** Greater than the depth of any other node. */
const ACCEPTOR_DEPTH = 2 ** 29;
/** Relative costs of the operations. */
const TERM_WORK = 2;
const NODE_WORK = 6;
