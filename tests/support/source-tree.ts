/**
 * Scans the repository's files for tests that enforce conventions: lists the files, separates
 * comments and strings from code, and finds imports and exports.
 *
 * It uses a small tokenizer instead of a parser. Recognizing comments, strings, templates and
 * regular expressions is enough to find imports and declarations in formatted code.
 */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { dirname, join, normalize } from "node:path";
import { fileURLToPath } from "node:url";

/** Absolute path of the repository root. */
export const ROOT = fileURLToPath(new URL("../..", import.meta.url));

/** A text file. `path` is relative to the repository root and uses `/`. */
export interface SourceFile {
  readonly path: string;
  readonly text: string;
  readonly lines: readonly string[];
}

export interface Import {
  readonly from: string;
  /** The specifier as written, such as `../types.ts`, `#base/errors.ts`, `node:fs` or `zod`. */
  readonly specifier: string;
  /** Path of the imported module, or null if it is outside the repository. */
  readonly target: string | null;
  readonly isTypeOnly: boolean;
}

/**
 * Reads every text file of the project, except installed packages, build output, test vectors and
 * benchmark results.
 */
export function readTree(): readonly SourceFile[] {
  const paths: string[] = [];
  collect("", paths);
  return paths.toSorted(byText).map((path) => {
    const text = readFileSync(join(ROOT, path), "utf8");
    return { path, text, lines: text.split("\n") };
  });
}

/** Returns whether a path exists in the repository. */
export function isInTree(path: string): boolean {
  return existsSync(join(ROOT, path));
}

/** Returns whether a path is a TypeScript or JavaScript file. */
export function isCode(path: string): boolean {
  return /\.(?:ts|js|cjs|mjs)$/.test(path);
}

/** Returns whether a path is a test, a benchmark, or code that only they use. */
export function isTestCode(path: string): boolean {
  return (
    /^(?:tests\/|bench\/|vitest\.config)/.test(path) ||
    /\.(?:test|bench)\.ts$/.test(path) ||
    /(?:^|\/)(?:testing|fixtures)\//.test(path) ||
    /(?:^|[/-])(?:fixture|conformance)\.ts$/.test(path)
  );
}

/** Replaces comments with spaces, and optionally the contents of strings too. */
export function withoutComments(text: string, options: { strings: "keep" | "blank" }): string {
  let result = "";
  for (const { kind, text: part } of tokens(text)) {
    const isBlank = kind === "comment" || (kind === "string" && options.strings === "blank");
    result += isBlank ? part.replaceAll(/[^\n]/g, " ") : part;
  }
  return result;
}

/** Replaces everything except comments and line breaks with spaces. */
export function commentsOf(text: string): string {
  return tokens(text)
    .map(({ kind, text: part }) => (kind === "comment" ? part : part.replaceAll(/[^\n]/g, " ")))
    .join("");
}

/** Returns a file's static imports, dynamic imports and `new URL` references to modules. */
export function importsOf(file: SourceFile): readonly Import[] {
  let imports = importsByFile.get(file);
  if (imports === undefined) importsByFile.set(file, (imports = readImports(file)));
  return imports;
}

function readImports(file: SourceFile): Import[] {
  const code = withoutComments(file.text, { strings: "keep" });
  const bare = withoutComments(file.text, { strings: "blank" });
  const found: Import[] = [];
  for (const pattern of IMPORT_FORMS) {
    for (const match of code.matchAll(pattern)) {
      const { type, specifier } = match.groups ?? {};
      // Ignore matches inside strings.
      const isCodeHere = bare.startsWith(match[0].slice(0, KEYWORD_LENGTH), match.index);
      if (specifier === undefined || !isCodeHere) continue;
      const target = targetOf(file.path, specifier);
      found.push({ from: file.path, specifier, target, isTypeOnly: type !== undefined });
    }
  }
  return found;
}

/**
 * Lists exported numbers that have no doc comment to explain their unit or reason, as `path:line
 * name`.
 */
export function unexplainedNumbers(file: SourceFile): string[] {
  return file.lines.flatMap((line, index) => {
    const name = EXPORTED_NUMBER.exec(line)?.[1];
    if (name === undefined || isDocumented(file.lines, index)) return [];
    return [`${file.path}:${index + 1} ${name}`];
  });
}

