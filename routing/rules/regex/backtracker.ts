/**
 * Finds the leftmost match of one expression and its capturing groups, which a DFA cannot do.
 *
 * Like RE2's BitState engine, the search never runs an instruction twice at one position, so it takes time
 * linear in the length of the text.
 */
import { type Assertion, holdsBetween, KIND, KIND_BY_SYMBOL } from "./assertions.ts";
import { toSymbols } from "./character-sets.ts";
import { type Dfa, matchesInState, statesFromEnd } from "./dfa.ts";
import { type Instruction, OP, type Program, SLOTS } from "./program.ts";
import type { Task } from "./task.ts";

/**
 * Returns the start and end of group `n` at `2n` and `2n + 1`, for the groups 1 to 9. Returns null if the text
 * does not match, or if `budget` becomes negative. `guide` is the program's result of `buildGuide`.
 */
export function* findGroups(
  program: Program,
  text: string,
  budget: { steps: number },
  guide: Dfa | null = null,
): Task<number[] | null> {
  const words = Math.ceil((program.visitBits * (text.length + 1)) / 32);
  if ((budget.steps -= words + (text.length >> 2)) < 0) return null;
  // A search that waits in a queue must not hold much memory.
  if (words > WAITING_WORDS_MAX) yield;
  const search = new Search(program, text, guide, new Int32Array(words));
  for (;;) {
    if ((budget.steps -= search.run(RUN_STEPS)) < 0) return null;
    if (search.result !== undefined) break;
    yield;
  }
  if (search.stack.length <= SPARE_LENGTH_MAX) spareStack = search.stack;
  return search.result;
}

/** Holds the state of a search between its pauses, because V8 optimizes a loop in a generator poorly. */
class Search {
  /** Undefined until the search has finished. */
  result: number[] | null | undefined;
  /** Has pairs of a split and its position, or of a save and the value that it has replaced. */
  stack = spareStack ?? new Int32Array(16);
  readonly #inputs;
  #position;

  constructor(program: Program, text: string, guide: Dfa | null, visited: Int32Array) {
    spareStack = null;
    const { symbols: shared, length } = toSymbols(text);
    const symbols = shared.slice(0, length + 1);
    const states = guide && statesFromEnd(guide, { symbols, length });
    const slots = Array<number>(SLOTS).fill(0);
    this.#inputs = { program, symbols, length, guide, states, visited, slots };
    this.#position = { current: program.start, size: 0, start: 0, at: 0 };
  }

  /** Returns the number of steps that it has taken. */
  run(stepsMax: number): number {
    const { program, symbols, length, guide, states, visited, slots } = this.#inputs;
    const { instructions, visitBits } = program;
    const { match, assert, split, save } = OP;
    const lastStart = program.start.assertion === "start" ? 0 : length;
    let { current, size, start, at } = this.#position;
    let { stack } = this;
    let steps = 0;
    for (; current.op !== match && steps < stepsMax; steps += 1) {
      const { id, op, set, visitBit } = current;
      let { next } = current;
      if (visitBit >= 0) {
        const bit = at * visitBits + visitBit;
        if (((visited[bit >>> 5] as number) & (1 << bit)) !== 0) next = null;
        (visited[bit >>> 5] as number) |= 1 << bit;
      }
      if (set !== null) {
        if (at === length || set.has[symbols[at] as number] === 0) next = null;
        else if (states && !matchesInState(guide as Dfa, states[at] as number, id)) next = null;
        at += 1;
      } else if (op === assert) {
        const before = at === 0 ? KIND.edge : KIND_BY_SYMBOL[symbols[at - 1] as number];
        const after = at === length ? KIND.edge : KIND_BY_SYMBOL[symbols[at] as number];
        if (!holdsBetween(current.assertion as Assertion, before as number, after as number))
          next = null;
      } else if (op === split && at < length && next?.set?.has[symbols[at] as number] === 0) {
        next = current.other;
      } else if (next !== null) {
        if (size === stack.length) this.stack = stack = growStack(stack);
        stack[size++] = id;
        stack[size++] = op === split ? at : (slots[current.slot] as number);
        if (op === save) slots[current.slot] = at;
      }
      while (next === null && size > 0) {
        at = stack[--size] as number;
        const earlier = instructions[stack[--size] as number] as Instruction;
        if (earlier.op === save) slots[earlier.slot] = at;
        else next = earlier.other;
      }
      if (next === null && (at = ++start) > lastStart) {
        this.result = null;
        return steps;
      }
      current = next ?? program.start;
    }
    this.#position = { current, size, start, at };
    this.result = current.op === match ? slots : undefined;
    return steps;
  }
}

function growStack(stack: Int32Array): Int32Array<ArrayBuffer> {
  const larger = new Int32Array(stack.length * 2);
  larger.set(stack);
  return larger;
}

/** The steps between two pauses of a search. */
const RUN_STEPS = 8_192;
/** A search that needs more words of memory pauses before it allocates them. */
const WAITING_WORDS_MAX = 32_768;
/** Fits the stack of any rewrite that the API accepts. */
const SPARE_LENGTH_MAX = 262_144;
let spareStack: Int32Array<ArrayBuffer> | null = null;
