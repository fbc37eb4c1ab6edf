/**
 * Shrinks a chunk, whose text counts towards the package's size and stays in the memory of every thread that
 * loads it. Functions and classes keep their names for stack traces. Statements stay on separate lines,
 * because Node prints the entire line at which an uncaught exception was thrown.
 */
import { SourceMap, type SourceMapPayload } from "node:module";
import { minifySync } from "rolldown/utils";
import type { LineStart } from "#watchdog/line-table.ts";

type Mappings = Pick<SourceMapPayload, "sources" | "mappings">;

/** Returns the chunk's new text, and the origins of each of its lines according to `sourceMap`. */
export function compactChunk(
  code: string,
  sourceMap: Mappings,
): { readonly text: string; readonly startsByLine: LineStart[][] } {
  const minified = minifySync("chunk.js", hidePrivateMethods(code), {
    module: true,
    compress: false,
    mangle: { keepNames: true },
    sourcemap: true,
  });
  if (minified.errors.length > 0 || minified.map === undefined) {
    throw new Error(`a chunk cannot be minified: ${minified.errors[0]?.message}`);
  }
  const maps = { minified: parse(minified.map), bundled: parse(sourceMap) };
  const lines: string[] = [];
  const startsByLine: LineStart[][] = [];
  for (const [row, text] of minified.code.replaceAll(HIDDEN_HASH, "#").split("\n").entries()) {
    let from = 0;
    startsByLine.push([]);
    for (const start of startsIn(text, row, maps)) {
      // A line break before a token changes nothing after these characters.
      if (/[;{]/.test(text.charAt(start.column - 1))) {
        lines.push(text.slice(from, start.column));
        startsByLine.push([]);
        from = start.column;
      }
      startsByLine.at(-1)?.push({ ...start, column: start.column - from });
    }
    lines.push(text.slice(from));
  }
  return { text: toAscii(lines.join("\n")), startsByLine };
}

/** Disguises the names of private methods as public ones, because the minifier has no option to keep them. */
function hidePrivateMethods(code: string): string {
  if (code.includes(HIDDEN_HASH)) throw new Error(`a chunk contains the character ${HIDDEN_HASH}`);
  const called = new Set(code.match(/#\w+(?=\()/g));
  return code.replace(/#\w+/g, (name) => (called.has(name) ? HIDDEN_HASH + name.slice(1) : name));
}

/** Yields the tokens of a minified line that are from another source line than the previous token. */
function* startsIn(
  text: string,
  row: number,
  maps: Readonly<Record<"minified" | "bundled", SourceMap>>,
): Generator<LineStart> {
  let last: LineStart | undefined;
  for (const { index: column } of text.matchAll(/[\w$#]+/g)) {
    const token = maps.minified.findEntry(row, column);
    // A word within a string has no mapping of its own.
    if (
      !("originalLine" in token) ||
      token.generatedLine !== row ||
      token.generatedColumn !== column
    )
      continue;
    const origin = maps.bundled.findEntry(token.originalLine, token.originalColumn);
    if (!("originalLine" in origin)) continue;
    const source = origin.originalSource;
    const line = origin.originalLine + 1;
    if (source !== last?.source || line !== last.line) yield (last = { column, source, line });
  }
}

function parse({ sources, mappings }: Mappings): SourceMap {
  return new SourceMap({ sources, mappings } as SourceMapPayload);
}

/** Escapes other characters, any of which makes V8 store the whole text in two bytes per character. */
function toAscii(code: string): string {
  return code.replace(
    /[\u0080-\uffff]/g,
    (one) => `\\u${one.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}

/** A letter that stands in for `#`, and leaves the columns unchanged. */
const HIDDEN_HASH = "\u01c2";
