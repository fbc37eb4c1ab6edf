import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, test } from "vitest";
import { encodeLineTable, LINE_TABLE_SUFFIX, sourceFrames } from "./line-table.ts";

test("sourceFrames finds the source line by a frame's line and column", async () => {
  const table = encodeLineTable([
    [{ column: 0, source: "a.ts", line: 7 }],
    [],
    [
      { column: 0, source: "b.ts", line: 90 },
      { column: 10, source: "a.ts", line: 3 },
    ],
  ]);
  const positions = [1, 2, 3].flatMap((line) => [10, 11].map((column) => ({ line, column })));
  expect(await translate(table, positions)).toEqual([
    "a.ts:7",
    "a.ts:7",
    "a.ts:7",
    "a.ts:7",
    "b.ts:90",
    "a.ts:3",
  ]);
});

test.each([
  ["missing", null],
  ["damaged", Buffer.from("not compressed")],
])("sourceFrames keeps the position in the chunk if the table is %s", async (_, table) => {
  expect(await translate(table, [{ line: 5, column: 1 }])).toEqual(["chunk.js:5"]);
});

async function translate(
  table: Buffer | null,
  positions: readonly { line: number; column: number }[],
): Promise<string[]> {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-lines-"));
  const chunk = join(directory.path, "chunk.js");
  if (table !== null) writeFileSync(chunk + LINE_TABLE_SUFFIX, table);
  const { href } = pathToFileURL(chunk);
  const frames = await sourceFrames(positions.map((one) => ({ function: "f", url: href, ...one })));
  return frames.map(({ url, line }) => `${url.split("/").at(-1)}:${line}`);
}
