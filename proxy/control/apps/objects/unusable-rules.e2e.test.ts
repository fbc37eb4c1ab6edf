/** Tests that the API and the commands reject an access rule that cannot work, and keep the previous one. */
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";
import { callPatina } from "#tests/support/command-fixture.ts";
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
  ["PUT", APP, { settings: { ip_deny: null } }, "the access rule has no value"],
  ["PUT", APP, { settings: GLOB }, 'path_prefix: "/admin"'],
  ["PUT", APP, { settings: null }, "write {} to remove"],
  ["PUT", APP, { id: "other", settings: {} }, "id: differs from the ID in the URL"],
  ["PUT", APP, { settings: { auth_paths: "/a" } }, "auth_paths: protects nothing"],
  ["PUT", APP, { settings: { auth_public_paths: "/a" } }, "protects nothing"],
  ["PUT", APP, { settings: { auth_skip_networks: "10.0.0.1" } }, "protects nothing"],
  ["PUT", APP, { settings: { basic_auth_realm: "Shop" } }, "protects nothing"],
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

test.each([
  ["PUT", '{"settings": {"ip_allow": []}, "settings": {}}'],
  ["PATCH", '{"set": {"ip_deny": "10.0.0.1", "ip_deny": []}}'],
])("a %s that repeats a key gets 400", async (method, body) => {
  const headers = { "content-type": "application/json" };
  expect((await host.api.call({ method, path: APP, headers, body })).status).toBe(400);
});

test("PUT accepts options for the authentication that the edges' defaults supply", async () => {
  await using other = await PublishingFixture.start();
  other.edgeDefaults = ["forward_auth"];
  const settings = { auth_public_paths: "/" };
  expect(await other.api.json("PUT", APP, { settings })).toMatchObject({ status: 200 });
});

test("PATCH warns about options without authentication, and PUT accepts the resulting app", async () => {
  for (const [set, warning] of [
    [{ auth_paths: "/a" }, "protects nothing"],
    [{ basic_auth: [], auth_public_paths: "/a/b" }, null],
    [{ auth_public_paths: "/a" }, "every protected path is public"],
    [{ basic_auth: null, auth_public_paths: null }, "protects nothing"],
  ] as const) {
    const { status, body } = await host.api.json("PATCH", APP, { set });
    expect([status, (body as { warnings?: string[] }).warnings]).toEqual([
      200,
      warning === null ? undefined : [expect.stringContaining(warning)],
    ]);
  }
  const { body } = await host.api.json("GET", APP);
  expect(await host.api.json("PUT", APP, body)).toMatchObject({ status: 200 });
});

const SITE = '{"sites": [{"hostnames": "new.test", "paths": {"/a": 3000}, ';
const HOSTNAMES = '"hostnames": [{"id": "new.test", "app": "new"}]';
const NEW_APP = JSON.stringify({ id: "new", settings: OFFICE });
const TYPO = `{${HOSTNAMES}, "apps": [${NEW_APP.replace("new", "newx")}]}`;

test.each([
  [
    "check",
    `${SITE}"ip_allow": null}]}`,
    /json:1:\d+: ip_allow: the access rule has no value; add/,
  ],
  ["check", `${SITE}"routes": null}]}`, /routes: the access rule has no value/],
  ["apply", `${SITE}"basic_auth": null}]}`, /basic_auth: the access rule has no value/],
  ["apply", TYPO, /app newx has ip_allow.*did you mean "new"/],
  ["publish", TYPO, /app newx has ip_allow.*did you mean "new"/],
  [
    "apply",
    `{${HOSTNAMES}, "apps": [{"id": "new", "settings": {"basic_auth_realm": "A"}}]}`,
    /basic_auth_realm: protects nothing/,
  ],
  ["check", '{"apps": [{"id": "new", "settings": null}]}', /settings: the key has no value/],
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

test("PUT accepts null settings for an app without access rules", async () => {
  expect(await host.api.json("PUT", "/v1/apps/public", { settings: null })).toMatchObject({
    status: 200,
  });
});

test("GET names a rule that an earlier release has stored without a value, until the app is published again", async () => {
  const path = "/v1/apps/stored";
  const settings = '{"ip_allow":null,"via":true}';
  await host.publisher.backend.put("apps", {
    id: "stored",
    name: "",
    defaultService: null,
    settings,
  });
  const { body } = await host.api.json("GET", path);
  expect(body).toMatchObject({ empty_rules: ["ip_allow"] });
  expect(await host.api.json("PUT", path, body)).toMatchObject({ status: 200 });
  expect((await host.api.json("GET", path)).body).not.toHaveProperty("empty_rules");
});

test.each([
  ["apply", "/v1/hostnames/blogs.test", { app: "blogs" }, "blog"],
  ["publish", "/v1/apps/wiki", { settings: OFFICE }, "wiki"],
])("patina %s accepts two similar IDs after a PUT to %s", async (command, path, body, app) => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-rules-"));
  const file = join(directory.path, "similar.json");
  const apps = [{ id: `${app}s`, settings: OFFICE }];
  writeFileSync(file, JSON.stringify({ apps, hostnames: [{ id: `${app}.test`, app }] }));
  await host.api.json("PUT", path, body);
  const { code } = await callPatina([command, file, "--api-addr", `127.0.0.1:${host.api.port}`]);
  expect(code).toBe(0);
});
