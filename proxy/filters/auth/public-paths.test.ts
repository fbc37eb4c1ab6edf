import fc from "fast-check";
import { expect, test } from "vitest";
import { isWithin } from "../../../routing/rules/request-path.ts";
import { awkwardPaths, readingsOf } from "../../../routing/rules/server-models-fixture.ts";
import { isPublic, isPublicAsWritten, normalizeTarget } from "./public-paths.ts";

test("every server reads a forwarded public path as below its prefix", () => {
  const property = fc.property(awkwardPaths, (rest) => {
    const path = `/a${rest}`;
    if (!isPublic(["/a"], path)) return true;
    const forwarded = isPublicAsWritten(["/a"], path) ? path : (normalizeTarget(path) ?? "");
    return [...readingsOf(forwarded)].every((one) => isWithin(one, "/a"));
  });
  expect(fc.check(property, { seed: 1, numRuns: 2_000 }).counterexample).toBeNull();
});
