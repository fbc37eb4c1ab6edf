/**
 * The string pool, which keeps a single ("interned") copy of each string that many rows share, such
 * as regions, states and service names. Each record has the layout `[reference count | string]`.
 * The empty string is represented by offset 0.
 */
import { ROOT, type TableMemory } from "./table-memory.ts";
import { TextIndex } from "./text-index.ts";
import { compareTexts, firstCodeOfText, readText, isNarrowText } from "./texts.ts";

/** Pool of reference-counted, deduplicated ("interned") strings in routing table memory. */
export class Names {
  readonly #memory: TableMemory;
  readonly #index: TextIndex;
  /**
   * Number of strings removed so far. When it changes, cached offsets may refer to different
   * strings.
   */
  removed = 0;
  /**
   * Small cache of recently found strings and their offsets. Most rows use the same few strings.
   */
  readonly #recentTexts: string[] = Array.from({ length: RECENT }, () => "");
  readonly #recentNames = new Int32Array(RECENT);

  constructor(memory: TableMemory) {
    this.#memory = memory;
    this.#index = new TextIndex(memory, ROOT.names, TEXT);
  }

  /**
   * Adds a string to the pool if it is new, increments its reference count and returns its offset.
   * Release it with `release`.
   */
  intern(text: string): number {
    return text === "" ? 0 : this.internNonzero(text);
  }

  /**
   * Like `intern`, but also adds the empty string to the pool. Used for fields in which 0 means
   * that there is no row.
   */
  internNonzero(text: string): number {
    const { words } = this.#memory;
    let name = this.#find(text);
    if (name === 0) {
      name = this.#index.create();
      this.#index.add(name);
    }
    words[name] = (words[name] as number) + 1;
    return name;
  }

  /** Decrements a string's reference count and frees the string when it reaches zero. */
  release(name: number): void {
    if (name === 0) return;
    const { words } = this.#memory;
    const rows = (words[name] as number) - 1;
    words[name] = rows;
    if (rows > 0) return;
    const recent = this.#recentNames.indexOf(name);
    if (recent >= 0) this.#recentNames[recent] = 0;
    this.#index.remove(name);
    this.removed += 1;
  }

  /** Returns the offset of a string in the pool, or -1 if it is not there. */
  find(text: string): number {
    return text === "" ? 0 : this.#find(text) || -1;
  }

  /** Returns the pooled string at an offset. */
  text(name: number): string {
    return textOfName(this.#memory, name);
  }

  /** Returns the first UTF-16 code unit of a pooled string without decoding it, or 0 if it is empty. */
  firstCode(name: number): number {
    return name === 0 ? 0 : firstCodeOfText(this.#memory, name + TEXT);
  }

  /** Compares the first character first, so that most strings are not decoded. */
  startsWith(name: number, prefix: string): boolean {
    return this.firstCode(name) === prefix.charCodeAt(0) && this.text(name).startsWith(prefix);
  }

  /** Compares two pooled strings lexicographically. */
  compare(one: number, other: number): number {
    if (one === other || one === 0 || other === 0) return one - other;
    return compareTexts(this.#memory, one + TEXT, other + TEXT);
  }

  /** Returns the offset of a string in the pool, or 0 if it is not there. */
  #find(text: string): number {
    const { length } = text;
    if (length > RECENT_LENGTH_MAX) return this.#index.find(text);
    const place =
      (length * 7 + text.charCodeAt(0) * 3 + text.charCodeAt(length - 1)) & (RECENT - 1);
    const recent = this.#recentNames[place] as number;
    if (recent !== 0 && this.#recentTexts[place] === text) return recent;
    const name = this.#index.find(text);
    if (name !== 0) {
      this.#recentTexts[place] = text;
      this.#recentNames[place] = name;
    }
    return name;
  }
}

/**
 * Returns the string at an offset in the routing table's string pool. Safe to call from reader
 * threads.
 */
export function textOfName(memory: TableMemory, name: number): string {
  return name === 0 ? "" : readText(memory, name + TEXT);
}

/** Returns whether a name equals a nonempty Latin-1 string, without decoding it. */
export function isName(memory: TableMemory, name: number, text: string): boolean {
  return name !== 0 && isNarrowText(memory, name + TEXT, text);
}

const TEXT = 1;
/** Number of cache entries. Must be a power of two. */
const RECENT = 64;
/** Maximum length of a cached string, which limits the cache's memory use. */
const RECENT_LENGTH_MAX = 32;
