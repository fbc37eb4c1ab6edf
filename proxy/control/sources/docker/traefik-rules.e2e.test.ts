/** Tests containers whose labels have an access rule that Patina cannot apply. */
import { writeFileSync } from "node:fs";
import { afterEach, beforeEach, expect, test } from "vitest";
import { DockerSourceFixture } from "./docker-source-fixture.ts";

const SHOP = { "patina.app": "shop", "patina.hostnames": "shop.test" };
const USERS = { "traefik.http.middlewares.a.BasicAuth.users": "alice:secret" };
const OFFICE = { "traefik.http.middlewares.a.ipallowlist.sourcerange": "10.0.0.0/8" };
const GLOB = { "patina.settings.routes": '{"match":{"path":"/a/*"},"respond":{"status":403}}' };

let source: DockerSourceFixture;
beforeEach(async () => void (source = await DockerSourceFixture.open()));
afterEach(() => source.close());

test.each([
  [USERS, "set basic_auth for the app"],
  [{ "traefik.http.middlewares.a.digestauth.users": "a:secret" }, "set basic_auth for the app"],
  [{ "traefik.http.middlewares.a.forwardauth.address": "http://sso" }, "set forward_auth"],
  [{ "traefik.tcp.middlewares.a.ipwhitelist.sourcerange": "10.0.0.0/8" }, "set ip_allow"],
  [GLOB, 'path_prefix: "/a"'],
])("a new container with %j is not published, even after a restart", async (labels, fix) => {
  source.engine.run("web", { labels: { ...SHOP, ...labels } });
  for (let start = 0; start < 2; start += 1) {
    source.start({ allowsSettings: true });
    await source.hasProblem(fix);
    await source.processEvents();
    expect([await source.host.ids(), await source.host.ids("hostnames")]).toEqual([[], []]);
    await source.stop();
  }
  expect(source.host.problems.join()).not.toContain("secret");
});

test("the app's old container serves, and the new one follows once the API has added the equivalent", async () => {
  source.engine.run("old", { labels: SHOP });
  source.start();
  await source.becomes("started", "old");
  source.engine.run("web", { labels: { ...SHOP, ...OFFICE } });
  await source.hasProblem("machines/here:docker:web is not published");
  expect(await source.host.ids()).toEqual(["here:docker:old"]);
  await source.host.api.json("PUT", "/v1/apps/shop", { settings: { ip_allow: "10.0.0.0/8" } });
  await source.reconciler.retry();
  await source.becomes("started");
  expect([source.host.currentProblems, source.host.warnings]).toEqual([[], []]);
});

test.each([
  { ...OFFICE, "patina.settings.ip_allow": "10.0.0.0/8" },
  { "traefik.http.routers.r.middlewares": "unknown@file" },
  { "traefik.http.middlewares.a.ratelimit.average": "5" },
])("a new container with %j is published", async (labels) => {
  source.engine.run("web", { labels: { ...SHOP, ...labels } });
  source.start({ allowsSettings: true });
  await source.becomes("started");
  expect(source.host.problems).toEqual([]);
});

test.each([
  [USERS, "may be open"],
  [GLOB, "matches only that literal path"],
])(
  "a container with %j that 0.8 has recorded is published with a warning",
  async (labels, text) => {
    const { Id } = source.engine.run("web", { labels: { ...SHOP, ...labels } });
    const records = { format: 1, containers: { [Id]: { inherited: [] } } };
    writeFileSync(`${source.engine.socket}.records`, JSON.stringify(records));
    source.start({ allowsSettings: true });
    await source.becomes("started");
    await source.processEvents();
    expect(source.host.warnings).toEqual([expect.stringContaining(text)]);
  },
);
