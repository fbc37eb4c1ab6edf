/** Finds new copies of the shared mechanisms in `replica/base/` by their most common spelling. */
import { expect, test } from "vitest";
import { isCode, isTestCode, readTree, withoutComments } from "../support/source-tree.ts";

const COPIES = [
  { module: "bounded-map.ts", pattern: /\.size >=? .*\.delete\((?:oldest|.*\.keys\(\)\.next)/ },
  { module: "serial-task.ts", pattern: /\w = \w+\.catch\(\(\) => undefined\);/ },
  { module: "system-facts.ts", pattern: /process\.kill\(\w+, 0\)/ },
  {
    module: "text/json.ts",
    pattern:
      /JSON\.parse\(.*\s*\} catch.*\s*if \(error instanceof SyntaxError\) return (?:null|undefined)/,
  },
];

/** Neither the launcher's JavaScript nor the dashboard's browser code can import the shared modules. */
const product = readTree()
  .filter(({ path }) => isCode(path) && !isTestCode(path) && path.endsWith(".ts"))
  .filter(({ path }) => !path.includes("/dashboard/web/"))
  .map(({ path, text }) => ({ path, code: withoutComments(text, { strings: "keep" }) }));

test.each(COPIES)("no other file does the job of replica/base/$module", ({ module, pattern }) => {
  const found = product.filter(({ code }) => pattern.test(code)).map(({ path }) => path);
  const own = `replica/base/${module}`;
  expect(found.filter((path) => path !== own)).toEqual([]);
});
