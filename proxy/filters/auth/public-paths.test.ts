import * as fc from "fast-check";
import { test } from "vitest";
import { isWithin } from "#routing/rules/request-path.ts";
import { awkwardPaths, readingsOf } from "#routing/rules/server-models-fixture.ts";
import { isPublic, isPublicAsWritten, normalizeTarget } from "./public-paths.ts";

test("every server reads a forwarded public path as below its prefix", async () => {
  const property = fc.property(awkwardPaths, (rest) => {
    const path = `/a${rest}`;
    if (!isPublic(["/a"], path)) return true;
    const forwarded = isPublicAsWritten(["/a"], path) ? path : (normalizeTarget(path) ?? "");
    return [...readingsOf(forwarded)].every((one) => isWithin(one, "/a"));
  });
  await fc.assert(property, { seed: 1, numRuns: 2_000 });
});
