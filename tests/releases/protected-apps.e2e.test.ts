/** Tests that an edge which predates access rules never serves an app that has them. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { Cluster } from "../support/cluster-fixture.ts";
import { earlierTree, RELEASES } from "../support/earlier-tree.ts";
import { send } from "../support/request-fixture.ts";

const EARLIER = RELEASES["0.1-second"];

test(`an edge of ${EARLIER} does not route an app while it has IP rules`, async ({ skip }) => {
  const code = await earlierTree(EARLIER);
  if (!code.ok) return skip(code.error);
  const env = { NODE_COMPILE_CACHE: join(code.value, "compile-cache") };
  const cluster = await Cluster.create([
    { name: "current", kind: "edge" },
    { name: "earlier", kind: "edge", bootstrap: ["current"], code: code.value, env },
  ]);
  onTestFinished(async () => {
    await cluster.close();
    rmSync(code.value, { recursive: true, force: true });
  });
  const [current, earlier] = [cluster.host("current"), cluster.host("earlier")];
  const patch = async (body: object): Promise<void> => {
    expect(await current.api("PATCH", "/v1/apps/one", body)).toMatchObject({ status: 200 });
  };
  await cluster.start("current", "earlier");
  await current.publish("one.test", await cluster.startMachine("one"));
  await earlier.routes("one.test", "one");

  await patch({ set: { ip_allow: ["192.0.2.0/24"] } });
  await current.refuses("one.test", 403);
  await earlier.refuses("one.test", 503);
  for (const steering of [
    { "patina-force-machine": "one" },
    { "patina-prefer-machine": "one" },
    { "patina-force-region": "test" },
    { "patina-force-region": "any" },
    { "patina-prefer-region": "test" },
  ]) {
    const headers = { host: "one.test", ...steering };
    const { status } = await send(earlier.httpPort, "/", { ip: earlier.ip, headers });
    expect({ steering, status }).toEqual({ steering, status: 503 });
  }

  await patch({ set: { ip_allow: ["127.0.0.0/8"] } });
  await current.routes("one.test", "one");
  const shown: unknown = JSON.parse((await current.api("GET", "/v1/apps/one")).text);
  expect(shown).toHaveProperty("settings", { ip_allow: ["127.0.0.0/8"] });

  // These settings are too long for the earlier version to parse.
  const ip_deny = Array.from({ length: 2_000 }, (_, at) => `10.${at >> 8}.${at & 255}.0/24`);
  await patch({ set: { ip_deny: [...ip_deny, "127.0.0.0/8"] } });
  await current.refuses("one.test", 403);
  await patch({ set: { ip_deny }, unset: ["ip_allow"] });
  await current.routes("one.test", "one");
  await current.publish("two.test", await cluster.startMachine("two"));
  await earlier.routes("two.test", "two");
  expect((await earlier.request("one.test")).status).toBe(503);
  expect(JSON.parse((await current.api("GET", "/v1/apps")).text)).toMatchObject({
    apps: [{ id: "one", settings: { ip_deny } }, { id: "two" }],
  });

  await patch({ unset: ["ip_deny"] });
  await earlier.routes("one.test", "one");
  expect(JSON.parse((await earlier.api("GET", "/v1/apps")).text)).toHaveProperty("apps.length", 2);
});
