import * as fc from "fast-check";
import { expect, test } from "vitest";
import { isWithin } from "#routing/rules/request-path.ts";
import { awkwardPaths, readingsOf } from "#routing/rules/server-models-fixture.ts";
import { LimitedPath, type LimitPrefix, limitPrefixOf } from "./limited-path.ts";

test("a path counts against a limit if any server reads it as below the limit's prefix", async () => {
  const property = fc.property(awkwardPaths, fc.constantFrom("/a", "/a/b"), (path, prefix) => {
    const isBelow = [...readingsOf(path)].some((one) => isWithin(one, prefix));
    return !isBelow || counts(path, prefix);
  });
  await fc.assert(property, { seed: 1, numRuns: 2_000 });
});

test.each(["/a/login", "/a//login", "/a/../b", "//a/b", "/a;b%2Fc", "/logins%3B"])(
  "%s does not count against a limit on /login",
  (path) => expect(counts(path, "/login")).toBe(false),
);

test.each(["/LOGIN", "/Login/x", "/a/../LOGIN"])("%s counts against a limit on /logIn", (path) =>
  expect(counts(path, "/logIn")).toBe(true),
);

function counts(path: string, prefix: string): boolean {
  return new LimitedPath(path).mayBeWithin(limitPrefixOf(prefix) as LimitPrefix);
}
