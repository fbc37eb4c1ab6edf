/** Tests the usage baselines with real usage files, and the deletion records of a real store. */
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { newDeletionId } from "#model/rows/app-deletions.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import { errorLog, recordersOf } from "../../../usage/usage-fixture.ts";
import { allocateUsage } from "../../../usage/usage-layout.ts";
import { UsageSaver } from "../../../usage/usage-saver.ts";
import { UsageService } from "../../../usage/usage-service.ts";
import { deletionLogOf } from "./deletion-log.ts";

let api: ApiFixture;
let directory = "";
let path = "";

beforeEach(async () => {
  api = await ApiFixture.start();
  directory = fs.mkdtempSync(join(tmpdir(), "patina-baselines-"));
  path = join(directory, "baselines.jsonl");
});

afterEach(async () => {
  await api.stop();
  fs.rmSync(directory, { recursive: true });
});

test("a baseline applies across processes until the next deletion, and its counters only in its own", async () => {
  const first = startProcess();
  await first.serve("shop", "shop");
  await first.delete("shop");
  await first.serve("shop");
  expect(await first.requestsOf("shop")).toBe(1);
  expect(first.baselines.get("shop").counters).toBeDefined();
  const second = startProcess();
  expect(await second.requestsOf("shop")).toBe(1);
  expect(second.baselines.get("shop").counters).toBeUndefined();
  await second.delete("shop");
  expect(await second.requestsOf("shop")).toBe(0);
});

test("deleted apps without usage get no entry, and the file stays small", async () => {
  const edge = startProcess();
  for (const app of previews(100)) await edge.delete(app);
  expect(storedApps()).toEqual([]);
  expect(fs.statSync(path).size).toBeLessThan(3_000);
});

test("entries disappear with the totals, and the next app with an ID keeps its usage across restarts", async () => {
  const apps = previews(30);
  const first = startProcess();
  await first.serve(...apps);
  for (const app of apps) await first.delete(app);
  expect(storedApps()).toHaveLength(30);
  await startProcess(apps).service.compact();
  expect(storedApps()).toEqual([]);
  const third = startProcess();
  await third.baselines.update();
  expect(storedApps()).toEqual([]);
  await api.backend.put("apps", { id: "preview-0", name: "Next" });
  await third.serve("preview-0", "preview-0");
  expect(await startProcess().requestsOf("preview-0")).toBe(2);
});

test("a deletion that arrives late with an old time still hides the earlier usage", async () => {
  const edge = startProcess();
  await edge.serve("shop");
  await edge.delete("idle");
  await recordDeletion("shop", 1);
  expect(await startProcess().requestsOf("shop")).toBe(0);
});

test("in another database, the cursor covers no deletion, and a reused ID keeps its usage", async () => {
  const edge = startProcess();
  await edge.delete("reused");
  await recordDeletion("last", 1, "1-0a");
  await edge.baselines.update();
  await edge.serve("reused", "shop");
  const [reused] = (await deletionLogOf(api.store).read(["reused"])).get("reused") ?? [];
  await edge.service.compact();
  await api.stop();
  api = await ApiFixture.start();
  // The cursor's record has the same rowid here, but follows a deletion that the edge has not seen.
  await recordDeletion("shop", 1);
  await recordDeletion("last", 1, "1-0a");
  await recordDeletion("reused", 1, reused);
  const next = startProcess();
  expect([await next.requestsOf("shop"), await next.requestsOf("reused")]).toEqual([0, 1]);
});

test("each deletion reads and writes an amount that does not depend on the earlier ones", async () => {
  const apps = previews(100);
  const edge = startProcess();
  await edge.serve(...apps);
  let before = { ino: -1, size: 0 };
  let writtenBytes = 0;
  for (const app of apps) {
    await edge.delete(app);
    const after = fs.statSync(path);
    writtenBytes += after.size - (after.ino === before.ino ? before.size : 0);
    before = after;
  }
  expect(writtenBytes).toBeLessThan(apps.length * 1_000);
  expect(edge.rowsRead()).toBeLessThanOrEqual(apps.length * 3);
});

test.each(['["blog",{"dele', '\0\0\0"]}]\n'])(
  "the interrupted append %j is ignored, and does not damage the next save",
  async (tail) => {
    const first = startProcess();
    await first.serve("shop", "blog");
    await first.delete("shop");
    await first.serve("shop");
    fs.appendFileSync(path, tail);
    await startProcess().delete("blog");
    const last = startProcess();
    expect([await last.requestsOf("shop"), await last.requestsOf("blog")]).toEqual([1, 0]);
  },
);

test("a damaged line fails the request, and without the file a reused ID starts at 0", async () => {
  const edge = startProcess();
  await edge.serve("shop");
  await edge.delete("shop");
  fs.writeFileSync(path, fs.readFileSync(path, "utf8").replace("deletions", "x"));
  await expect(startProcess().requestsOf("shop")).rejects.toMatchObject({ code: "USAGE_FILE" });
  fs.rmSync(path);
  expect(await startProcess().requestsOf("shop")).toBe(0);
});

test("after a failed append, the next update writes all entries", async () => {
  const edge = startProcess();
  await edge.serve("shop", "blog");
  await edge.delete("shop");
  fs.rmSync(path);
  await expect(edge.delete("blog")).rejects.toMatchObject({ code: "USAGE_FILE" });
  await edge.baselines.update();
  expect(storedApps()).toEqual(["shop", "blog"]);
});

/** Stands for one edge process. Its `compact` discards the totals of the `expired` apps. */
function startProcess(expired: readonly string[] = []) {
  const plan = allocateUsage(["a"], 2 ** 18, directory);
  const recorder = recordersOf(plan)[0]!;
  const saver = new UsageSaver(plan, errorLog());
  let rowsRead = 0;
  const deletions = deletionLogOf({
    databaseId: api.store.databaseId,
    async select(sql, params) {
      const rows = await api.store.select(sql, params);
      rowsRead += rows.length;
      return rows;
    },
  });
  const deletedApps = { retentionMs: 0, nowMs: () => 0, absentOf: async () => expired };
  const service = new UsageService({ plan, appsMax: 1, deletions, deletedApps });
  const { baselines } = service;
  return {
    service,
    baselines,
    rowsRead: () => rowsRead,
    async serve(...apps: readonly string[]): Promise<void> {
      for (const app of apps) recorder.countRequest(recorder.slotOf(app), 200, 1);
      await saver.save();
    },
    async delete(app: string): Promise<void> {
      await recordDeletion(app, Date.now());
      await baselines.update();
    },
    /** Returns the number of requests that the app's token sees. */
    async requestsOf(app: string): Promise<number | undefined> {
      await baselines.track([app]);
      const page = await service.list({ apps: [app], after: "", limit: 1 }, baselines.get(app));
      return page.usage[0]?.requests;
    },
  };
}

function recordDeletion(app: string, clockMs: number, id = newDeletionId(clockMs)) {
  return api.backend.remove("apps", app, { deletion: { id, needsRow: false } });
}

function previews(count: number): string[] {
  return Array.from({ length: count }, (_, at) => `preview-${at}`);
}

/** Returns the app of each line that has one, including the lines of removals. */
function storedApps(): string[] {
  const lines = fs.readFileSync(path, "utf8").matchAll(/^\["(.*?)"/gm);
  return Array.from(lines, ([, app = ""]) => app);
}
