/** Tests how the API and the commands handle nested keys and input in another proxy's syntax. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { callPatina } from "#tests/support/command-fixture.ts";
import { SettingWatch } from "../../monitoring/problems/setting-watch.ts";
import { declareApp } from "../../sources/docker/settings-labels.ts";
import { readDocumentFile } from "../../sources/files/document-file.ts";
import { PublishingFixture } from "./publishing-fixture.ts";

let host: PublishingFixture;
beforeAll(async () => void (host = await PublishingFixture.start()));
afterAll(() => host[Symbol.asyncDispose]());

function run(line: string) {
  return callPatina([...line.split(" "), "--api-addr", `127.0.0.1:${host.api.port}`]);
}

async function settingsOf(app: string): Promise<unknown> {
  return (JSON.parse((await run(`apps show ${app} --json`)).stdout) as { settings: unknown })
    .settings;
}

test("apps set and unset change one field of a setting and keep the others", async () => {
  await host.api.json("PUT", "/v1/apps/a", { settings: { cache: { bypass_cookies: "id" } } });
  const changes = ["cache.purge_on_deploy=true", "cache.bypass_paths=/a,/b"];
  await Promise.all(changes.map((change) => run(`apps set a ${change}`)));
  expect(await settingsOf("a")).toEqual({
    cache: { bypass_cookies: ["id"], bypass_paths: ["/a", "/b"], purge_on_deploy: true },
  });
  await run("apps unset a cache.bypass_cookies cache.bypass_paths cache.purge_on_deploy");
  expect(await settingsOf("a")).toEqual({ cache: {} });
  await run("apps set a cache=true cache.purge_on_deploy=on");
  expect(await settingsOf("a")).toEqual({ cache: { purge_on_deploy: true } });
});

test("a change of one field is rejected if the resulting setting is invalid", async () => {
  const settings = { forward_auth: { app: "b", path: "/v" } };
  await host.api.json("PUT", "/v1/apps/b", { settings });
  expect((await run("apps unset b forward_auth.app")).stderr).toContain(
    "forward_auth.app: found nothing",
  );
  expect((await run("apps set b cors.credentials=true")).stderr).toContain(
    "cors.origins: found nothing",
  );
  expect((await run("apps set b cache.purge=true")).stderr).toContain("the keys of cache are");
  expect((await run("apps set b cache=false cache.purge_on_deploy=true")).code).not.toBe(0);
  expect(await settingsOf("b")).toEqual(settings);
});

test.each([{}, { cache: false }])(
  "apps set warns when an option turns on the cache of an app with %j",
  async (settings) => {
    await host.api.json("PUT", "/v1/apps/e", { settings });
    expect((await run("apps set e cache.purge_on_deploy=false")).stderr).toContain(
      "has turned it on",
    );
    expect((await run("apps set e cache.bypass_paths=/a")).stderr).toBe("");
  },
);

test("apps set rejects a rule with an empty list of methods", async () => {
  await host.api.json("PUT", "/v1/apps/g", {});
  const { stderr } = await run('apps set g routes=[{"match":{"method":[]},"respond":{}}]');
  expect(await settingsOf("g")).toEqual({});
  expect(stderr.match(/matches no request/g)).toHaveLength(1);
});

test("apps set warns about a key that it is given twice", async () => {
  await host.api.json("PUT", "/v1/apps/c", {});
  const { code, stderr } = await run("apps set c sticky_cookie=a sticky-cookie=b");
  expect([code, stderr]).toEqual([
    0,
    expect.stringContaining("sticky_cookie is set more than once"),
  ]);
});

test.each([
  ["ip_deny=10.0.0.1 ip-deny=10.0.0.2", "ip_deny is set more than once"],
  ['routes={"respond":{"status":403},"respond":{}}', 'routes repeats the key "respond"'],
])("apps set rejects %s, which would lose a part of an access rule", async (words, message) => {
  await host.api.json("PUT", "/v1/apps/h", {});
  const { code, stderr } = await run(`apps set h ${words}`);
  expect([code, stderr]).toEqual([2, expect.stringContaining(message)]);
  expect(await settingsOf("h")).toEqual({});
});

test("foreign syntax is reported by the command, and by the scan until it is corrected", async () => {
  const { backend } = host.base;
  const scan = new SettingWatch({
    store: host.base.store,
    node: "here",
    edge: { hasAcme: true, defaults: {} },
    backend,
    query: async (statement) =>
      (await Array.fromAsync((await backend.query(statement, 0)).pages)).flat(),
    hasElsewhere: () => Promise.resolve(false),
  });
  // The app is on the scan's second page, and its settings are in a second row.
  for (let at = 0; at < 33; at += 1)
    await host.api.json("PUT", `/v1/apps/d${at}`, { settings: { sticky_cookie: "id" } });
  const settings = { error_pages: { default: "x".repeat(9_000) } };
  await host.api.json("PUT", "/v1/apps/shop", { settings });
  const routes = JSON.stringify([{ match: { path: "/admin/*" }, strip_prefix: false }]);
  const warning = 'settings.routes.0.match.0.path: "/admin/*" matches only that literal path';
  expect((await run(`apps set shop routes=${routes}`)).stderr).toContain(warning);
  expect((await run("hostnames add a.test,b.test --app shop")).stderr).toContain(
    '"a.test", "b.test"',
  );
  const messages = [expect.stringContaining(warning), expect.stringContaining("a.test,b.test")];
  expect((await scan.ofAll(60_000)).map(({ message }) => message)).toEqual(messages);
  await run("apps unset shop routes");
  expect((await scan.ofApp("shop", 60_000)).map(({ message }) => message)).toEqual(
    messages.slice(1),
  );
});

test("a machine's checks and region are checked for foreign syntax", () => {
  const checks = [
    { name: "up", service: "web", type: "http", path: "/up/*", headers: { Host: "$host" } },
  ];
  const services = [{ name: "web", address: "127.0.0.1:1" }];
  const machine = { id: "m", app: "a", region: "fra,ams", state: "started", services, checks };
  const { warnings } = readDocumentFile("a", Buffer.from(JSON.stringify(machine)), "json");
  expect(warnings.map((line) => /machine m: ([\w.]+)/.exec(line)?.[1])).toEqual([
    "region",
    "checks.0.path",
    "checks.0.headers.Host",
  ]);
});

test("Docker labels set the fields of one setting, and warn about foreign syntax", () => {
  const labels = { "cache.bypass_paths": "/a,/b", cache: "true", "request_headers.A": "$host" };
  const entries = Object.entries(labels).map(([name, text]) => [`settings.${name}`, text] as const);
  expect(declareApp("a", new Map(entries))).toMatchObject({
    value: {
      declarations: [
        { document: { settings: expect.stringContaining('{"bypass_paths":["/a","/b"]}') } },
      ],
      warnings: [expect.stringContaining('patina.settings.request_headers.a: "$host"')],
    },
  });
});

test.each(["**.example.com", "*.example.com", "*"])(
  "an unquoted %s in YAML is reported with its line and the quoted spelling",
  (name) => {
    const text = `x-app: &app shop\nhostnames:\n  - app: *app\n    id: ${name}\n`;
    const [error] = readDocumentFile("a.yaml", Buffer.from(text), "yaml").errors;
    expect(error).toMatch(/^a\.yaml:4:9: /);
    expect(error).toContain(`in quotes, as in "${name}"`);
  },
);
