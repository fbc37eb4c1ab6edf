import { expect, test } from "vitest";
import { parse } from "yaml";
import { parseFile } from "./files/file-formats.ts";
import { parseObjects } from "./kubernetes/migration/cluster-objects.ts";
import { readYaml } from "./yaml-documents.ts";

const TOO_LARGE = "expand to more than 5 million values";
const listOf = (count: number, itemAt: (at: number) => string): string[] =>
  Array.from({ length: count }, (_, at) => itemAt(at));
const mappingOf = (keys: number): string => `{${listOf(keys, (at) => `k${at}: v`).join(", ")}}`;

/** Returns templates of which each merges the previous one `uses` times. */
function nestedMerges({ keys = 300, levels = 11, uses = 9 } = {}): string {
  const merges = (at: number): string => listOf(uses, () => `*a${at}`).join(", ");
  const lines = listOf(levels, (at) => `x-${at + 1}: &a${at + 1} {<<: [${merges(at)}]}`);
  return [`x-0: &a0 ${mappingOf(keys)}`, ...lines, ""].join("\n");
}

test.each([
  ["nested merges", nestedMerges()],
  ["a long chain of merges", nestedMerges({ keys: 100, levels: 400, uses: 1 })],
  ["copies of a long string", `a: &a ${"x".repeat(200_000)}\nb: [${"*a, ".repeat(1_000)}]`],
  ["documents that are each within the limit", `---\n${nestedMerges({ levels: 3 })}`.repeat(9)],
])("readYaml rejects %s", (_title, text) => {
  expect(readYaml(text)).toMatchObject({ error: { message: expect.stringContaining(TOO_LARGE) } });
});

test("comments do not raise the limit of a site file or of check-ingresses", () => {
  const text = `${nestedMerges()}#${"x".repeat(4_000_000)}\n`;
  expect(parseFile(Buffer.from(text), "yaml")).toMatchObject({
    error: { position: { line: 5 }, message: expect.stringContaining(TOO_LARGE) },
  });
  expect(() => parseObjects(`%YAML 1.1\n---\n${text}`)).toThrow(TOO_LARGE);
});

test("readYaml accepts a template that 5,000 objects merge", () => {
  const read = readYaml(`a: &a ${mappingOf(20)}\nb:\n${"- <<: *a\n".repeat(5_000)}`);
  const a: unknown = parse(mappingOf(20));
  expect(read.ok && read.value[0]?.value).toEqual({ a, b: Array.from({ length: 5_000 }, () => a) });
});

test.each([
  "a: &x 1\nb: *x\nc: &x [2, 3]\nd: *x",
  "a: &a {k: 1, l: 1}\nb: &b {k: 2, m: 2}\nc: {l: 3, <<: [*a, *b], m: 3}",
  "a: &list [{k: 1}, {l: 2}]\nb: {<<: *list}",
  "a: {<<: &a {k: &k 1}, <<: {l: 2}}\nb: *a\nc: *k",
  "a: &key name\n*key : 1\nb: &none\nc: *none",
  "a: &a !!set {x, y}\nb: *a\nc: &c !!omap [k: 1]\nd: *c",
  '"<<": text\n__proto__: &a {k: 1}\nb: *a',
])("readYaml resolves %j as the library does", (text) => {
  const read = readYaml(text);
  expect(read.ok && read.value[0]?.value).toEqual(parse(text, { merge: true }));
});

test.each([
  ["a: 1\na: 2", 5, 'the key "a" is repeated'],
  ["a: &a [*a]", 7, "is inside the value"],
  ["a: &a 1\n---\nb: *a", 15, "no anchor has that name"],
  ["a: {{x}}", 4, "a key cannot be a list or a mapping"],
  ["a: {<<: 1}", 0, "Merge sources must be maps"],
])("readYaml rejects %j at offset %i", (text, offset, message) => {
  expect(readYaml(text)).toMatchObject({
    error: { offset, message: expect.stringContaining(message) },
  });
});
