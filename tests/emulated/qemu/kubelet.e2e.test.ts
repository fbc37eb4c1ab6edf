/** Runs the container image and the Helm chart on a real kubelet. Only `npm run test:qemu` runs this test. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { buildSnapshot } from "../../install/snapshot-fixture.ts";
import { runSandboxed } from "../../peers/kubernetes/sandboxed.ts";
import { saveImages } from "./container-images.ts";
import { Guest, GUEST_LIMIT_MS } from "./guest.ts";
import { NODE_PACKAGES } from "./kubernetes-node.ts";

test.runIf(process.env["PATINA_TEST_QEMU"] === "1")(
  "on a real kubelet, the chart's pod serves an Ingress, and returns after a deletion and a crash",
  { timeout: 4 * GUEST_LIMIT_MS },
  async ({ onTestFinished, signal }) => {
    const folder = mkdtempSync(join(tmpdir(), "patina-kubelet-"));
    onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
    const { archive } = await buildSnapshot(folder);
    const images = await saveImages(archive, folder);
    // The sandbox cannot reach Debian's mirrors.
    await Guest.ensureRoot(NODE_PACKAGES);
    const scenario = join(import.meta.dirname, "kubelet-scenario.ts");
    const onOutput = (text: string): void => void process.stderr.write(text);
    const { code } = await runSandboxed([scenario, images], { signal, onOutput });
    expect(code).toBe(0);
  },
);
