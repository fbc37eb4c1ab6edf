/**
 * Finds the line and column of each key in a TOML or JSON file, for error messages. The parsers
 * return plain values without positions, so the text is scanned again when an error is reported.
 *
 * The scanners expect text that a parser has accepted. On other text they terminate, but their
 * result is meaningless.
 */
import { tryParseJson } from "./json.ts";

/** A position in a text file. Both numbers start at 1. */
export interface Position {
  readonly line: number;
  readonly column: number;
}

/**
 * Returns the position of a key or array element, such as `["machines", 0, "state"]`. For a path
 * that is not in the file it returns the closest ancestor's position, or null if there is none.
 */
export type KeyLocator = (path: readonly PropertyKey[]) => Position | null;

/** Scans a TOML or JSON file once, and returns a function that looks up its keys. */
export function locateKeys(text: string, format: "toml" | "json"): KeyLocator {
  const scanner = new Scanner(text);
  const root = format === "toml" ? scanner.scanToml() : scanner.scanJson();
  const positionAt = locateOffsets(text);
  return (path) => {
    let entry = root;
    for (const key of path) {
      const child = entry.children.get(String(key));
      if (child === undefined) break;
      entry = child;
    }
    return entry === root ? null : positionAt(entry.offset);
  };
}

/** Returns a function that converts an offset in `text` to a position, in O(log lines). */
export function locateOffsets(text: string): (offset: number) => Position {
  const starts = [0];
  for (const { index, 0: end } of text.matchAll(/\r\n?|\n/g)) starts.push(index + end.length);
  return (offset) => {
    let low = 0;
    let high = starts.length - 1;
    while (low < high) {
      const middle = Math.ceil((low + high) / 2);
      if ((starts[middle] ?? 0) <= offset) low = middle;
      else high = middle - 1;
    }
    return { line: low + 1, column: offset - (starts[low] ?? 0) + 1 };
  };
}

/** Returns the first repeated key in valid JSON, with its quotes. `JSON.parse` drops the earlier value. */
export function findRepeatedKey(json: string): { key: string; offset: number } | null {
  const objects: Set<string>[] = [];
  for (const { 0: token, 1: key = "", 2: colon, index } of json.matchAll(JSON_TOKEN)) {
    if (token === "{") objects.push(new Set());
    else if (token === "}") objects.pop();
    else if (colon !== undefined) {
      if (objects.at(-1)?.has(unquote(key)) === true) return { key, offset: index };
      objects.at(-1)?.add(unquote(key));
    }
  }
  return null;
}

/** Formats a location as `file:line:column`, or as `file` if the position is unknown. */
export function formatLocation(file: string, position: Position | null): string {
  return position === null ? file : `${file}:${position.line}:${position.column}`;
}

/** Returns the path of the field that a message such as `services.0.name: …` starts with. */
export function fieldPathOf(line: string): string[] {
  return line.slice(0, Math.max(0, line.indexOf(": "))).split(".");
}

interface Entry {
  readonly offset: number;
  readonly children: Map<string, Entry>;
  /** The latest element, if this is a TOML array of tables. */
  latest?: Entry;
}

/** Scans both formats, because a JSON value has the same structure as a TOML inline value. */
class Scanner {
  readonly #tokens: Iterator<RegExpExecArray, undefined>;
  readonly #root: Entry = { offset: 0, children: new Map() };
  /** The current token, which is empty at the end of the text. */
  #token = "";
  #offset = 0;

  constructor(text: string) {
    this.#tokens = text.matchAll(TOKEN).filter(([token]) => !token.startsWith("#"));
    this.#advance();
  }

  scanJson(): Entry {
    this.#value(this.#root, 0);
    return this.#root;
  }

  scanToml(): Entry {
    let table = this.#root;
    while (this.#token !== "") {
      if (this.#accept("[")) table = this.#header();
      else this.#pair(table, 0);
    }
    return this.#root;
  }

  #header(): Entry {
    const isArray = this.#accept("[");
    const offset = this.#offset;
    const entry = this.#key(this.#root);
    while (this.#token === "]") this.#advance();
    if (!isArray) return entry;
    entry.latest = childOf(entry, String(entry.children.size), offset);
    return entry.latest;
  }

  #pair(table: Entry, depth: number): void {
    const entry = this.#key(table);
    if (this.#accept("=") || this.#accept(":")) this.#value(entry, depth);
  }

  /** Reads a key, which may be dotted, and returns its entry. */
  #key(table: Entry): Entry {
    let entry = table;
    do {
      entry = childOf(entry.latest ?? entry, unquote(this.#token), this.#offset);
      this.#advance();
    } while (this.#accept("."));
    return entry;
  }

  #value(entry: Entry, depth: number): void {
    if (depth < DEPTH_MAX && this.#accept("{")) {
      while (this.#token !== "" && !this.#accept("}")) {
        if (!this.#accept(",")) this.#pair(entry, depth + 1);
      }
    } else if (depth < DEPTH_MAX && this.#accept("[")) {
      while (this.#token !== "" && !this.#accept("]")) {
        if (this.#accept(",")) continue;
        this.#value(childOf(entry, String(entry.children.size), this.#offset), depth + 1);
      }
    } else {
      // Numbers and times consist of several tokens, as in `1.5` and `07:32:00`.
      do this.#advance();
      while (this.#accept(".") || this.#accept(":"));
    }
  }

  #accept(token: string): boolean {
    if (this.#token !== token) return false;
    this.#advance();
    return true;
  }

  #advance(): void {
    const { value } = this.#tokens.next();
    this.#token = value?.[0] ?? "";
    this.#offset = value?.index ?? this.#offset;
  }
}

function childOf(parent: Entry, key: string, offset: number): Entry {
  const child = parent.children.get(key) ?? { offset, children: new Map() };
  parent.children.set(key, child);
  return child;
}

function unquote(token: string): string {
  if (token.startsWith("'")) return token.slice(1, -1);
  if (!token.startsWith('"')) return token;
  // TOML has escapes that JSON lacks. Such a key is reported at its table's position.
  return (tryParseJson(token) as string | undefined) ?? token;
}

/** Matches a comment, a string, a date followed by an hour, a bare word or a punctuation mark. */
const TOKEN = new RegExp(
  [
    /#[^\r\n]*/,
    /"""(?:[^\\]|\\[^])*?"{3,5}/,
    /'''[^]*?'{3,5}/,
    /"[^"\\]*(?:\\.[^"\\]*)*"/,
    /'[^']*'/,
    /\d{4}-\d\d-\d\d \d\d(?=:)/,
    /[^\s#"'[\]{}=:,.]+/,
    /\S/,
  ]
    .map(({ source }) => source)
    .join("|"),
  "g",
);
/** Matches a brace, or a string with the colon that makes it a key. */
const JSON_TOKEN = /[{}]|("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?/g;
/** Deeper values are not scanned, which keeps the recursion within the stack. */
const DEPTH_MAX = 200;
