/**
 * Builds a DFA that reads a text backwards, and reports at each position which character instructions can
 * still lead to a match. A backtracker that follows only those never returns to an earlier position.
 *
 * For example, `^(a+)(ab)$` has three character instructions: the `a` of the loop, the second `a`, and `b`.
 * Reading "aaab" from its end gives the instructions from which the rest of the text matches:
 *
 *     position   rest     instructions
 *     3          "b"      `b`
 *     2          "ab"     the second `a`
 *     1          "aab"    the `a` of the loop
 *     0          "aaab"   the `a` of the loop
 *
 * An unguided backtracker would let the loop consume "aaa", fail, and return. The guide excludes the loop at
 * position 2, so the first attempt already captures "aa" and "ab".
 *
 * The DFA is built from the program with every link reversed. It starts at the `match` instruction, and the
 * assertions for a start and for an end exchange their meanings.
 */
import type { Assertion } from "./assertions.ts";
import { type CharacterSet, characterSetOf } from "./character-sets.ts";
import { buildDfa } from "./dfa-builder.ts";
import type { Dfa } from "./dfa.ts";
import { Nfa, type NfaNode } from "./nfa.ts";
import { ANY_CLASS } from "./parser.ts";
import { type Instruction, OP, type Program } from "./program.ts";
import type { Task } from "./task.ts";

/** Returns null if the DFA does not fit into `budget`, from which its work is deducted. */
export function* buildGuide({ instructions }: Program, budget: { work: number }): Task<Dfa | null> {
  const nfa = new Nfa(budget.work);
  const nodes = instructions.map(({ id, op }) => (op === OP.match ? nfa.start : nfa.addNode(id)));
  // Any text can follow a match.
  nfa.link(nfa.start, nfa.start, characterSetOf(ANY_CLASS, false) as CharacterSet);
  for (const { id, next, other, set, assertion } of instructions) {
    const node = nodes[id] as NfaNode;
    const mirrored = assertion && (MIRRORED[assertion] ?? assertion);
    for (const target of [next, other])
      if (target !== null) nfa.link(nodes[target.id] as NfaNode, node, set, mirrored);
    if (set !== null) nfa.link(node, nfa.acceptorOf(id));
  }
  const { dfa, work } = yield* buildDfa(nfa, Math.min(budget.work - nfa.work, GUIDE_WORK_MAX));
  budget.work -= nfa.work + work;
  return dfa;
}

/**
 * Returns an upper bound on the steps of a guided search in a text of `length` characters. After each character,
 * the search visits at most the instructions that it can reach without consuming another one. A character
 * instruction outside a loop causes that work once, and the costliest one in a loop can cause it at every position.
 */
export function countGuidedSteps(
  { instructions, start }: Program,
  length: number,
  budget: { work: number },
): number {
  let once = 0;
  let repeated = 0;
  const add = (first: Instruction, isRepeated: boolean): void => {
    const reached = new Set([first]);
    for (const { op, next, other } of reached)
      if (op !== OP.character && next !== null) reached.add(next).add(other ?? next);
    budget.work -= reached.size * 2;
    if (isRepeated) repeated = Math.max(repeated, reached.size);
    else once += reached.size;
  };
  add(start, start.assertion !== "start");
  for (const { op, next, isInLoop } of instructions) {
    if (budget.work < 0) return Infinity;
    if (op === OP.character) add(next as Instruction, isInLoop);
  }
  return once + repeated * length;
}

const MIRRORED: Partial<Record<Assertion, Assertion>> = {
  start: "end",
  end: "start",
  "line-start": "line-end",
  "line-end": "line-start",
};
/** Fits a list of several hundred words. */
const GUIDE_WORK_MAX = 1_000_000;
