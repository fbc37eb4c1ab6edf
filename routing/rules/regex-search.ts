/**
 * Evaluates the regular expressions of an app's rules for one request. One scan of a text decides all
 * expressions that read it.
 *
 * A prefix matches more paths after normalization, but an expression can match any one reading of a path
 * and no other. The readings are therefore treated like the values of a repeated header.
 *
 * Expressions that the API would reject can pause the search, and after `scanAhead` so can a long rewrite. The
 * caller then calls `resume` and matches the request again, which reuses the results so far.
 */
import type { RuleRegex, Subject } from "./app-regexes.ts";
import { listReadings } from "./path-readings.ts";
import { expandRewrite, keyOffsetsOf } from "./path-rewrite.ts";
import { BitStreams } from "./regex/bit-streams.ts";
import { toSymbols } from "./regex/character-sets.ts";
import { scan } from "./regex/dfa.ts";
import { complete, Pacer, PAUSE_LENGTH, type Task } from "./regex/task.ts";
import type { NormalPath } from "./request-path.ts";
import type { RuleRequest, ValueSource } from "./rule-request.ts";
import { FEW_NAMES, HOLDS } from "./value-conditions.ts";

/** The texts of a subject, and bit sets of the expressions that match the first, any and all. */
interface Scan {
  readonly texts: readonly string[];
  readonly first: number[];
  readonly some: number[];
  readonly every: number[];
  /** Consecutive batches of the texts. */
  streams?: BitStreams[] | undefined;
  /** The `HOLDS` bits of expressions that are not in a DFA. */
  separate?: Map<RuleRegex, number>;
}

/** The groups of a match in the path's key, and the cost of finding them. */
interface Captures {
  readonly slots: readonly number[];
  readonly steps: number;
}

export class RegexSearch {
  /** The path has too many readings. The results are then meaningless. */
  isAmbiguous = false;
  readonly #request: RuleRequest;
  readonly #path: NormalPath;
  readonly #scans = new Map<Subject, Scan>();
  readonly #results = new Map<RuleRegex, number>();
  readonly #values: Partial<Record<ValueSource, Map<string, string[]>>> = {};
  readonly #budget = { steps: UNBOUNDED_STEPS_MAX };
  readonly #pacer = new Pacer();
  #hasScannedAhead = false;
  #pauseAt = UNBOUNDED_STEPS_MAX - PAUSE_STEPS;
  #paused: Task | null = null;
  #otherScans: Map<string, Scan> | null = null;
  #captures: Map<RuleRegex, Captures> | null = null;
  #lowerTexts: Map<string, string> | null = null;
  #offsets: readonly number[] | null = null;
  #rewriteSteps = 0;

  constructor(request: RuleRequest, path: NormalPath) {
    this.#request = request;
    this.#path = path;
  }

  /** The expressions without a bound have taken too many steps. The results are then meaningless. */
  get isExhausted(): boolean {
    return this.#budget.steps < 0;
  }

  /** An expression needs more time. The results are meaningless until `resume` has finished. */
  get isPaused(): boolean {
    return this.#paused !== null;
  }

  /** Does the scans that `match` would need, with pauses if the texts are long. */
  *scanAhead(subjects: Iterable<Subject>): Task {
    this.#hasScannedAhead = true;
    const pacer = this.#pacer;
    for (const subject of subjects) {
      const texts =
        subject.part === "path"
          ? yield* this.#readings()
          : this.#valuesOf(subject.part, subject.name);
      let length = texts[0]?.length ?? 0;
      if (pacer.shouldPause(length)) yield;
      const scanned = scanFirst(subject, texts);
      this.#scans.set(subject, scanned);
      for (const batch of texts.length > 1 ? batchesOf(texts.slice(1)) : []) {
        if (pacer.shouldPause(batch.length)) yield;
        scanMore(subject, scanned, batch.texts);
        length += batch.length;
      }
      if (length <= PAUSE_LENGTH) continue;
      for (const regex of subject.regexBySource.values()) {
        if (regex.isInDfa || !regex.isBounded) continue;
        yield* store(
          (scanned.separate ??= new Map()),
          regex,
          this.#matchSeparately(scanned, regex),
        );
      }
      scanned.streams = undefined;
      yield;
    }
  }

