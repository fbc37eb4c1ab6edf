import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { entryLine, headerLine, readUsageFile, TOTALS_FILE, type Totals } from "./usage-files.ts";

test("an entry has the layout of 0.1 unless it counts HTTP/3 or the cache, and all layouts add up", async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "patina-usage-"));
  const lines = [
    entryLine("a", [1, 2, 3, 4, 0, 0, 0]),
    entryLine("a", [10, 20, 30, 40, 5, 0, 0]),
    entryLine("a", [0, 0, 0, 0, 0, 6, 7]),
  ];
  expect(lines).toEqual(['["a",1,2,3,4]\n', '["a",10,20,30,40,5]\n', '["a",0,0,0,0,0,6,7]\n']);
  const path = join(directory.path, TOTALS_FILE);
  await writeFile(path, headerLine({ since: 1, merged: [] }) + lines.join(""));
  const totalsByApp = new Map<string, Totals>();
  await readUsageFile(path, totalsByApp);
  expect(totalsByApp.get("a")).toEqual([11, 22, 33, 44, 5, 6, 7]);
});
