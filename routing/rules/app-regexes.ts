/**
 * Compiles the regular expressions of an app's rules, and decides whether their cost is bounded.
 *
 * The API rejects rules that have a `problem`. Edges compile the same automata, so accepted rules handle every
 * request. Rules from an earlier version, a source or SQL can still have one. See `regex-search.ts`.
 */
import { LruCache } from "#base/lru-cache.ts";
import { assert } from "#base/errors.ts";
import type { ValueProblem } from "#model/settings/setting-values.ts";
import { outlineOf, type RegexOutline } from "#base/text/regex-outline.ts";
import { foldCase } from "./path-case.ts";
import { findGroups } from "./regex/backtracker.ts";
import { countOperations } from "./regex/bit-streams.ts";
import { countCopies, estimateCaptureSteps } from "./regex/capture-cost.ts";
import { buildGuide, countGuidedSteps } from "./regex/capture-guide.ts";
import type { Dfa } from "./regex/dfa.ts";
import { type Group, parseRegex } from "./regex/parser.ts";
import { Program } from "./regex/program.ts";
import { compileSet, OPERATIONS_MAX, WORK_MAX } from "./regex/regex-set.ts";
import { complete, type Task } from "./regex/task.ts";
import { type RegexFields, regexesIn, type RegexUse } from "./rule-regex.ts";
import { headerKeyOf, type ValueSource } from "./rule-request.ts";

/** The path, or a header, cookie or query parameter, with all expressions that read it. */
export interface Subject {
  readonly part: ValueSource | "path";
  readonly name: string;
  /** The expressions by the result of `regexKeyOf`. */
  readonly regexBySource: Map<string, RuleRegex>;
  dfas: readonly Dfa[];
}

type RegexText = Pick<RegexUse, "source" | "ignoresCase">;

/** A valid expression for one subject. */
export class RuleRegex {
  readonly subject: Subject;
  /** The expression's bit in the results of the subject's DFAs. */
  readonly id: number;
  isInDfa = true;
  /** Set if the expression runs on bit streams. Without this or a DFA, it runs on the backtracker. */
  streamed: { readonly tree: Group; readonly operations: number } | null = null;
  /** Matching is cheap enough for any text. */
  isBounded = true;
  /** The expression's rewrites are cheap enough for any path. */
  hasBoundedRewrite = true;
  readonly source: string;
  readonly ignoresCase: boolean;
  #outline: RegexOutline | null = null;
  #foldedPrefix: string | null = null;
  #program: Program | null = null;
  #guide: Dfa | null = null;

  constructor({ source, ignoresCase = false }: RegexText, subject: Subject) {
    this.source = source;
    this.ignoresCase = ignoresCase;
    this.subject = subject;
    this.id = subject.regexBySource.size;
  }