  *resume(): Task {
    if (this.#paused !== null) yield* this.#paused;
    this.#paused = null;
    this.#results.clear();
    this.#rewriteSteps = 0;
  }

  /** The rewrites so far have been so expensive that only a necessary one may follow. */
  get hasCostlyRewrites(): boolean {
    return this.#rewriteSteps > OPTIONAL_REWRITE_STEPS_MAX;
  }

  /** An expression that has been evaluated matches only some readings of the path. */
  get dependsOnReading(): boolean {
    return this.#pathResults().some(([, holds]) => holds !== 0 && holds !== HOLDS.always);
  }

  /** Returns the `HOLDS` bits of an expression. An absent name does not match. */
  match(regex: RuleRegex): number {
    let holds = this.#results.get(regex);
    if (holds === undefined)
      this.#results.set(regex, (holds = this.#holdsIn(this.#scanOf(regex.subject), regex)));
    return holds;
  }

  /** Returns a quick test that is false only for expressions of a subject that do not match. */
  filterOf(subject: Subject): (regex: RuleRegex) => boolean {
    const { some } = this.#scanOf(subject);
    return ({ id, isInDfa }) => !isInDfa || hasBit(some, id);
  }

  /** Returns whether every expression that has been evaluated treats another text like the path's key. */
  agreesOn(text: string): boolean {
    const scans = (this.#otherScans ??= new Map<string, Scan>());
    return this.#pathResults().every(([regex, holds]) => {
      const other = scans.getOrInsertComputed(text, () => scanAll(regex.subject, [text]));
      return ((this.#holdsIn(other, regex) ^ holds) & HOLDS.usually) === 0;
    });
  }

  /** Returns null if the key does not match the expression, or if the new path is not safe. */
  rewrite(regex: RuleRegex, template: string): string | null {
    if ((this.match(regex) & HOLDS.usually) === 0) return null;
    const captures = /\$[1-9]/.test(template) ? this.#capturesOf(regex) : { slots: [], steps: 0 };
    if (captures === undefined) return null;
    let length = 0;
    const path = expandRewrite(template, (group) => {
      const [start = 0, end = 0] = captures.slots.slice(group * 2);
      const text = this.#path.forwarded.slice(this.#offsetOf(start), this.#offsetOf(end));
      length += text.length;
      if (length > COPIED_LENGTH_MAX && !regex.hasBoundedRewrite) this.#budget.steps = -1;
      return this.isExhausted ? "" : text;
    });
    this.#rewriteSteps += captures.steps + length * COPY_STEPS + template.length + CALL_STEPS;
    return path;
  }

  #capturesOf(regex: RuleRegex): Captures | undefined {
    const { key } = this.#path;
    const task = capture(regex, key, regex.hasBoundedRewrite ? { steps: 2 ** 30 } : this.#budget);
    if (regex.hasBoundedRewrite && !this.#hasScannedAhead) return complete(task);
    this.#captures ??= new Map();
    return this.#attempt(this.#captures, regex, task);
  }

  /** Returns a task's earlier result, or runs it. Returns undefined if the search is paused or exhausted. */
  #attempt<Result>(
    results: Map<RuleRegex, Result>,
    regex: RuleRegex,
    task: Task<Result>,
  ): Result | undefined {
    if (this.isPaused || this.isExhausted) return undefined;
    if (!results.has(regex)) {
      const storing = store(results, regex, task);
      if (storing.next().done !== true) this.#paused = storing;
    }
    return results.get(regex);
  }

  /** Converts a position in the path's key to one in its forwarded form. */
  #offsetOf(at: number): number | undefined {
    const { forwarded, key } = this.#path;
    return forwarded === key ? at : (this.#offsets ??= keyOffsetsOf(forwarded))[at];
  }

  #pathResults(): IteratorObject<[RuleRegex, number]> {
    return this.#results.entries().filter(([{ subject }]) => subject.part === "path");
  }

  #holdsIn(scanned: Scan, regex: RuleRegex): number {
    const { id, isInDfa, isBounded } = regex;
    const { texts, first, some, every } = scanned;
    if (texts.length === 0 || (isInDfa && !hasBit(some, id))) return 0;
    if (isInDfa) return holdsOf(regex, hasBit(first, id), hasBit(every, id));
    const task = this.#matchSeparately(scanned, regex);
    const results = (scanned.separate ??= new Map<RuleRegex, number>());
    if (isBounded) return results.getOrInsertComputed(regex, () => complete(task));
    return this.#attempt(results, regex, task) ?? 0;
  }

