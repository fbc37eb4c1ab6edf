import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { PublishingFixture } from "../apps/objects/publishing-fixture.ts";
import { startSources, type SourcesOptions } from "./sources.ts";

test("an object that the first sync deletes is published again without an audit", async () => {
  await using host = await PublishingFixture.start();
  const stateFolder = fs.mkdtempSync(join(tmpdir(), "patina-sources-"));
  onTestFinished(() => fs.rmSync(stateFolder, { recursive: true }));
  const path = fs.mkdtempSync(join(stateFolder, "files-"));
  fs.writeFileSync(join(path, "a.json"), '{"id":"m","app":"shop","state":"started"}');
  const synced = Promise.withResolvers<void>();
  const intervals = vi.spyOn(globalThis, "setInterval");
  const sources = await startSources({
    config: {
      sources: { files: { path, env: [] } },
      sites: { limit_profile: "relaxed" },
      relay: { mode: "off" },
      replica: { node: "here", region: "" },
    },
    replica: {
      gossipAddress: "127.0.0.1:1",
      store: host.base.store,
      completeness: { isComplete: true },
    },
    stateFolder,
    synced: synced.promise,
    publisher: host.publisher,
    board: { setSource: () => undefined },
    log: createLogger({ level: "error", nowMs: () => 0, write: () => undefined }),
    metrics: { gauge: () => ({ set: () => undefined }) },
  } as unknown as SourcesOptions);
  // The audit must not repair the object.
  clearInterval(intervals.mock.results.at(-1)?.value as NodeJS.Timeout);
  intervals.mockRestore();
  try {
    const digest = () => host.publisher.origins.get("machines/m")?.claim?.digest;
    await expect.poll(digest, { timeout: 60_000 }).toBeTruthy();
    await host.api.json("POST", "/v1/transactions", ["DELETE FROM machines"]);
    synced.resolve();
    await expect.poll(() => host.ids(), { timeout: 60_000 }).toEqual(["m"]);
  } finally {
    await sources.stop();
  }
});
