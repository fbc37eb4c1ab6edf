import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { HOUR_MS } from "#base/text/duration.ts";
import { HostRegistry } from "./host-registry.ts";
import { recordOf } from "../record-fixture.ts";

test("a merge does not restore a deleted record while another signer may still wait for its expiry", async () => {
  vi.useFakeTimers({ toFake: ["performance"] });
  onTestFinished(() => void vi.useRealTimers());
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-registry-"));
  const registry = new HostRegistry(directory.path);
  const hosts = [1, 2].map((at) => ({ ...recordOf(`w${at}`, at), expireAfterMs: 24 * HOUR_MS }));
  await registry.adopt(hosts);
  for (const { id } of hosts) {
    vi.advanceTimersByTime(23 * HOUR_MS);
    await registry.forget(id);
  }
  await registry.merge({ hosts, removed: [], statements: [] });
  expect((await registry.list()).hosts).toEqual([]);
});