  *#matchSeparately(scanned: Scan, regex: RuleRegex): Task<number> {
    const { texts } = scanned;
    const { streamed, isBounded } = regex;
    if (regex.subject.part === "path") {
      const length = texts.reduce((sum, text) => sum + text.length, 0);
      if (!isBounded && this.#charge(length >> 3)) yield;
      if (!texts.some((text) => this.#hasLiterals(text, regex))) return 0;
    }
    if (streamed !== null) {
      const results = [];
      for (const streams of (scanned.streams ??= yield* this.#streamsOf(texts))) {
        // An operation has a fixed cost, and processes about 512 positions in the time of one step.
        const steps = streamed.operations * (4 + (streams.length >> 9));
        if (isBounded ? this.#pacer.shouldPause(steps) : this.#charge(steps)) yield;
        results.push(streams.match(streamed.tree));
      }
      if (!results.some(({ some }) => some)) return 0;
      const matchesAll = results.every(({ every }) => every);
      return holdsOf(regex, results[0]?.first === true, matchesAll);
    }
    const found: boolean[] = [];
    for (const text of texts) {
      if (this.#charge(CALL_STEPS)) yield;
      found.push((yield* regex.find(text, this.#budget)) !== null);
    }
    return found.includes(true) ? holdsOf(regex, found[0] === true, found.every(Boolean)) : 0;
  }

  *#streamsOf(texts: readonly string[]): Task<BitStreams[]> {
    const streams: BitStreams[] = [];
    for (const batch of batchesOf(texts)) {
      if (this.#pacer.shouldPause(batch.length)) yield;
      streams.push(new BitStreams(batch.texts));
    }
    return streams;
  }

  /** Deducts steps from the budget, and returns whether it is time for a pause. */
  #charge(steps: number): boolean {
    if ((this.#budget.steps -= steps) >= this.#pauseAt) return false;
    this.#pauseAt = this.#budget.steps - PAUSE_STEPS;
    return true;
  }

  /** Most expressions do not match a given path, which their literal text shows at little cost. */
  #hasLiterals(text: string, regex: RuleRegex): boolean {
    const { prefix, required } = regex.outline;
    this.#lowerTexts ??= new Map();
    const lower = this.#lowerTexts.getOrInsertComputed(text, () => text.toLowerCase());
    return lower.startsWith(prefix.toLowerCase()) && lower.includes(required.toLowerCase());
  }

  #scanOf(subject: Subject): Scan {
    return this.#scans.getOrInsertComputed(subject, () =>
      scanAll(
        subject,
        subject.part === "path"
          ? complete(this.#readings())
          : this.#valuesOf(subject.part, subject.name),
      ),
    );
  }

  *#readings(): Task<readonly string[]> {
    const readings = yield* listReadings(this.#path, this.#pacer);
    this.isAmbiguous = readings === null;
    return readings ?? [];
  }

  #valuesOf(part: ValueSource, name: string): readonly string[] {
    const request = this.#request;
    if (part === "headers" && (this.#scans.size < FEW_NAMES || !request.facts.allHeaders))
      return request.header(name);
    if (this.#scans.size < FEW_NAMES) return valuesNamed(request.pairs(part), name);
    return (this.#values[part] ??= groupByName(request.pairs(part))).get(name) ?? [];
  }
}

function* capture(regex: RuleRegex, key: string, budget: { steps: number }): Task<Captures> {
  const before = budget.steps;
  const slots = (yield* regex.find(key, budget)) ?? [];
  return { slots, steps: before - budget.steps };
}

function* store<Result>(
  results: Map<RuleRegex, Result>,
  regex: RuleRegex,
  task: Task<Result>,
): Task {
  results.set(regex, yield* task);
}

/** Returns the `HOLDS` bits of an expression that matches at least one text. */
function holdsOf({ subject }: RuleRegex, matchesFirst: boolean, matchesAll: boolean): number {
  if (matchesAll) return HOLDS.always;
  return HOLDS.forSomeValue | (matchesFirst || subject.part === "headers" ? HOLDS.usually : 0);
}

function scanAll(subject: Subject, texts: readonly string[]): Scan {
  const scanned = scanFirst(subject, texts);
  if (texts.length > 1) scanMore(subject, scanned, texts.slice(1));
  return scanned;
}

function scanFirst({ dfas, regexBySource }: Subject, texts: readonly string[]): Scan {
  const first = Array<number>(Math.ceil(regexBySource.size / 32)).fill(0);
  if (texts[0] !== undefined) scan(dfas, toSymbols(texts[0]), first);
  if (texts.length < 2) return { texts, first, some: first, every: first };
  return { texts, first, some: first.slice(), every: first.slice() };
}

/** Adds the results of further texts to a scan. */
function scanMore({ dfas }: Subject, { some, every }: Scan, texts: readonly string[]): void {
  const found = some.slice().fill(0);
  for (const text of texts) {
    scan(dfas, toSymbols(text), found);
    for (let word = 0; word < found.length; word += 1) {
      (some[word] as number) |= found[word] as number;
      (every[word] as number) &= found[word] as number;
      found[word] = 0;
    }
  }
}

/** Splits texts into batches of about `PAUSE_LENGTH` characters. */
function batchesOf(texts: readonly string[]): { texts: string[]; length: number }[] {
  const batches = [];
  for (let start = 0, end = 0; start < texts.length; start = end) {
    let length = 0;
    for (; end < texts.length && length < PAUSE_LENGTH; end += 1)
      length += (texts[end] as string).length + 1;
    batches.push({ texts: texts.slice(start, end), length });
  }
  return batches;
}

function hasBit(bits: readonly number[], id: number): boolean {
  return ((bits[id >> 5] as number) & (1 << id)) !== 0;
}

function valuesNamed(pairs: readonly string[], name: string): string[] {
  const values: string[] = [];
  for (let at = 0; at < pairs.length; at += 2)
    if (pairs[at] === name) values.push(pairs[at + 1] as string);
  return values;
}

function groupByName(pairs: readonly string[]): Map<string, string[]> {
  const values = new Map<string, string[]>();
  for (let at = 0; at < pairs.length; at += 2)
    values.getOrInsertComputed(pairs[at] as string, () => []).push(pairs[at + 1] as string);
  return values;
}

/** A step is one instruction of the backtracker. Version 0.4 allowed a worst case of 45,000. */
const UNBOUNDED_STEPS_MAX = 20_000_000;
/** The steps between two pauses for many cheap expressions. Each pause repeats the rest of the search. */
const PAUSE_STEPS = 32_768;
/** No common server accepts a path of this length. */
const COPIED_LENGTH_MAX = 65_536;
/** Allows hundreds of rewrites of a usual path, and two usual rewrites of the longest one. */
const OPTIONAL_REWRITE_STEPS_MAX = 50_000;
/** The fixed cost of a search. */
const CALL_STEPS = 128;
/** The cost of copying one character of a group into a new path. */
const COPY_STEPS = 3;
