/** Tests that the API and the commands reject an access rule that cannot work, and keep the previous one. */
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";
import { callPatina } from "../../../../tests/support/command-fixture.ts";
import { ACCESS_SETTINGS } from "../../../filters/unusable-rules.ts";
import { PublishingFixture } from "./publishing-fixture.ts";

const APP = "/v1/apps/shop";
const OFFICE = { ip_allow: ["10.0.0.0/8"] };
const GLOB = { routes: [{ match: { path: "/admin/*" }, respond: { status: 403 } }] };
const MACHINE = { app: "shop", state: "started" };
const SERVICE = { name: "web", address: "127.0.0.1:1" };

let host: PublishingFixture;
beforeAll(async () => void (host = await PublishingFixture.start()));
beforeEach(async () => void (await host.api.json("PUT", APP, { settings: OFFICE })));
afterAll(() => host[Symbol.asyncDispose]());

test.each<[string, string, object, string]>([
  ["PUT", APP, { settings: { ip_allow: null } }, "write [] to deny all clients"],
  ["PUT", APP, { settings: GLOB }, 'path_prefix: "/admin"'],
  ["PUT", APP, OFFICE, 'belong under "settings"'],
  ["PUT", APP, { setings: OFFICE }, 'did you mean "settings"'],
  ["PUT", APP, { allow: "10.0.0.0/8" }, "allow: unknown field"],
  ["PUT", APP, { settings: {}, unreadable_settings: ["ip_allow"] }, "would be removed"],
  ["PATCH", APP, { set: GLOB, unset: ["ip_allow"] }, "set.routes.0.match.0.path"],
  ["PATCH", APP, { set: { "forward_auth.path": "/a?b=$uri" } }, "set.forward_auth.path"],
  ["PUT", "/v1/hostnames/a.test", { app: "shop", settings: OFFICE }, '"settings" of the app'],
  ["PUT", "/v1/hostnames/a.test", { app: "shop", ip_alow: [] }, '"settings" of the app'],
  [
    "PUT",
    "/v1/machines/a",
    { ...MACHINE, services: [{ ...SERVICE, basicAuth: [] }] },
    "0.basicAuth",
  ],
])("%s %s with %j gets 422 and writes nothing", async (method, path, body, message) => {
  const { writes } = host;
  expect(await host.api.json(method, path, body)).toMatchObject({
    status: 422,
    body: { places: [expect.stringContaining(message)] },
  });
  expect(host.writes).toBe(writes);
});

test("a hostname cannot have any access setting as a field", async () => {
  for (const name of ACCESS_SETTINGS) {
    const { status } = await host.api.json("PUT", "/v1/hostnames/a.test", { app: "a", [name]: 1 });
    expect([name, status]).toEqual([name, 422]);
  }
});

test.each(["", "?strict=true"])("PUT%s accepts the objects that GET returns", async (query) => {
  await host.api.json("PUT", "/v1/hostnames/b.test", { app: "shop" });
  await host.api.json("PUT", "/v1/machines/b", { ...MACHINE, services: [SERVICE] });
  for (const path of [APP, "/v1/hostnames/b.test", "/v1/machines/b"]) {
    const { body } = await host.api.json("GET", path);
    expect(await host.api.json("PUT", path + query, body)).toMatchObject({
      status: 200,
      body: { version: null, warnings: [] },
    });
  }
});

test("PATCH with null removes a setting, and sets the others", async () => {
  await host.api.json("PATCH", APP, { set: { ip_allow: null, via: true } });
  expect((await host.api.json("GET", APP)).body).toHaveProperty("settings", { via: true });
});

const SITE = '{"sites": [{"hostnames": "new.test", "paths": {"/a": 3000}, ';
const HOSTNAMES = '"hostnames": [{"id": "new.test", "app": "new"}]';
const NEW_APP = JSON.stringify({ id: "new", settings: OFFICE });

test.each([
  [
    "check",
    `${SITE}"ip_allow": null}]}`,
    /json:1:\d+: ip_allow: the access rule has no value; add/,
  ],
  ["check", `${SITE}"routes": null}]}`, /routes: the access rule has no value/],
  ["apply", `${SITE}"basic_auth": null}]}`, /basic_auth: the access rule has no value/],
  ["publish", `{${HOSTNAMES}, "apps": [{"id": "new", "ip_allow": []}]}`, /belong under/],
  ["publish", `{${HOSTNAMES}, "apps": ${NEW_APP}}`, /apps: not an array/],
  ["publish", `{${HOSTNAMES}, "app": [${NEW_APP}]}`, /did you mean "apps"/],
  ["publish", `{${HOSTNAMES}, "apps": [${NEW_APP}], "apps": []}`, /"apps" is repeated/],
])("patina %s fails for %s, and the new app gets no hostname", async (command, text, message) => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-rules-"));
  const file = join(directory.path, "new.json");
  writeFileSync(file, text);
  const { code, stderr } = await callPatina([
    command,
    file,
    "--api-addr",
    `127.0.0.1:${host.api.port}`,
  ]);
  expect(stderr).toMatch(message);
  expect(code).not.toBe(0);
  expect(await host.ids("hostnames")).not.toContain("new.test");
});