  get outline(): RegexOutline {
    return (this.#outline ??= outlineOf(this.source));
  }

  /** The literal start of the expression, with its case folded. */
  get foldedPrefix(): string {
    return (this.#foldedPrefix ??= foldCase(this.outline.prefix));
  }

  /** See `findGroups`. */
  find(text: string, budget: { steps: number }): Task<number[] | null> {
    return findGroups((this.#program ??= new Program(treeOf(this))), text, budget, this.#guide);
  }

  /** Returns whether a rewrite is cheap enough for any path. Builds a guide if that takes one. */
  *prepareRewrite(tree: Group, template: string, budget: { work: number }): Task<boolean> {
    const references = template.match(/(?<=\$)[1-9]/g)?.map(Number) ?? [];
    if (countCopies(tree, references) > COPIES_MAX) return false;
    if (references.length === 0 || this.#guide !== null) return true;
    if (estimateCaptureSteps(tree, PATH_LENGTH) <= CAPTURE_STEPS_MAX) return true;
    yield;
    const program = (this.#program ??= new Program(tree));
    if (countGuidedSteps(program, PATH_LENGTH, budget) > CAPTURE_STEPS_MAX) return false;
    return (this.#guide = yield* buildGuide(program, budget)) !== null;
  }
}

/** The public fields, and those of the expressions, are valid only after compiling has finished. */
export class AppRegexes {
  /** The first expression that could be too expensive for some request. */
  problem: ValueProblem | undefined;
  /** The cost of compiling, in the units of `WORK_MAX`. */
  work = 0;
  /** The most passes over a subject that can have many texts: the path, a cookie or a query parameter. */
  passes = 0;
  /** The rest of the compilation, or null if it has finished. */
  compiling: Task | null;
  readonly subjects = new Map<string, Subject>();

  /** The rules must be valid. */
  constructor(rules: readonly RegexFields[]) {
    const uses = regexesIn(rules);
    for (const use of uses) this.regexOf(use);
    this.compiling = this.#compile(uses);
    for (let step = 0; step < IMMEDIATE_STEPS; step += 1) this.compiling?.next();
  }

  /** Finishes compiling without pauses. */
  compileNow(): this {
    if (this.compiling !== null) complete(this.compiling);
    return this;
  }

  /** Returns one of the expressions in the rules. */
  regexOf(use: Pick<RegexUse, "part" | "name"> & RegexText): RuleRegex {
    const { part, name } = use;
    const key = part === "headers" ? headerKeyOf(name) : name;
    const subject = this.subjects.getOrInsertComputed(`${part} ${key}`, () => ({
      part,
      name: key,
      regexBySource: new Map(),
      dfas: [],
    }));
    return subject.regexBySource.getOrInsertComputed(
      regexKeyOf(use),
      () => new RuleRegex(use, subject),
    );
  }

  *#compile(uses: readonly RegexUse[]): Task {
    const trees = new Map<string, Group>();
    const parse = (text: RegexText): Group =>
      trees.getOrInsertComputed(regexKeyOf(text), () => treeOf(text));
    for (const [at, use] of uses.entries()) {
      parse(use);
      if ((at + 1) % PAUSE_USES === 0 || use.source.length > PAUSE_LENGTH) yield;
    }
    const budget = { work: WORK_MAX };
    for (const subject of this.subjects.values()) {
      const passes = yield* compileSubject(
        subject,
        [...subject.regexBySource.values()].map(parse),
        budget,
      );
      if (subject.part !== "headers") this.passes = Math.max(this.passes, passes);
    }
    for (const [at, use] of uses.entries()) {
      const { path, source: found, rewrite } = use;
      const regex = this.regexOf(use);
      if (rewrite !== undefined)
        regex.hasBoundedRewrite &&= yield* regex.prepareRewrite(parse(use), rewrite, budget);
      if (!regex.isBounded) this.problem ??= { path, found, allowed: SMALLER_AUTOMATON };
      if (!regex.hasBoundedRewrite) this.problem ??= { path, found, allowed: CHEAPER_REWRITE };
      if ((at + 1) % PAUSE_USES === 0) yield;
    }
    this.work = WORK_MAX - budget.work;
    this.compiling = null;
  }
}

type RegexCost = Pick<AppRegexes, "problem" | "work" | "passes">;

/** Caches recent results, because the API checks a write several times, and most writes repeat the expressions. */
export function regexCostOf(rules: readonly RegexFields[]): RegexCost {
  const key = JSON.stringify(regexesIn(rules));
  return cacheCost(key, COSTS.get(key) ?? new AppRegexes(rules).compileNow());
}

/** Returns whether `regexCostOf` needs only a few milliseconds. Finding that out takes no longer. */
export function compilesQuickly(rules: readonly RegexFields[]): boolean {
  const key = JSON.stringify(regexesIn(rules));
  if (COSTS.get(key) !== undefined) return true;
  if (SLOW.get(key) !== undefined) return false;
  const regexes = new AppRegexes(rules);
  for (let step = 0; step < QUICK_STEPS; step += 1) regexes.compiling?.next();
  if (regexes.compiling === null) cacheCost(key, regexes);
  else SLOW.set(key, true);
  return regexes.compiling === null;
}

function cacheCost(key: string, { problem, work, passes }: RegexCost): RegexCost {
  const cost = { problem, work, passes };
  COSTS.set(key, cost);
  return cost;
}

/** Selects the engine of each expression, and returns the number of passes over a text. */
function* compileSubject(
  subject: Subject,
  trees: readonly Group[],
  budget: { work: number },
): Task<number> {
  const { dfas, omitted } = yield* compileSet(trees, budget);
  subject.dfas = dfas;
  const known = new Set<string>();
  let total = 0;
  for (const regex of subject.regexBySource.values().filter(({ id }) => omitted.has(id))) {
    const tree = trees[regex.id] as Group;
    const operations = countOperations(tree, known);
    total += operations;
    regex.isInDfa = false;
    regex.isBounded = total <= OPERATIONS_MAX && budget.work > 0;
    if (operations <= UNPAUSED_OPERATIONS_MAX) regex.streamed = { tree, operations };
    yield;
  }
  return dfas.length + (omitted.size > 0 ? STREAM_PASSES : 0);
}

/** A source has only printable characters, so the suffix is unambiguous. */
function regexKeyOf({ source, ignoresCase = false }: RegexText): string {
  return ignoresCase ? `${source}\n` : source;
}

function treeOf({ source, ignoresCase }: RegexText): Group {
  const parsed = parseRegex(source, ignoresCase);
  assert(parsed.ok, "the expressions of rules have been validated");
  return parsed.value;
}

/** The default of `proxy.target_bytes_max`. */
const PATH_LENGTH = 8_192;
/** Fits a few groups such as `(.*)` without a guide. */
const CAPTURE_STEPS_MAX = 16 * PATH_LENGTH;
/** Limits the length of a rewritten path to this multiple of the original. */
const COPIES_MAX = 3;
const SMALLER_AUTOMATON =
  "fewer or simpler regular expressions; start them with ^ and literal text, write + or * instead of" +
  " a large count, and avoid .* in the middle of many of them";
const CHEAPER_REWRITE =
  "a simpler regular expression with rewrite_path; start it with ^, put literal text between .* and a" +
  ` list, avoid large counts, and use each group at most ${COPIES_MAX} times`;
/** Bit streams count as this many DFAs. */
const STREAM_PASSES = 2;
/** An expression cannot pause on bit streams, so a larger one runs on the backtracker. */
const UNPAUSED_OPERATIONS_MAX = 2_000;
/** Compiles a few ordinary expressions, so that most apps' requests never wait. */
const IMMEDIATE_STEPS = 4;
/** Compiles a few dozen ordinary expressions. */
const QUICK_STEPS = 16;
/** Compiling pauses after this many expressions, and after one of this length. */
const PAUSE_USES = 32;
const PAUSE_LENGTH = 200;
const COSTS_MAX = 16;
const COSTS = new LruCache<string, RegexCost>(COSTS_MAX);
/**
 * The sets of expressions that did not compile quickly. Without this cache, every change of an app's
 * other settings would compile a part of them again.
 */
const SLOW = new LruCache<string, true>(COSTS_MAX);
