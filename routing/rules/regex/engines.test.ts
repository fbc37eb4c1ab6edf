/** Compares the parser, the DFAs and the backtracker with re2js, a port of RE2. */
import { RE2JS, RE2JSSyntaxException } from "re2js";
import { expect, test } from "vitest";
import { createPrng, type Prng } from "#base/prng.ts";
import { outlineOf } from "#base/text/regex-outline.ts";
import { roundsOf } from "#tests/support/rounds.ts";
import { findGroups } from "./backtracker.ts";
import { BitStreams, countOperations } from "./bit-streams.ts";
import { estimateCaptureSteps } from "./capture-cost.ts";
import { buildGuide, countGuidedSteps } from "./capture-guide.ts";
import { toSymbols } from "./character-sets.ts";
import { scan } from "./dfa.ts";
import { type Group, parseRegex } from "./parser.ts";
import { Program } from "./program.ts";
import { compileSet, WORK_MAX } from "./regex-set.ts";
import { complete } from "./task.ts";

const ROUNDS = roundsOf("PATINA_RULE_ROUNDS", { usual: 2_000, full: 50_000 });
const OPTIONS = { timeout: ROUNDS * 30 };
const TOKENS =
  String.raw`a b K s ab / ^ $ . | ( ) (a|b) (?: (?i) (?m) (?-s) (?-) (?x) (?P<n> [ [ ] ] [^ - [:alpha:] [:^lower:] [:no:] \d \W \s \x61 \xC9 \x6 \141 \0 \n \] \- \_ \e \b \A \z \\ * + ? { {0} {9} {2,9} {9,2} {9,} {09}`.split(
    " ",
  );
const ATOMS = String.raw`a a b ab / . . [^/] [ab] \w \n ^ $ \b \B`.split(" ");
const REPEATS = "* * + ? *? +? ?? {2} {0,3} {1,3}? {2,}".split(" ");

test(
  "the parser accepts the syntax of RE2 with the same meaning, and an outline's literals exclude no match",
  OPTIONS,
  () => {
    const random = createPrng(1);
    const texts = [
      "",
      "a",
      "b",
      "k",
      "AB",
      "/ab",
      "b\na",
      "-]",
      "1_",
      "\xe9",
      "\u212a",
      "\u017f",
      "😀",
      "\v",
    ];
    let valid = 0;
    for (let round = 0; round < ROUNDS * 2; round += 1) {
      const source = some(random, 6, () => random.pick(TOKENS)!).join("");
      const outline = outlineOf(source);
      if (outline.problem !== null) continue;
      const [parsed, reference] = [parseRegex(source), referenceOf(source)];
      if (reference !== null) expect([source, parsed.ok]).toEqual([source, true]);
      // RE2 also rejects a class with a `[:` that starts no name.
      else if (!source.includes("[:")) expect([source, parsed.ok]).toEqual([source, false]);
      if (!parsed.ok || reference === null) continue;
      valid += 1;
      const matching = texts.filter((text) => reference.matcher(text).find());
      const matchesOf = matcherOf([parsed.value]);
      expect([source, texts.filter((text) => matchesOf(text)[0])]).toEqual([source, matching]);
      expect(reference.groupCount()).toBe(outline.groups + 1);
      expect(reference.programSize()).toBeLessThanOrEqual(outline.size - source.length - 24);
      const [prefix, required] = [outline.prefix.toLowerCase(), outline.required.toLowerCase()];
      const lower = matching.map((text) => text.toUpperCase().toLowerCase());
      expect(lower.filter((one) => !one.startsWith(prefix) || !one.includes(required))).toEqual([]);
    }
    expect(valid).toBeGreaterThan(ROUNDS / 2);
  },
);

test("a set of expressions finds the same matches as RE2 does for each of them", OPTIONS, () => {
  const random = createPrng(2);
  for (let round = 0; round < ROUNDS / 4; round += 1) {
    const sources = some(random, round % 20 === 0 ? 40 : 5, () => sourceOf(random, 1));
    const [matchesOf, references] = [matcherOf(sources.map(treeOf)), sources.map(referenceOf)];
    const long = round % 5 === 0 ? [textsOf(random).join("-".repeat(80))] : [];
    for (const text of [...textsOf(random), ...long]) {
      const found = matchesOf(text);
      const wrong = sources.filter((_, at) => found[at] === !references[at]!.matcher(text).find());
      expect([text, wrong]).toEqual([text, []]);
    }
  }
});

test("nested repetitions match the same counts as in RE2", () => {
  const repeats = [...REPEATS, "{0}", "{2,3}"];
  const texts = Array.from({ length: 11 }, (_, count) => `/${"a".repeat(count)}`);
  for (const nested of repeats.flatMap((inner) => repeats.map((outer) => `(a${inner})${outer}`))) {
    for (const source of [`^/${nested}$`, `/${nested}`]) {
      const [matchesOf, reference] = [matcherOf([treeOf(source)]), referenceOf(source)!];
      const expected = texts.map((text) => reference.matcher(text).find());
      expect([source, texts.map((text) => matchesOf(text)[0])]).toEqual([source, expected]);
    }
  }
});

