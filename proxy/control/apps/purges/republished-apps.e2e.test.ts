/** Tests the detection of republished apps against a real store. */
import { expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import { until } from "#tests/support/request-fixture.ts";
import type { PurgeMessage } from "../../../filters/cache/purge-channel.ts";
import { watchRepublishedApps } from "./republished-apps.ts";

const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });

test("an app is purged each time that it is republished, even if its deletion was never visible", async () => {
  const api = await ApiFixture.start();
  const purged: string[] = [];
  const send = (message: PurgeMessage): void => {
    if (message.kind === "purges") purged.push(...message.purges.map(({ app }) => app));
  };
  const watch = await watchRepublishedApps(api.store, { send }, log);
  onTestFinished(() => (watch.stop(), api.stop()));
  let stamp = BigInt(Date.now()) << 22n;
  const commit = (...all: string[]) =>
    api.store.transact(
      all.map((sql) => ({ sql })),
      (stamp += 1n),
    );
  // The store ignores a transaction that leaves a row as it was, so each insert has a new time.
  const insert = (id: string, settings = '{"cache":true}') =>
    `INSERT INTO patina_apps (id, settings, updated_at) VALUES ('${id}', '${settings}', ${stamp})`;
  const republish = (id: string, settings?: string) =>
    commit(`DELETE FROM patina_apps WHERE id = '${id}'`, insert(id, settings));

  await commit(insert("shop"), insert("blog"), insert("new"), insert("uncached", "{}"));
  await republish("uncached", "{}");
  await republish("shop");
  await until("the app is purged", () => purged.length >= 1);
  await commit("UPDATE patina_apps SET name = 'renamed'");
  await republish("blog");
  await until("the second app is purged", () => purged.length >= 2);
  await republish("shop");
  await until("the first app is purged again", () => purged.length >= 3);
  expect(purged).toEqual(["shop", "blog", "shop"]);
});
