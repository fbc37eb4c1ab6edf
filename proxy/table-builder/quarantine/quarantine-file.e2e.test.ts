import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { NO_QUARANTINE } from "#routing/quarantine/quarantine.ts";
import { readQuarantine, writeQuarantine } from "./quarantine-file.ts";

test("the quarantine file stores the processed stall reports under the key that released versions use", async () => {
  const directory = mkdtempSync(join(tmpdir(), "patina-quarantine-file-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const state = { ...NO_QUARANTINE, processedStalls: ["20260101T000000000Z-12-main"] };
  await writeQuarantine(directory, state);
  const stored: unknown = JSON.parse(readFileSync(join(directory, "quarantine.json"), "utf8"));
  expect(stored).toMatchObject({ judged: state.processedStalls });
  expect(stored).not.toHaveProperty("processedStalls");
  expect(readQuarantine(directory, (file) => expect.unreachable(file))).toEqual(state);
});