test("the work to compile a repeated optional character grows linearly with the count", () => {
  const [small = 0, large = 0] = [20, 80].map((count) => {
    const budget = { work: WORK_MAX };
    complete(compileSet([treeOf(`^/(?:[a-z]?){${count}}$`)], budget));
    return WORK_MAX - budget.work;
  });
  expect(large).toBeLessThan(4 * small);
});

test("bit streams find the same matches as RE2 in each of several texts", OPTIONS, () => {
  const random = createPrng(5);
  let compared = 0;
  for (let round = 0; round < ROUNDS; round += 1) {
    const min = random.below(20);
    const count = `${random.pick(["^", "a", "(?i:k)"])}[^/]{${min},${min + random.below(20)}}`;
    const source = round % 3 === 0 ? count + random.pick(["$", "/"])! : sourceOf(random, 2);
    if (countOperations(treeOf(source), new Set()) === Infinity) continue;
    const filler = random.pick(["", "-".repeat(min), "\u212a\xe9😀".repeat(min)]);
    const texts = some(random, 3, () =>
      textsOf(random)
        .slice(0, 1 + random.below(3))
        .join(filler),
    );
    const reference = referenceOf(source)!;
    const all = texts.map((text) => reference.matcher(text).find());
    const expected = { first: all[0], some: all.includes(true), every: !all.includes(false) };
    expect([source, texts, new BitStreams(texts).match(treeOf(source))]).toEqual([
      source,
      texts,
      expected,
    ]);
    compared += 1;
  }
  expect(compared).toBeGreaterThan(ROUNDS / 2);
});

test("the backtracker captures the same groups as RE2, with and without a guide", OPTIONS, () => {
  const random = createPrng(3);
  for (let round = 0; round < ROUNDS; round += 1) {
    const source = sourceOf(random, 2);
    const [program, reference] = [new Program(treeOf(source)), referenceOf(source)!];
    const guide = round % 2 === 0 ? null : complete(buildGuide(program, { work: 50_000 }));
    const groups = [1, 2, 3, 4].slice(0, reference.groupCount() - 1);
    const texts = textsOf(random);
    const found = texts.map((text) => {
      const slots = complete(findGroups(program, text, { steps: Infinity }, guide));
      return slots && groups.map((one) => text.slice(slots[one * 2], slots[one * 2 + 1]));
    });
    const expected = texts.map((text) => {
      const matcher = reference.matcher(text);
      return matcher.find() ? groups.map((one) => matcher.group(one + 1) ?? "") : null;
    });
    expect([source, texts, found]).toEqual([source, texts, expected]);
  }
});

test("a search takes at most twice the estimated steps", OPTIONS, () => {
  const random = createPrng(4);
  for (let round = 0; round < ROUNDS / 4; round += 1) {
    const source = `${sourceOf(random, 2)}${random.pick(["!", "$"])}`;
    const text = "".padEnd(1_000, random.pick(["a", "ab", "/a", "/"]));
    const program = new Program(treeOf(source));
    const guide = round % 2 === 0 ? null : complete(buildGuide(program, { work: 50_000 }));
    const steps = guide
      ? countGuidedSteps(program, text.length, { work: Infinity })
      : estimateCaptureSteps(treeOf(source), text.length);
    const budget = { steps: 2 * (steps + text.length) };
    complete(findGroups(program, text, budget, guide));
    expect([source, budget.steps >= 0]).toEqual([source, true]);
  }
});

function some(random: Prng, countMax: number, make: () => string): string[] {
  return Array.from({ length: 1 + random.below(countMax) }, make);
}

function sourceOf(random: Prng, depth: number): string {
  const groupOf = (): string =>
    `${random.pick(["(", "(", "(", "(?:", "(?im:", "(?U-s:"])}${some(random, 2, () => sourceOf(random, depth - 1)).join("|")})`;
  return some(random, 4, () => {
    const atom = depth > 0 && random.next() < 0.35 ? groupOf() : random.pick(ATOMS)!;
    return random.next() < 0.4 ? atom + random.pick(REPEATS)! : atom;
  }).join("");
}

function textsOf(random: Prng): string[] {
  const textOf = () => some(random, 7, () => random.pick(["a", "b", "ab", "/", "A", "\n", ""])!);
  return Array.from({ length: 8 }, () => textOf().join(""));
}

function treeOf(source: string): Group {
  const parsed = parseRegex(source);
  if (!parsed.ok) throw new Error(`${source}: ${parsed.error}`);
  return parsed.value;
}

/** The returned function has the result null for an expression that does not fit. */
function matcherOf(trees: readonly Group[]): (text: string) => (boolean | null)[] {
  const { dfas, omitted } = complete(compileSet(trees, { work: WORK_MAX }));
  return (text) => {
    const bits = [0, 0];
    scan(dfas, toSymbols(text), bits);
    return trees.map((_, at) => (omitted.has(at) ? null : (bits[at >> 5]! & (1 << at)) !== 0));
  };
}

function referenceOf(source: string): RE2JS | null {
  try {
    return RE2JS.compile(`(?s)(${source})`);
  } catch (error) {
    if (error instanceof RE2JSSyntaxException) return null;
    throw error;
  }
}
