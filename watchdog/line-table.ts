/**
 * Translates the stack frames of the bundled package to source files and lines. The build writes a line table
 * next to each chunk. Decoding a complete source map would need more memory than the watchdog's thread has.
 *
 * A table is compressed text. Its first row lists the sources as JSON, and row N describes the chunk's line N
 * with entries of the form `COLUMN,SOURCE,LINE`. `SOURCE` and `LINE` are relative to the previous entry.
 */
import { readFile } from "node:fs/promises";
import type * as Zlib from "node:zlib";
import type { StackFrame } from "./types.ts";

export const LINE_TABLE_SUFFIX = ".lines";

/** The column at which a source line begins in a chunk's line. Columns start at 0, and lines at 1. */
export interface LineStart {
  readonly column: number;
  readonly source: string;
  readonly line: number;
}

/** Returns the line table for a chunk, given the starts in each of its lines. */
export function encodeLineTable(startsByLine: readonly (readonly LineStart[])[]): Buffer {
  const sources = [...new Set(startsByLine.flat().map(({ source }) => source))];
  let last = { source: 0, line: 0 };
  const rows = startsByLine.map((starts) => {
    const entries = starts.map(({ column, source, line }) => {
      const before = last;
      last = { source: sources.indexOf(source), line };
      return [column, last.source - before.source, line - before.line].join();
    });
    return entries.join(" ");
  });
  return zlib().brotliCompressSync([JSON.stringify(sources), ...rows].join("\n"));
}

/**
 * Returns the frames with the paths and lines of their sources, and 1 as the column. A frame is unchanged
 * if its file has no readable table, as in a checkout.
 */
export async function sourceFrames(frames: readonly StackFrame[]): Promise<StackFrame[]> {
  const rowsByUrl = new Map<string, readonly string[] | null>();
  for (const { url } of frames) if (!rowsByUrl.has(url)) rowsByUrl.set(url, await readRows(url));
  return frames.map((frame) => {
    const rows = rowsByUrl.get(frame.url);
    return rows ? translate(frame, rows) : frame;
  });
}

async function readRows(url: string): Promise<string[] | null> {
  if (!url.startsWith("file:") || !url.endsWith(".js")) return null;
  try {
    const table = await readFile(new URL(url + LINE_TABLE_SUFFIX));
    return zlib().brotliDecompressSync(table).toString().split("\n");
  } catch {
    // The position in the chunk is better than no report.
    return null;
  }
}

function translate(frame: StackFrame, [header = "[]", ...rows]: readonly string[]): StackFrame {
  let source = 0;
  let line = 0;
  for (const [index, row] of rows.slice(0, frame.line).entries()) {
    for (const entry of row === "" ? [] : row.split(" ")) {
      const [column = 0, sourceStep = 0, lineStep = 0] = entry.split(",").map(Number);
      if (index + 1 === frame.line && column >= frame.column) break;
      source = source + sourceStep;
      line = line + lineStep;
    }
  }
  const url = (JSON.parse(header) as string[])[source];
  return url === undefined || line === 0 ? frame : { ...frame, url, line, column: 1 };
}

/** Loads zlib on demand, because most processes never write a report. */
function zlib(): typeof Zlib {
  return process.getBuiltinModule("node:zlib");
}