/** Returns whether the file starts with a comment. */
export function hasHeader(file: SourceFile): boolean {
  const first = file.lines.find((line) => !/^(?:#!.*|\/\/ @ts-check)?$/.test(line)) ?? "";
  if (file.path.endsWith(".sql")) return first.startsWith("-- ");
  return first.startsWith("/**") || first.startsWith("// ");
}

/** Compares strings by code unit, so that sort order does not depend on the locale. */
export function byText(left: string, right: string): number {
  if (left === right) return 0;
  return left < right ? -1 : 1;
}

/**
 * Returns whether a line has a doc comment. One comment can cover a group of one-line exports or
 * overloads.
 */
function isDocumented(lines: readonly string[], index: number): boolean {
  for (let at = index - 1; at >= 0; at--) {
    const before = (lines[at] ?? "").trim();
    if (before.endsWith("*/")) return true;
    if (before.startsWith("// ") || /^export .*;$/.test(before)) continue;
    return false;
  }
  return false;
}

function targetOf(from: string, specifier: string): string | null {
  if (/^#(?:base|model)\//.test(specifier)) return `replica/${specifier.slice(1)}`;
  if (specifier.startsWith("#")) return specifier.slice(1);
  if (!specifier.startsWith(".")) return null;
  return normalize(join(dirname(from), specifier)).replace(/\/$/, "");
}

function collect(folder: string, paths: string[]): void {
  for (const entry of readdirSync(join(ROOT, folder), { withFileTypes: true })) {
    const path = folder === "" ? entry.name : `${folder}/${entry.name}`;
    if (entry.isDirectory()) {
      const isHidden = entry.name.startsWith(".") && entry.name !== ".ci";
      if (!isHidden && !EXCLUDED_DIRECTORIES.has(path) && entry.name !== "node_modules")
        collect(path, paths);
    } else if (entry.isFile() && TEXT_FILE.test(entry.name)) {
      paths.push(path);
    }
  }
}

interface Token {
  readonly kind: "code" | "string" | "comment";
  readonly text: string;
}

/** Splits a text into comments, the contents of literals, and code. */
function tokens(text: string): Token[] {
  const result: Token[] = [];
  let codeStart = 0;
  let at = 0;
  const take = (kind: "string" | "comment", start: number, end: number): void => {
    if (start > codeStart) result.push({ kind: "code", text: text.slice(codeStart, start) });
    result.push({ kind, text: text.slice(start, end) });
    codeStart = end;
    at = end;
  };
  for (;;) {
    MARK.lastIndex = at;
    const mark = MARK.exec(text);
    if (mark === null) break;
    at = mark.index;
    const here = text[at];
    const two = text.slice(at, at + 2);
    if (two === "//" || two === "#!") take("comment", at, endOf(text, "\n", at));
    else if (two === "/*") take("comment", at, endOf(text, "*/", at + 2) + 2);
    else if (here === '"' || here === "'" || here === "`") {
      const end = endOfLiteral(text, at, here);
      take("string", at + 1, end);
      at = end + 1;
    } else if (here === "/" && startsRegExp(text, at)) {
      const end = endOfLiteral(text, at, "/");
      take("string", at + 1, end);
      at = end + 1;
    } else at++;
  }
  if (codeStart < text.length) result.push({ kind: "code", text: text.slice(codeStart) });
  return result;
}

function endOf(text: string, mark: string, from: number): number {
  const found = text.indexOf(mark, from);
  return found === -1 ? text.length : found;
}

/**
 * Returns the position of a literal's closing delimiter. Substitutions are treated as part of their
 * template.
 */
function endOfLiteral(text: string, start: number, mark: string): number {
  let isInClass = false;
  for (let at = start + 1; at < text.length; at++) {
    const here = text[at];
    if (here === "\\") at++;
    else if (mark === "`" && text.startsWith("${", at)) at = endOfSubstitution(text, at + 2);
    else if (mark === "/" && here === "[") isInClass = true;
    else if (mark === "/" && here === "]") isInClass = false;
    else if (here === mark && !isInClass) return at;
  }
  return text.length;
}

/** Returns the position of the `}` that closes a `${`. */
function endOfSubstitution(text: string, start: number): number {
  let depth = 1;
  for (let at = start; at < text.length; at++) {
    const here = text[at] ?? "";
    if (here === '"' || here === "'" || here === "`") at = endOfLiteral(text, at, here);
    else if (here === "{") depth++;
    else if (here === "}" && --depth === 0) return at;
  }
  return text.length;
}

/** Returns whether a slash starts a regular expression. After a value, it is a division. */
function startsRegExp(text: string, at: number): boolean {
  const before = text.slice(Math.max(0, at - 20), at).trimEnd();
  return before === "" || /(?:[(,=:[!&|?{};+<>~^%*-]|\b(?:return|case|typeof|in|of))$/.test(before);
}

/**
 * Number of characters to compare to confirm that a match is in code: a line break and `import`, or
 * `new URL`.
 */
const KEYWORD_LENGTH = 7;
const IMPORT_FORMS = [
  /(?:^|\n)(?:import|export)\s+(?<type>type\s)?[^"'`;]*?\bfrom\s+"(?<specifier>[^"]+)"/g,
  /(?:^|\n)import\s+"(?<specifier>[^"]+)"/g,
  /\bimport\(\s*"(?<specifier>[^"]+)"/g,
  /\bnew URL\(\s*"(?<specifier>\.[^"]+)",\s*import\.meta\.url/g,
];
const EXPORTED_NUMBER = /^export const (\w+) = -?\d/;
/** Matches the characters that can start a comment or a literal. */
const MARK = /["'`/#]/g;
const importsByFile = new WeakMap<SourceFile, readonly Import[]>();
const TEXT_FILE = /\.(?:ts|js|cjs|mjs|sql|md|json|toml|sh|yml|yaml)$|^(?:run|patina|LICENSE)$/;
const EXCLUDED_DIRECTORIES: ReadonlySet<string> = new Set([
  "tests/vectors",
  "bench/results",
  "coverage",
  "dist",
]);
