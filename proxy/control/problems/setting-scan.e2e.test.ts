/** Tests the warnings about access rules that have no effect, on a real store and API. */
import { expect, test } from "vitest";
import { makeCustomCertificate } from "../../testing/custom-certificates.ts";
import { PublishingFixture } from "../objects/publishing-fixture.ts";
import { SettingScan } from "./setting-scan.ts";

const { pem: ca } = await makeCustomCertificate({ subject: "CN=Root", caDepth: 1 });
const MANY = Array.from({ length: 100 }, (_, at) => `a${at}.test`);

function scan({ base }: PublishingFixture) {
  return new SettingScan({
    node: "here",
    isEdge: true,
    backend: base.backend,
    query: async (statement) =>
      (await Array.fromAsync((await base.backend.query(statement, 0)).pages)).flat(),
    hasElsewhere: (_app, hostname) => Promise.resolve(hostname === "far.test"),
  }).ofAll(60_000);
}

test.each<[string, boolean, string, string[], object?]>([
  ["a misspelled hostname", true, "amdin.test", ["admin.test"]],
  [
    "a misspelled hostname in long settings",
    true,
    "amdin.test",
    ["admin.test"],
    { error_pages: { default: "x".repeat(9_000) } },
  ],
  ["another app's hostname", true, "bank.test", ["admin.test"]],
  ["a wildcard that is one label too short", true, "*.test", ["a.shop.test"]],
  ["a misspelled hostname of a large app", true, "zz.test", [...MANY, "z.test"]],
  ["the last hostname of a large app", false, "z.test", [...MANY, "z.test"]],
  ["a wildcard that matches a hostname", false, "*.shop.test", ["a.shop.test"]],
  ["a name that a wildcard hostname matches", false, "a.shop.test", ["*.shop.test"]],
  ["an international hostname", false, "bücher.test", ["bücher.test"]],
  ["an app without hostnames", false, "admin.test", []],
])(
  "a certificate rule for %s causes a warning: %s",
  async (_name, isUnused, named, hostnames, more = {}) => {
    await using host = await PublishingFixture.start();
    await host.api.json("PUT", "/v1/hostnames/bank.test", { app: "bank" });
    for (const id of hostnames)
      await host.api.json("PUT", `/v1/hostnames/${encodeURIComponent(id)}`, { app: "shop" });
    const settings = { client_certificates: [{ hostnames: [named], ca }], ...more };
    const warning = expect.stringContaining(`does not have the hostname ${named},`);
    expect((await host.api.json("PUT", "/v1/apps/shop", { settings })).body).toMatchObject({
      warnings: isUnused ? [warning] : [],
    });
    expect(await scan(host)).toMatchObject(isUnused ? [{ subject: "shop", message: warning }] : []);
  },
);

test.each<[string, boolean, object]>([
  ["shpo.test", true, {}],
  ["shpo.test", true, { error_pages: { default: "x".repeat(9_000) } }],
  ["shop.test", false, {}],
])("a blocking rule for %s causes a warning: %s", async (named, isUnused, more) => {
  await using host = await PublishingFixture.start();
  await host.api.json("PUT", "/v1/hostnames/shop.test", { app: "shop" });
  const settings = { routes: [{ hostnames: [named], respond: { status: 403 } }], ...more };
  const message = expect.stringContaining(`routes: the app does not have the hostname ${named},`);
  expect((await host.api.json("PUT", "/v1/apps/shop", { settings })).body).toMatchObject({
    warnings: isUnused ? [message] : [],
  });
  expect(await scan(host)).toMatchObject(isUnused ? [{ subject: "shop", message }] : []);
});

test("the scan accepts a hostname of another region, and settings that SQL has damaged", async () => {
  await using host = await PublishingFixture.start();
  await host.api.json("PUT", "/v1/hostnames/shop.test", { app: "shop" });
  const settings = { client_certificates: { hostnames: "far.test", ca } };
  await host.api.json("PUT", "/v1/apps/shop", { settings });
  const damaged = "INSERT INTO apps (id, settings) VALUES ('bad', '{client_certificates')";
  expect((await host.api.json("POST", "/v1/transactions", [damaged])).status).toBe(200);
  expect(await scan(host)).toEqual([]);
});

test.each([
  [{ client_certificates: null }, "settings.client_certificates: the access rule has no value"],
  [{ "ip-allow": null }, "settings.ip-allow: the access rule has no value"],
  [{ basic_auth: null, via: null }, "settings.basic_auth: the access rule has no value"],
  [{ forward_auth: null }, "settings.forward_auth: the access rule has no value"],
  [{ response_timeout_ms: "1M", body_bytes_max: "1M" }, "minutes, not months"],
])("publishing the settings %j returns one warning", async (settings, warning) => {
  await using host = await PublishingFixture.start();
  expect((await host.api.json("PUT", "/v1/apps/shop", { settings })).body).toMatchObject({
    warnings: [expect.stringContaining(warning)],
  });
});
