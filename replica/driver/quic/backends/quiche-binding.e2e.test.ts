import { execFile } from "node:child_process";
import { mkdtempDisposableSync, readdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { describe, expect, test } from "vitest";
import { http3AddonPath } from "#scripts/setup/paths.js";
import { createTestCertificates, HAS_QUICHE } from "../transport-fixture.ts";
import type { ThreadPlan, ThreadReport } from "./threads-fixture.ts";

const certificates = await createTestCertificates();
const addonPath = http3AddonPath();
const QUICHE = { engine: "quiche", leaks: false, events: [] };
const NGTCP2 = { engine: "ngtcp2", leaks: false, events: ["quiche-unavailable"] };

describe.runIf(HAS_QUICHE)("quiche's binding", () => {
  test("frees packets in threads that replace its first one, and leaves no file behind", async () => {
    using directory = mkdtempDisposableSync(join(tmpdir(), "patina-test-"));
    expect(await runThreads({ threads: 3 }, directory.path)).toEqual([QUICHE, QUICHE, QUICHE]);
    expect(readdirSync(directory.path)).toEqual([]);
  });

  test("still frees packets in its first thread after another thread has exited", async () => {
    expect(await runThreads({ threads: 2, keepsFirst: true })).toEqual([QUICHE, QUICHE, QUICHE]);
  });

  test("is loaded eight times in a process, and later threads use ngtcp2", async () => {
    const reports = await runThreads({ threads: 9, addonPath });
    expect(reports).toEqual([...Array.from({ length: 8 }, () => QUICHE), NGTCP2]);
  });

  test("is replaced by ngtcp2 if it cannot be copied", async () => {
    expect(await runThreads({ threads: 2, addonPath }, "/nonexistent")).toEqual([QUICHE, NGTCP2]);
  });

  // Once a release of the binding no longer leaks here, the copies can be removed.
  test("is shared with a warning, and leaks, if it can neither be copied nor replaced", async () => {
    const reports = await runThreads({ threads: 2, addonPath, backend: "quiche" }, "/nonexistent");
    expect(reports).toEqual([QUICHE, { ...QUICHE, leaks: true, events: ["quiche-shared"] }]);
  });
});

async function runThreads(
  plan: Omit<ThreadPlan, "certificates">,
  temporaryDirectory = tmpdir(),
): Promise<ThreadReport[]> {
  const script = join(import.meta.dirname, "threads-fixture.ts");
  const args = ["--expose-gc", script, JSON.stringify({ ...plan, certificates })];
  const env = { ...process.env, TMPDIR: temporaryDirectory };
  const { stdout } = await promisify(execFile)(process.execPath, args, { env });
  return JSON.parse(stdout) as ThreadReport[];
}
