import { existsSync, mkdirSync, mkdtempSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { claimFilling } from "#scripts/setup/compile-cache.js";
import { pruneCompileCache } from "#scripts/setup/package-cache.js";

test("the compile cache is refilled after a source file is changed or added, but not for a test file", () => {
  const { folder, root } = checkout();
  const claims = (): boolean[] => [1, 2].map(() => claimFilling({ folder, root, isDev: false }));
  expect(claims()).toEqual([true, false]);
  utimesSync(join(root, "proxy", "core", "a.ts"), 1, 1);
  expect(claims()).toEqual([true, false]);
  writeFileSync(join(root, "routing", "b.ts"), "");
  expect(claims()).toEqual([true, false]);
  writeFileSync(join(root, "routing", "b.test.ts"), "");
  expect(claims()).toEqual([false, false]);
});

test("a checkout refills a compile cache that it did not create only for `dev`", () => {
  const { folder, root } = checkout();
  mkdirSync(folder);
  expect(claimFilling({ folder, root, isDev: false })).toBe(false);
  expect(claimFilling({ folder, root, isDev: true })).toBe(true);
  expect(claimFilling({ folder, root, isDev: true })).toBe(false);
});

test("an installation deletes old entries of the compile cache once, and keeps recent ones", () => {
  const { folder: directory, root } = checkout();
  writeFileSync(join(root, "package.json"), "{}");
  mkdirSync(join(directory, "v26"), { recursive: true });
  const [old, recent] = [join(directory, "v26", "old"), join(directory, "v26", "recent")];
  for (const path of [old, recent]) writeFileSync(path, "");
  utimesSync(old, 1, 1);
  pruneCompileCache({ directory, root });
  expect([old, recent].map((path) => existsSync(path))).toEqual([false, true]);
  utimesSync(recent, 1, 1);
  pruneCompileCache({ directory, root });
  expect(existsSync(recent)).toBe(true);
});

function checkout(): { readonly folder: string; readonly root: string } {
  const root = mkdtempSync(join(tmpdir(), "patina-checkout-"));
  onTestFinished(() => rmSync(root, { recursive: true }));
  for (const name of ["proxy", "replica", "routing", "watchdog"]) {
    mkdirSync(join(root, name, "core"), { recursive: true });
    writeFileSync(join(root, name, "core", "a.ts"), "");
  }
  return { folder: join(root, "cache"), root };
}
