import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { readNodeVersion } from "./host-processes.ts";

test("readNodeVersion finds the version in the executable of the pinned Node", () => {
  expect(readNodeVersion(process.execPath)).toBe(process.versions.node);
});

test("readNodeVersion finds a version that crosses the end of a chunk", () => {
  for (let before = 0; before < 48; before += 1) {
    const content = `${"\0".repeat(2 ** 20 - 24 + before)}node.js/v26.10.12\0`;
    expect(readNodeVersion(writeTemporary(content))).toBe("26.10.12");
  }
});

test("readNodeVersion returns null for a file without a version", () => {
  expect(readNodeVersion(writeTemporary("#!/bin/sh\n"))).toBeNull();
});

function writeTemporary(content: string): string {
  const directory = mkdtempSync(join(tmpdir(), "patina-executable-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  writeFileSync(join(directory, "node"), content);
  return join(directory, "node");
}
