/**
 * Tests the source scanner. If it missed something, the rules in tidy.test.ts would pass without
 * checking it.
 */
import { expect, test } from "vitest";
import {
  commentsOf,
  hasHeader,
  importsOf,
  unexplainedNumbers,
  withoutComments,
  type SourceFile,
} from "./source-tree.ts";

test("importsOf finds every form of import and resolves its target", () => {
  const found = importsOf(
    file("proxy/http1/client-connection.ts", [
      'import { readFileSync } from "node:fs";',
      "import type {",
      "  One,",
      '} from "../types.ts";',
      'import "./side-effect.ts";',
      'export { two } from "#base/errors.ts";',
      'const late = await import("./late.ts");',
      'const url = new URL("./worker.ts", import.meta.url);',
      '// import { not } from "./comment.ts";',
    ]),
  );
  expect(found.map(({ target, isTypeOnly }) => [target, isTypeOnly])).toEqual([
    [null, false],
    ["proxy/types.ts", true],
    ["replica/base/errors.ts", false],
    ["proxy/http1/side-effect.ts", false],
    ["proxy/http1/late.ts", false],
    ["proxy/http1/worker.ts", false],
  ]);
});

test("the tokenizer distinguishes comments, strings, templates and regular expressions", () => {
  const text = 'a("// no"); /* Date */ const r = /[/"]/g; // Date\nb = `${c("`")} Date` / 2; Date';
  expect(withoutComments(text, { strings: "keep" }).match(/Date/g)).toHaveLength(2);
  expect(withoutComments(text, { strings: "blank" }).match(/Date/g)).toHaveLength(1);
  expect(withoutComments(text, { strings: "blank" })).toHaveLength(text.length);
  expect(commentsOf(text).replaceAll(/\s+/g, " ").trim()).toBe("/* Date */ // Date");
});

test("unexplainedNumbers reports an exported number unless it or its group has a doc comment", () => {
  const found = unexplainedNumbers(
    file("routing/pick/pick.ts", [
      "/** Milliseconds. */",
      "export const ONE = 1;",
      "export const TWO = 2;",
      "",
      "export const BARE = 3_000;",
      "const inner = 3;",
      "export interface Plain {}",
    ]),
  );
  expect(found).toEqual(["routing/pick/pick.ts:5 BARE"]);
});

test("hasHeader requires a comment before the first line of code", () => {
  expect(hasHeader(file("a.ts", ["#!/usr/bin/env node", "// @ts-check", "/** What. */"]))).toBe(
    true,
  );
  expect(hasHeader(file("a.ts", ['import "./b.ts";', "/** What. */"]))).toBe(false);
  expect(hasHeader(file("a.sql", ["CREATE TABLE t (id TEXT);"]))).toBe(false);
});

function file(path: string, lines: string[]): SourceFile {
  return { path, text: lines.join("\n"), lines };
}
