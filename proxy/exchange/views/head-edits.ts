/** Collects the changes that filters make to a head before it is written. */
import { assert } from "#base/errors.ts";
import { headerKeyOf } from "#routing/rules/rule-request.ts";
import { textOf } from "../../http/core/bytes.ts";
import { dropHeader, type HeadBytes } from "../../http/core/header-edits.ts";
import type { HeaderLines } from "../../http/core/header-lines.ts";

export class HeadEdits {
  /** The added lines, each with its CRLF. */
  lines: Uint8Array = NO_LINES;
  #removed: string[] | null = null;
  #pinned: { readonly name: string; readonly line: Uint8Array }[] | null = null;

  /** The lines that survive reroutes. They are written before `lines`. */
  get pinnedLines(): Uint8Array {
    const pinned = this.#pinned;
    if (pinned === null) return NO_LINES;
    if (pinned.length > 1) return Buffer.concat(pinned.map(({ line }) => line));
    return pinned[0]?.line ?? NO_LINES;
  }

  /** Returns the values of a header after the edits, given its received values. */
  protected edited(name: string, received: string[]): string[] {
    const kept = this.#removed?.includes(name) === true ? [] : received;
    if (this.lines.length === 0) return kept;
    const added = Buffer.from(this.lines).toString("latin1").split("\r\n");
    const named = added.filter((line) => line.startsWith(`${name}: `));
    return [...kept, ...named.map((line) => line.slice(name.length + 2))];
  }

  /** Returns the added and pinned headers. */
  protected addedHeaders(): [name: string, value: string][] {
    const texts = [this.pinnedLines, this.lines].map((bytes) => textOf(bytes, 0, bytes.length));
    const lines = texts.join("").split("\r\n").slice(0, -1);
    return lines.map((line) => {
      const colonAt = line.indexOf(": ");
      return [line.slice(0, colonAt), line.slice(colonAt + 2)];
    });
  }

  /** Replaces the edits with those of `source`, except for the added lines with the `omitted` names. */
  copyEdits(source: HeadEdits, omitted: readonly string[] = []): void {
    this.lines = source.lines;
    this.#removed = source.#removed?.slice() ?? null;
    this.#pinned = source.#pinned?.slice() ?? null;
    for (const name of omitted) this.removeAdded(name);
  }

  /** Whether `addedHeaders` would return any. */
  protected get hasAdded(): boolean {
    return this.lines.length > 0 || this.#pinned !== null;
  }

  /** Removes the lines with this name that `addHeader` or `addHeaderLines` has added. */
  protected removeAdded(name: string): void {
    if (this.lines.length === 0) return;
    const added = Buffer.from(this.lines.buffer, this.lines.byteOffset, this.lines.length);
    const start = `${name}: `;
    if (!added.includes(start, 0, "latin1")) return;
    const lines = added.toString("latin1").split("\r\n");
    this.lines = Buffer.from(
      lines.filter((line) => !line.startsWith(start)).join("\r\n"),
      "latin1",
    );
  }

  pinHeader(name: string, value: string): void {
    (this.#pinned ??= []).push({ name, line: lineOf(name, value) });
  }

  unpinHeader(name: string, value: string): boolean {
    const wanted = lineOf(name, value);
    const at = this.#pinned?.findLastIndex(({ line }) => Buffer.compare(line, wanted) === 0) ?? -1;
    if (at >= 0) this.#pinned?.splice(at, 1);
    return at >= 0;
  }

  editedNames(): string[] {
    return [...(this.#removed ?? []), ...(this.#pinned ?? []).map(({ name }) => name)];
  }

  removeHeader(name: string): void {
    this.#pinned &&= this.#pinned.filter((pinned) => !isSameName(pinned.name, name));
    (this.#removed ??= []).push(name);
  }

  addHeader(name: string, value: string): void {
    this.addHeaderLines(lineOf(name, value));
  }

  addHeaderLines(lines: Uint8Array): void {
    this.lines = this.lines.length === 0 ? lines : Buffer.concat([this.lines, lines]);
  }

  /** Marks the removed headers in a parsed head, so that the writer omits them. */
  dropFrom(lines: HeaderLines, head: HeadBytes): void {
    if (this.#removed === null) return;
    for (const name of this.#removed) dropHeader(lines, head, name);
  }

  clearAdded(): void {
    this.lines = NO_LINES;
  }

  clear(): void {
    this.lines = NO_LINES;
    this.#removed = this.#pinned = null;
  }
}

export function assertHeaderValue(value: string): void {
  assert(!/[^\t -~\x80-\xff]/.test(value), "a header value contains only printable bytes");
}

/** Ignores punctuation, as `hasName` does for received headers. */
function isSameName(one: string, other: string): boolean {
  return one.length === other.length && (one === other || headerKeyOf(one) === headerKeyOf(other));
}

function lineOf(name: string, value: string): Uint8Array {
  if (name === last.name && value === last.value) return last.line;
  assertHeaderValue(value);
  last = { name, value, line: Buffer.from(`${name}: ${value}\r\n`, "latin1") };
  return last.line;
}

/** The line that was encoded last. Filters often add the same one to each request, and never modify it. */
let last = { name: "", value: "", line: Buffer.from(": \r\n") };

const NO_LINES = new Uint8Array(0);
