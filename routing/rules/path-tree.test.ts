import * as fc from "fast-check";
import { expect, test } from "vitest";
import { PathTree } from "./path-tree.ts";

test("PathTree finds the same longest prefix as a linear search", async () => {
  // A hyphen sorts before the slash, and a letter after it.
  const paths = fc.string({ unit: fc.constantFrom("-", "/", "a"), maxLength: 4 });
  const property = fc.property(fc.array(paths, { size: "medium" }), paths, (stored, path) => {
    const tree = new PathTree(new Map(stored.map((one) => [`${one}/`, one])));
    const prefixes = stored.filter((one) => `${path}/`.startsWith(`${one}/`));
    expect(tree.longestPrefixOf(path)?.value).toBe(prefixes.toSorted().at(-1));
  });
  await fc.assert(property, { seed: 1, numRuns: 3_000 });
});
