/** Tests edits of a suspended site with a real store and directory. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { suspensionRowId } from "#model/rows/suspensions.ts";
import { PublishingFixture } from "../apps/objects/publishing-fixture.ts";
import { FileSource } from "./files/file-source.ts";

const HELLO = { hostnames: "hello.test", backends: "192.0.2.1:80" };
const OTHER = { hostnames: "other.test", backends: "192.0.2.2:80" };
const BEFORE = { "hello.test": "hello.test", "other.test": "other.test" };
const ROW = suspensionRowId("hello.test", "edge");
let host: PublishingFixture;
let directory: string;

beforeEach(async () => {
  host = await PublishingFixture.start();
  directory = mkdtempSync(join(tmpdir(), "patina-suspended-"));
  await restartWith({ a: [HELLO], b: [OTHER] });
  await host.merge(`INSERT INTO apps (id) VALUES ('${ROW}')`);
});

afterEach(async () => {
  await host[Symbol.asyncDispose]();
  rmSync(directory, { recursive: true });
});

test.each([
  [
    "a new first hostname",
    { a: [{ ...HELLO, hostnames: ["www.hello.test", "hello.test"] }] },
    "www.hello.test",
  ],
  ["another app", { a: [{ ...HELLO, app: "renamed" }] }, "hello.test"],
  [
    "another hostname and backend",
    { a: [{ hostnames: "new.test", backends: "192.0.2.3:80" }] },
    "new.test",
  ],
  [
    "another hostname in another file",
    { a: [], c: [{ ...HELLO, hostnames: "new.test" }] },
    "new.test",
  ],
  [
    "its hostname in an existing site",
    { a: [], b: [{ ...OTHER, hostnames: ["other.test", "hello.test"] }] },
    "hello.test",
  ],
])("an edit that gives a suspended site %s waits for the resumption", async (_, files, name) => {
  for (const edit of [files, {}]) {
    await restartWith(edit);
    expect(await routes()).toEqual(BEFORE);
    expect(host.currentProblems.join()).toContain("suspended app hello.test");
  }
  await host.merge(`DELETE FROM apps WHERE id = '${ROW}'`);
  await restartWith({});
  await expect.poll(async () => (await routes())[name]).toMatch(/^(?!hello\.test$)/);
});

test("a suspended site that is deleted and added under another ID stays closed, and other sites are published", async () => {
  await restartWith({ a: [] });
  expect([await routes(), (await host.ids()).length]).toEqual([BEFORE, 1]);
  const renamed = { ...HELLO, hostnames: ["www.hello.test", "hello.test"] };
  await restartWith({ a: [renamed, { hostnames: "third.test", backends: "192.0.2.3:80" }] });
  expect(await routes()).toEqual({ ...BEFORE, "third.test": "third.test" });
});

test("no source can move or delete a suspended app's hostname, or add one below its wildcard", async () => {
  const { backend } = host.publisher;
  await backend.put("hostnames", { id: "*.hello.test", appId: "hello.test" });
  for (const write of [
    () => backend.put("hostnames", { id: "hello.test", appId: "other.test" }),
    () => backend.put("hostnames", { id: "www.hello.test", appId: "other.test" }),
    () => backend.remove("hostnames", "hello.test"),
  ])
    await expect(write()).rejects.toMatchObject({ code: "HOSTNAME_SUSPENDED" });
});

async function restartWith(files: Record<string, readonly object[]>): Promise<void> {
  for (const [name, sites] of Object.entries(files))
    writeFileSync(join(directory, `${name}.json`), JSON.stringify({ sites }));
  await host.restart();
  const reconciler = host.reconciler("files");
  const source = new FileSource(directory, reconciler.publishedUnits(), "here");
  for (const update of [source.scan(), source.scan()]) if (update) await reconciler.update(update);
}

async function routes(): Promise<Record<string, string>> {
  const hostnames = await host.base.backend.list("hostnames", { after: "", limit: 100 });
  return Object.fromEntries(hostnames.map(({ id, appId }) => [id, appId]));
}
