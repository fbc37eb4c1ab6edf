/** Tests that the summary of CI fails whenever a step did. */
import { spawnSync } from "node:child_process";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";

test.each([
  ["only passing tests", 0, ["passed", "skipped"], "1 passed, 0 failed"],
  ["failing tests", 1, ["passed", "failed", "failed"], "1 passed, 2 failed"],
  ["an error outside of any test", 1, ["passed"], "1 passed, 1 failed"],
  ["only skipped tests", 0, ["skipped"], "0 passed, 1 failed"],
  ["no report", 0, null, "0 passed, 1 failed"],
])("the summary of CI counts a stage with %s", (_, code, statuses, total) => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-summary-"));
  const assertionResults = statuses?.map((status) => ({ status, failureMessages: [] }));
  const testResults = [{ name: "a.test.ts", startTime: 0, endTime: 1, assertionResults }];
  writeFileSync(join(directory.path, "a.json"), statuses ? JSON.stringify({ testResults }) : "");
  writeFileSync(join(directory.path, "steps"), `lint 0 1 1 0 \ntest ${code} 9 4 2 a.json\n`);
  const args = [join(import.meta.dirname, "ci-summary.js"), directory.path];
  const { stdout, status } = spawnSync(process.execPath, args, { encoding: "utf8" });
  expect(stdout).toContain(`after 9 s, 6 s of CPU time\n${total}\n`);
  expect(status).toBe(total.endsWith(" 0 failed") ? 0 : 1);
});
