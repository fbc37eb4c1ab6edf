import { mkdtempDisposableSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { IdleTimeout } from "#base/idle-timeout.ts";
import { untilTrue } from "#tests/support/request-fixture.ts";
import type { SourceUpdate } from "./source-update.ts";
import { SourceWorker } from "./source-worker.ts";

test("after its idle thread has exited, the file source holds new apps and reads only the changed file", async () => {
  const { path, worker, updates, onExit } = await startIdleSource();
  const hadThread: boolean[] = [];
  worker.on("message", () => hadThread.push(worker.hasThread));
  writeFileSync(join(path, "b.yaml"), "apps: [{ id: changed }]");
  await untilTrue(() => updates.length > 1 && !worker.hasThread);
  expect(hadThread[0]).toBe(false);
  expect(updates[0]?.unread).toEqual([{ apps: null, reason: null }]);
  expect(updates.flatMap(({ changed }) => [...changed.keys()])).toEqual(["b.yaml"]);
  expect(updates.flatMap(({ warnings }) => warnings)).toEqual([]);
  for (const { units } of updates) expect(units).toEqual(["a.yaml", "b.yaml"]);
  expect(updates.at(-1)).toMatchObject({ unread: [], currentWarnings: [expect.any(String)] });
  expect(onExit).not.toHaveBeenCalled();
});

test("a file source without a thread reports a missing directory, and removes files only once it is back", async () => {
  const { path, updates } = await startIdleSource();
  renameSync(path, `${path}.away`);
  await untilTrue(() => updates.at(-1)?.units === null);
  expect(updates.at(-1)?.problems).toEqual([expect.stringContaining("cannot read")]);
  rmSync(join(`${path}.away`, "a.yaml"));
  renameSync(`${path}.away`, path);
  await untilTrue(() => updates.at(-1)?.unread?.length === 0);
  expect(updates.at(-1)).toMatchObject({ units: ["b.yaml"], problems: [] });
});

async function startIdleSource() {
  const directory = mkdtempDisposableSync(join(tmpdir(), "patina-source-"));
  const { path } = directory;
  for (const name of ["a.yaml", "b.yaml", "skipped.txt"])
    writeFileSync(join(path, name), `apps: [{ id: ${name[0]} }]`);
  const worker = new SourceWorker(
    {
      settings: { source: "files", path, env: [], defaults: { limit_profile: "relaxed" } },
      host: { node: "one", region: "ams", address: "127.0.0.1" },
      published: [],
      machines: [],
    },
    new IdleTimeout(1),
  );
  onTestFinished(() => worker.terminate().then(() => directory.remove()));
  const onExit = vi.fn<() => void>();
  worker.on("exit", onExit);
  await untilTrue(() => !worker.hasThread);
  const updates: SourceUpdate[] = [];
  worker.on("message", (update: SourceUpdate) => updates.push(update));
  return { path, worker, updates, onExit };
}
