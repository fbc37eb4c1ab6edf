import { expect, test } from "vitest";
import { progressText } from "./progress.ts";

const MIB = 1024 * 1024;

test.each([
  { step: { total: 285 * MIB, bytes: 120 * MIB }, text: "packing: 120.0 MiB of 285.0 MiB, 42 %" },
  // A file can grow beyond its estimated size.
  { step: { total: 10, bytes: 20 }, text: "packing: 1 KiB of 1 KiB, 100 %" },
  { step: { total: 0, bytes: 0 }, text: "packing: 0 KiB of 0 KiB, 100 %" },
  { step: { total: null, bytes: 0 }, text: "packing: 12 s" },
])("progressText formats a step as $text", ({ step, text }) => {
  expect(progressText({ name: "packing", elapsedMs: 12_345, ...step })).toBe(text);
});
