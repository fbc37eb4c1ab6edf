/** Tests which edits of access rules a host applies, depending on the versions that it had seen at the time. */
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { PublishingFixture } from "../../apps/objects/publishing-fixture.ts";
import type { Reconciler } from "../reconciler.ts";
import { FileSource } from "./file-source.ts";

const user = (name: string) => ({ basic_auth: [`${name}:$2b$10$${".".repeat(53)}`] });
const site = (settings: object) => ({
  sites: [{ hostnames: "shop.test", app: "shop", backends: "192.0.2.1:80", ...settings }],
});
const longForm = (settings: object) => ({
  apps: [{ id: "shop", settings }],
  hostnames: [{ id: "shop.test", app: "shop" }],
  machines: [{ id: "shop-1", app: "shop", state: "started" }],
});

let host: PublishingFixture;
let directory: string;
let source: FileSource;
let files: Reconciler;

beforeEach(async () => {
  host = await PublishingFixture.start();
  directory = fs.mkdtempSync(join(tmpdir(), "patina-files-"));
  open();
});

afterEach(async () => {
  await host[Symbol.asyncDispose]();
  fs.rmSync(directory, { recursive: true, force: true });
});

describe.each([
  { name: "site", form: site },
  { name: "long-form app", form: longForm },
])("the owner of a $name", ({ form }) => {
  test.each([
    { edit: "an old password", between: user("bob"), last: user("carol"), expected: "carol" },
    { edit: "no password", between: {}, last: user("carol"), expected: "carol" },
    { edit: "a removed password", between: user("bob"), last: {}, expected: "public" },
  ])("ignores $edit that it finds at startup", async ({ between, last, expected }) => {
    await edit(form(user("alice")));
    await publish(between, last);
    for (const more of [{}, {}, { compression: true }]) {
      await restart();
      await edit(form({ ...between, ...more }));
      expect([await admitted(), (await host.ids()).length]).toEqual([expected, 1]);
      expect(host.currentProblems).toEqual([expect.stringMatching(/^shop.json: .* not applied/)]);
    }
    await edit(form(last));
    expect([await admitted(), host.currentProblems]).toEqual([expected, []]);
  });

  test("keeps the date of an edit while it catches up in steps, and restarts", async () => {
    await edit(form(user("alice")));
    await restart();
    host.isCurrent = false;
    await edit(form({}));
    expect(await admitted()).toBe("alice");
    for (const settings of [{}, user("carol")]) {
      await publish(settings);
      await edit(form({}));
    }
    await restart();
    host.isCurrent = true;
    await edit(form({}));
    expect(await admitted()).toBe("carol");
  });

  test.each(["running", "stopped"])(
    "restores rules that it has seen replaced, if %s",
    async (state) => {
      await edit(form(user("alice")));
      await publish(user("bob"), user("alice"));
      if (state === "stopped") await files.retry().then(restart);
      await edit(form(user("bob")));
      expect([await admitted(), host.currentProblems]).toEqual(["bob", []]);
    },
  );

  test("stops reporting an outdated file that the API has applied", async () => {
    await edit(form(user("alice")));
    await publish(user("bob"), user("carol"));
    await restart();
    await edit(form(user("bob")));
    await publish(user("bob"));
    await edit(form(user("bob")));
    expect([await admitted(), host.currentProblems]).toEqual(["bob", []]);
  });
});

/** Writes versions that the file source does not see until its next pass. */
async function publish(...all: Record<string, unknown>[]): Promise<void> {
  for (const settings of all)
    await host.base.backend.put("apps", {
      id: "shop",
      name: "shop",
      settings: APP_SETTINGS.toColumn(settings),
    });
}

async function admitted(): Promise<string> {
  const { settings } = (await host.base.backend.get("apps", "shop"))!;
  return /(\w+):\$2b/.exec(settings ?? "")?.[1] ?? "public";
}

/** Runs the source before and after the time for which an unapplied rule withdraws no machines. */
async function edit(content: unknown): Promise<void> {
  fs.writeFileSync(join(directory, "shop.json"), JSON.stringify(content));
  for (const update of [source.scan(), source.scan(), source.scan()])
    if (update !== null) await files.update(update);
  await files.retry();
  host.nowMs += 5_000;
  await files.retry();
}

async function restart(): Promise<void> {
  await host.restart();
  open();
}

function open(): void {
  files = host.reconciler("files");
  source = new FileSource(directory, files.publishedUnits(), "here");
}
