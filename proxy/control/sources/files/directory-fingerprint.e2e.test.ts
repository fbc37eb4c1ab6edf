import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { beforeEach, expect, test } from "vitest";
import { fingerprintDirectory } from "./directory-fingerprint.ts";

let root: string;
const write = (name: string): void => fs.appendFileSync(join(root, name), "x");
const link = (target: string, name: string): void => fs.symlinkSync(target, join(root, name));
const fingerprint = () => fingerprintDirectory(root, [join(root, "ca.pem")]);

beforeEach(() => {
  root = fs.mkdtempSync(join(tmpdir(), "patina-fingerprint-"));
  fs.mkdirSync(join(root, "team"));
  for (const name of ["team/a.yaml", ".target", "ca.pem", "notes.txt"]) write(name);
  link(".target", "linked.yaml");
  return () => fs.rmSync(root, { recursive: true });
});

test.each([
  ["team/a.yaml", true],
  ["new.yaml", true],
  ["new.txt", true],
  [".target", true],
  ["ca.pem", true],
  ["notes.txt", false],
  [".a.yaml.swp", false],
])("a write to %s changes the directory's fingerprint: %s", async (name, isChange) => {
  const before = await fingerprint();
  write(name);
  expect((await fingerprint()) !== before).toBe(isChange);
});

test.each([
  ["a broken link", () => link("missing", "other")],
  ["a cycle of links", () => link(".", "self")],
  ["many files", () => Array.from({ length: 40 }, (_, at) => write(`${at}.yaml`))],
])("a directory with %s has no fingerprint", async (_, change) => {
  change();
  expect(await fingerprint()).toBeNull();
});
