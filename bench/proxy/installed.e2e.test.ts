import { expect, test } from "vitest";
import { versionOf } from "./installed.ts";

test("versionOf distinguishes a working, a missing and a broken program", () => {
  expect(versionOf(process.execPath, "--version")).toBe(process.versions.node);
  expect(versionOf("patina-missing-program", "--version")).toBeNull();
  expect(() => versionOf(process.execPath, "--unknown-flag")).toThrow(/failed.*bad option/);
});
