import { expect, test } from "vitest";
import { CopyDetector } from "./copy-detector.ts";

test("an agent is a copy only if its rejections outlast a crashed agent's lease, and then stays one", () => {
  const detector = new CopyDetector();
  for (const nowMs of [0, 10_000]) detector.rejected(nowMs);
  detector.accepted();
  detector.rejected(60_000);
  expect(detector.isCopy).toBe(false);
  detector.rejected(75_000);
  detector.accepted();
  expect(detector.isCopy).toBe(true);
});
