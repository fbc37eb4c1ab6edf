/** Finds several headers in one pass over a head, and creates strings only for those that it finds. */
import { textOf } from "./bytes.ts";
import { hasName, type HeadBytes } from "./header-edits.ts";
import {
  type HeaderLines,
  NAME_END,
  NAME_ID,
  NAME_START,
  STRIDE,
  valueRange,
} from "./header-lines.ts";
import { NAME } from "./header-names.ts";

type Header = readonly [name: string, value: string];

export class HeaderSelector {
  readonly names: readonly string[];
  readonly #ids: readonly number[];
  /** Has a bit for the length of each name, modulo 32. */
  readonly #lengths: number;
  /** Has a bit for the first letter of each name. A shift uses only the bits that ignore case. */
  readonly #initials: number;

  /** Selects the headers with these lower-case names, and those with these IDs from `NAME`. */
  constructor(names: readonly string[], ids: readonly number[] = []) {
    this.names = names;
    this.#ids = ids;
    this.#lengths = names.reduce((bits, { length }) => bits | (1 << length), 0);
    this.#initials = names.reduce((bits, name) => bits | initialBitsOf(name), 0);
  }

  /**
   * Returns the selected headers with their names in lower case. A name that differs only in punctuation,
   * such as `X_User` for `x-user`, is selected too, and keeps its spelling.
   */
  select(lines: HeaderLines, head: HeadBytes, skipsDropped: boolean): readonly Header[] {
    const { entries } = lines;
    let found: Header[] | null = null;
    for (let index = 0; index < lines.count; index += 1) {
      const id = entries[index * STRIDE + NAME_ID] as number;
      if (skipsDropped && id === NAME.nominated) continue;
      const from = head.start + (entries[index * STRIDE + NAME_START] as number);
      const to = head.start + (entries[index * STRIDE + NAME_END] as number);
      const isNamed =
        (this.#lengths & (1 << (to - from))) !== 0 &&
        (this.#initials & (1 << (head.bytes[from] as number))) !== 0 &&
        this.#has(lines, index, head);
      if (!isNamed && (id === NAME.other || !this.#ids.includes(id))) continue;
      const { start, end } = valueRange(head.start, lines, index);
      const name = textOf(head.bytes, from, to).toLowerCase();
      (found ??= []).push([name, textOf(head.bytes, start, end)]);
    }
    return found ?? NONE;
  }

  #has(lines: HeaderLines, index: number, head: HeadBytes): boolean {
    for (const name of this.names) if (hasName(lines, index, head, name)) return true;
    return false;
  }
}

/** Punctuation matches any other punctuation, so a name that starts with it has all bits. */
function initialBitsOf(name: string): number {
  return /^[a-z0-9]/.test(name) ? 1 << name.charCodeAt(0) : -1;
}

const NONE: readonly Header[] = [];
