import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { readSchemaFolder } from "./schema-folder.ts";

let folder: string;

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "patina-schema-"));
});

afterEach(() => {
  rmSync(folder, { recursive: true, force: true });
});

test("readSchemaFolder reads .sql files in any letter case and skips editor and macOS metadata files", () => {
  for (const name of ["b.sql", "ORDERS.SQL", "._b.sql", ".#b.sql", "notes.txt", "b.sql~"]) {
    writeFileSync(join(folder, name), `-- ${name}`);
  }
  expect(readSchemaFolder(folder)).toEqual([
    { name: join(folder, "ORDERS.SQL"), text: "-- ORDERS.SQL" },
    { name: join(folder, "b.sql"), text: "-- b.sql" },
  ]);
});

test("readSchemaFolder reads a single file with any extension and strips its byte-order mark", () => {
  for (const name of ["shop.SQL", "shop.ddl"]) {
    const path = join(folder, name);
    writeFileSync(path, "\uFEFF-- shop");
    expect(readSchemaFolder(path)).toEqual([{ name: path, text: "-- shop" }]);
  }
});

test("readSchemaFolder rejects a UTF-16 file with its path and the reason", () => {
  const path = join(folder, "wide.sql");
  writeFileSync(path, "\uFEFF-- shop", "utf16le");
  expect(() => readSchemaFolder(folder)).toThrow(
    `${path}: the file is encoded as UTF-16 or UTF-32; save it as UTF-8`,
  );
});
