import { expect, test } from "vitest";
import { dependenceOf } from "./row-dependence.ts";

const TABLES = new Map(["apps", "checks"].map((name) => [name, { name, keys: [{ name: "id" }] }]));

test.each([
  ["INSERT INTO apps (id, name) VALUES ('one', 'checks')", "none"],
  ["INSERT INTO apps (id, checks) VALUES (?, ?)", "none"],
  ["UPDATE apps SET name = ?, checks = ? WHERE id = ?", "key"],
  ["INSERT INTO apps SELECT id FROM local, checks", "scan"],
])("dependenceOf classifies %s as %s", (sql, dependence) => {
  expect(dependenceOf(sql, TABLES as never)).toBe(dependence);
});
