/** Enforces that Patina's own SQL uses the reserved names of the built-in tables. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { OWN_TABLES } from "#replica/store/schema/own-tables.ts";

const ROOT = join(import.meta.dirname, "../..");
const PLAIN_NAME = new RegExp(
  String.raw`\b(?:(?:FROM|JOIN|INTO|UPDATE)\s+"?|watchTable\(\s*")(?:${[...OWN_TABLES].join("|")})\b`,
  "g",
);
const EXCEPTIONS = [
  // The examples in the help, and the demo's own cluster, have no user tables.
  /^cli\/(?:commands\/definitions|demo)\//,
  // It falls back to the plain name for a release without reserved names.
  /^cli\/commands\/monitor\/status\.ts$/,
  /(?:\.test|-fixture|-suite)\.ts$/,
];

test("no SQL of the product names a built-in table that a user's table can replace", () => {
  const paths = globSync("{cli,scripts,proxy,replica,routing,watchdog}/**/*.ts", {
    cwd: ROOT,
  }).filter((path) => !EXCEPTIONS.some((pattern) => pattern.test(path)));
  expect(paths.length).toBeGreaterThan(0);
  const found = paths.flatMap((path) =>
    (readFileSync(join(ROOT, path), "utf8").match(PLAIN_NAME) ?? []).map(
      (use) => `${path}: ${use}`,
    ),
  );
  expect(found).toEqual([]);
});
