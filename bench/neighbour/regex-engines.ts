/**
 * Compares the CPU time of engines for the regular expressions in routing rules.
 *
 * Usage: node bench/neighbour/regex-engines.ts DIRECTORY, after `npm install rregex` in that directory.
 */
import { createRequire } from "node:module";
import { resolve } from "node:path";
import { RE2JS } from "re2js";
import { createPrng } from "#base/prng.ts";
import { AppRegexes } from "#routing/rules/app-regexes.ts";
import { toSymbols } from "#routing/rules/regex/character-sets.ts";
import { scan } from "#routing/rules/regex/dfa.ts";

/** Compiles expressions to a function that returns whether any matches, or returns null to reject them. */
type Engine = (sources: string[]) => ((text: string) => boolean) | null;

const { RRegexSet } = createRequire(resolve(process.argv[2] ?? ".", "index.js"))("rregex") as {
  RRegexSet: new (sources: string[]) => { matches(text: string): number[] };
};

const ENGINES: Record<string, Engine> = {
  re2js(sources) {
    const all = sources.map((source) => RE2JS.compile(`(?s)(${source})`));
    return (text) => all.some((one) => one.matcher(text).find());
  },
  "re2js, lazy DFA"(sources) {
    const all = sources.map((source) => RE2JS.compile(`(?s)(${source})`));
    return (text) => all.some((one) => one.test(text));
  },
  "Rust regex"(sources) {
    const set = new RRegexSet(sources);
    return (text) => set.matches(text).length > 0;
  },
  "Bounded DFA"(sources) {
    const all = new AppRegexes(sources.map((path_regex) => ({ match: [{ path_regex }] })));
    const regex = all.compileNow().regexOf({ part: "path", name: "", source: sources[0] ?? "" });
    if (!regex.isInDfa) return null;
    return (text) => {
      const found = Array<number>(Math.ceil(sources.length / 32)).fill(0);
      scan(regex.subject.dfas, toSymbols(text), found);
      return found.some(Boolean);
    };
  },
};

const random = createPrng(1);
const letters = (length: number, kinds = 26): string =>
  Array.from({ length }, () => (10 + random.below(kinds)).toString(36)).join("");
const words = Array.from({ length: 1_000 }, () => letters(9));
/** Each text matches only at its end. */
const CASES: [name: string, sources: string[], textOf: () => string][] = [
  [
    "A canary cookie in 30 KB",
    [String.raw`^(.*?;)?\s*(canary=always)(;.*)?$`],
    () => `a=${letters(30_000)}; canary=always`,
  ],
  [
    "14 extensions in 8 KB",
    [String.raw`(?i)\.(js|css|png|jpg|jpeg|gif|ico|svg|woff|woff2|ttf|eot|webp|map)$`],
    () => `/${letters(8_000)}.map`,
  ],
  ["1,000 words in 2 KB", [`(?i)${words.join("|")}`], () => letters(2_000) + words[999]],
  ["1,000 paths", words.map((word) => `(?i)^/${word}(/|$)(.*)`), () => `/${words[999]}/a`],
  ["`a.{30}[c-z]` in 30 KB", ["a.{30}[c-z]"], () => `${letters(30_000, 2)}${"a".repeat(31)}c`],
];

/** Returns the mean CPU time of a call in milliseconds, after a warm-up of the same length. */
function cpuMsOf(work: (call: number) => unknown): number {
  const measure = (): number => {
    const start = process.threadCpuUsage();
    for (let calls = 0, batch = 1; ; batch *= 2) {
      for (let left = batch; left > 0; left -= 1) work(calls++);
      const { user, system } = process.threadCpuUsage(start);
      if (user + system > 80_000) return (user + system) / 1_000 / calls;
    }
  };
  measure();
  return Number(measure().toPrecision(2));
}

console.log(`| Match (compile), in ms | ${Object.keys(ENGINES).join(" | ")} |`);
for (const [name, sources, textOf] of CASES) {
  const texts = Array.from({ length: 16 }, () => Buffer.from(textOf()).toString("latin1"));
  const cells = Object.values(ENGINES).map((compile) => {
    const matches = compile(sources);
    if (matches?.(textOf()) === false) throw new Error(`an engine has missed the match of ${name}`);
    const matchMs = matches && cpuMsOf((call) => matches(texts[call % texts.length] ?? ""));
    return `${matchMs ?? "Rejected"} (${cpuMsOf(() => compile(sources))})`;
  });
  console.log(`| ${name} | ${cells.join(" | ")} |`);
}
