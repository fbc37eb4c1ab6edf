import { expect, onTestFinished, test } from "vitest";
import { StoreFolder, write } from "../store/store-fixture.ts";
import { readTableSnapshot } from "./table-snapshot-fixture.ts";

test.each([
  ["'text'"],
  ["x'1331'"],
  ["hex(zeroblob(5000))"],
  ["NULL"],
  ["'a' || char(0, 34, 955)"],
  ["0.1 + 0.2"],
])("reading selected columns returns the same rows as reading all, if one value is %s", (value) => {
  const folder = new StoreFolder();
  onTestFinished(() => folder.remove());
  const numbers =
    "WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < 2100)";
  write(
    folder.open("a"),
    `${numbers} INSERT INTO t (id, a) SELECT 'k' || i, iif(i = 1500, ${value}, 'v') FROM n`,
  );
  const read = (columns = {}) =>
    readTableSnapshot(folder.options("a").path, ["t"], { columns })?.rows;
  expect(read()).toHaveLength(2_100);
  expect(read({ t: ["a", "b", "absent"] })).toEqual(read());
});
