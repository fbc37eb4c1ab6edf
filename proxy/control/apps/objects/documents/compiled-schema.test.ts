import { expect, test } from "vitest";
import { z } from "zod";
import { SCHEMAS } from "./documents.ts";

test("Zod can compile the schema of machines, so that it does not fall back to its slower parser", () => {
  expect(() => z.compile(SCHEMAS.machines, { strict: true })).not.toThrow();
});
