import { expect, test } from "vitest";
import { matchesOutput, parseSteps } from "./example-blocks.ts";

const block = (info: string, body: string): string => `\`\`\`${info}\n${body}\n\`\`\`\n`;

test("parseSteps returns shell and SQL blocks, and ignores skipped and illustrative ones", () => {
  const page = block("sh", "a") + block("sh skip", "b") + block("json", "{}") + block("sql", "c");
  expect(parseSteps(page)).toEqual([
    { kind: "sh", line: 1, text: "a\n", output: null },
    { kind: "sql", line: 10, text: "c\n", output: null },
  ]);
});

test("parseSteps attaches an output block to the command before it", () => {
  const page = block("sh background", "a") + block("text output", "one\n\ntwo");
  expect(parseSteps(page)).toMatchObject([{ kind: "background", output: ["one", "two"] }]);
});

test("parseSteps removes the indentation of a block inside a list", () => {
  const page = block("toml file=a.toml", "[a]\n  b = 1").replaceAll(/^(?=.)/gm, "   ");
  expect(parseSteps(page)).toMatchObject([{ path: "a.toml", text: "[a]\n  b = 1\n" }]);
});

test.each(["sh skipp", "text output", "toml file", "sql background"])(
  "parseSteps rejects a page that starts with the block type %s",
  (info) => {
    expect(() => parseSteps(block(info, "a"))).toThrow("line 1: the marker");
  },
);

test.each([
  [["a 1", "c ..."], true],
  [["c ...", "a 1"], false],
  [["a"], false],
  [["b", "b"], false],
  [["."], false],
])("matchesOutput with the expected lines %j returns %s", (expected, result) => {
  expect(matchesOutput("a   1\r\nb\nc 3\n", expected)).toBe(result);
});
