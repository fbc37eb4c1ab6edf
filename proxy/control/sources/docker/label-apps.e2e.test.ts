/** Tests that labels set an app's settings, and that no container serves without its access rules. */
import { afterEach, beforeEach, expect, test } from "vitest";
import { until } from "#tests/support/request-fixture.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { declare } from "../declaration.ts";
import type { Container } from "./docker-engine.ts";
import { DockerSourceFixture } from "./docker-source-fixture.ts";

const OFFICE = { ip_allow: "192.0.2.0/24" };
const AUTH = { forward_auth: '{"app": "sso", "path": "/"}' };
let source: DockerSourceFixture;

beforeEach(async () => {
  source = await DockerSourceFixture.open();
  source.start({ allowsSettings: true });
});
afterEach(() => source.close());

test("the settings of an app's containers are merged, and are removed after the last container", async () => {
  const containers = [run("web", { compression: "true" }), run("api", OFFICE)];
  await source.processEvents();
  expect(await names()).toEqual(["compression", "ip_allow"]);
  await source.stop();
  const { writes } = source.host;
  source.start({ allowsSettings: true });
  await source.reconciler.retry();
  expect(source.host.writes).toBe(writes);
  await source.processEvents();
  for (const container of containers) source.engine.remove(container);
  await source.processEvents();
  expect([await source.host.ids("apps"), source.host.problems]).toEqual([[], []]);
});

test.each([
  ["take over an expired host's app whose settings they repeat", { compression: "true" }, "here"],
  ["leave an expired host's app that has other settings", {}, "old"],
])("labels %s", async (_name, labels, owner) => {
  const { host } = source;
  const column = APP_SETTINGS.toColumn(APP_SETTINGS.read({ compression: true }).settings);
  await host.base.backend.put("apps", { id: "shop", name: "", settings: column });
  await host.merge("UPDATE apps SET node_id = 'old'");
  host.expired.add("old");
  run("web", { ...labels, ...OFFICE });
  await source.processEvents();
  expect(await host.base.backend.get("apps", "shop")).toMatchObject({ nodeId: owner });
  expect(await host.ids()).toHaveLength(owner === "here" ? 1 : 0);
});

test.each([
  ["another value", OFFICE, { ip_allow: "198.51.100.0/24" }],
  ["no exemption", { ...AUTH, auth_public_paths: "/api" }, AUTH],
])(
  "a container whose rule has %s is published only when the old one stops",
  async (_name, before, after) => {
    const old = run("old", before);
    await source.becomes("started", "old");
    const published = await settings();
    run("web", after);
    await source.hasProblem("here:docker:web is not published");
    expect([await source.host.ids(), await settings()]).toEqual([["here:docker:old"], published]);
    source.engine.emit(old, "kill", { signal: "15" });
    await source.becomes("started");
    expect(await settings()).toEqual(parsed(after));
  },
);

test("one container's exemption does not weaken another's authentication", async () => {
  run("old", AUTH);
  await source.becomes("started", "old");
  run("web", { ...AUTH, auth_public_paths: "/api" });
  await source.hasProblem("in auth_public_paths");
  expect(await names()).toEqual(["forward_auth"]);
});

test("a container with only an option of authentication is published once the app has some", async () => {
  run("web", { auth_public_paths: "/up" });
  await source.hasProblem("its label patina.settings.auth_public_paths does not apply");
  expect(await source.host.ids()).toEqual([]);
  source.host.edgeDefaults = ["forward_auth"];
  run("next", { auth_public_paths: "/up" });
  await source.becomes("started", "next");
});

test("a container that differs in another setting is published, with a problem", async () => {
  run("old", { body_bytes_max: "1" });
  await source.becomes("started", "old");
  run("web", { body_bytes_max: "2" });
  await source.hasProblem("here:docker:web runs with other settings");
  expect([await source.summary(), await settings()]).toEqual(["started", { body_bytes_max: 1 }]);
});

test("an access rule outlives its label until it is unset, unlike other settings", async () => {
  const old = run("old", { ...OFFICE, compression: "true" });
  await source.becomes("started", "old");
  run("web", {});
  source.engine.remove(old);
  await source.hasProblem("patina apps unset shop ip_allow");
  expect(await names()).toEqual(["ip_allow"]);
  await patch({ unset: ["ip_allow"] });
  expect(await names()).toEqual([]);
});

test("protections stay when their container stops, and are reported until they are unset", async () => {
  const old = run("old", {
    redirect_https: "true",
    rate_limits: '[{"requests": 2, "window_ms": "1s"}]',
    "request_headers.X-Plan": "null",
  });
  run("web", { "request_headers.X-Tier": "a" });
  await source.processEvents();
  const before = await settings();
  source.engine.exit(old);
  await source.hasProblem("unset shop redirect_https request_headers.x-plan rate_limits");
  expect(await settings()).toEqual(before);
  await patch({ unset: ["redirect_https", "request_headers.x-plan", "rate_limits"] });
  expect(await settings()).toEqual({ request_headers: { "x-tier": "a" } });
});

test("the headers of an app's containers are merged by name", async () => {
  run("web", { "response_headers.X-Frame-Options": "DENY" });
  run("api", { "response_headers.X-Plan": "pro" });
  await source.processEvents();
  const response_headers = { "x-frame-options": "DENY", "x-plan": "pro" };
  expect([await settings(), source.host.problems]).toEqual([{ response_headers }, []]);
});

test.each<[string, Readonly<Record<string, string>>]>([
  ["another invalid label", { "patina.settings.ip_allow": "192.0.2.0/24", "patina.prot": "80" }],
  ["no address", { "patina.settings.ip_allow": "192.0.2.0/24", "patina.network": "none" }],
  ["an empty rule", { "patina.settings.ip_allow": "" }],
  ["a misspelled rule", { "patina.settings.ip_alow": "192.0.2.0/24" }],
  ["a rule without its prefix", { "patina.ip_allow": "192.0.2.0/24" }],
])(
  "a container that is rejected for %s withholds only its app's containers, until it stops",
  async (_name, labels) => {
    run("web", {});
    source.engine.run("bank", { labels: { "patina.app": "bank" } });
    await source.becomes("started");
    const api = source.engine.run("api", { labels: { "patina.app": "shop", ...labels } });
    await source.hasProblem(
      "no container of apps/shop is published, because the app lacks ip_allow",
    );
    await source.becomes("started", "bank");
    expect([await source.host.ids(), await source.host.ids("hostnames")]).toEqual([
      ["here:docker:bank"],
      ["shop.test"],
    ]);
    source.engine.exit(api);
    await source.becomes("started");
  },
);

test.each<[string, Record<string, string>, Record<string, string>]>([
  ["it has no access rule", {}, { compresion: "true" }],
  ["the app has its rule", OFFICE, { ...OFFICE, compresion: "true" }],
])(
  "a rejected container leaves its app's containers in service if %s",
  async (_name, own, rejected) => {
    run("web", own);
    run("api", rejected);
    await source.hasProblem("container api is not published: none of its settings apply");
    await source.processEvents();
    expect(await source.host.ids()).toEqual(["here:docker:web"]);
  },
);

test("an image's labels cannot withhold the containers of another app", async () => {
  run("web", {});
  const imageLabels = { "patina.app": "shop", "patina.settings.ip_allow": "" };
  source.engine.run("named", { labels: { "patina.app": "blog" }, imageLabels });
  source.engine.run("nameless", { labels: { "patina.port": "80" }, imageLabels });
  await source.processEvents();
  expect(await source.host.ids()).toEqual(["here:docker:web"]);
});

test("a conflict between the hostnames of two containers names both", async () => {
  run("web", {});
  await source.processEvents();
  const labels = { "patina.app": "shop", "patina.hostnames": "shop.test", "patina.service": "api" };
  source.engine.run("api", { labels });
  await source.hasProblem(
    "here:docker:api: hostnames/shop.test is ignored, because here:docker:web",
  );
  expect(await source.host.ids("hostnames")).toEqual(["shop.test"]);
});

test("an access rule that is removed through the API returns while a label sets it", async () => {
  run("web", OFFICE);
  await source.becomes("started");
  await patch({ unset: ["ip_allow"] });
  expect(await names()).toEqual(["ip_allow"]);
});

test("a pause outlasts a deploy that changes the labels", async () => {
  await put({ pause: true });
  const old = run("web", { via: "true" });
  await source.becomes("started");
  source.engine.remove(old);
  await source.processEvents();
  run("web", { compression: "true" });
  await source.becomes("started");
  expect(await names()).toEqual(["compression", "pause"]);
});

test.each<[string, () => Promise<unknown>]>([
  ["configured through the API", () => put({ via: true })],
  ["a file defines the app", () => defineInFile({ via: true })],
  [
    "node far owns the app",
    () =>
      source.host.api.json("POST", "/v1/transactions", [
        `INSERT INTO apps (id, node_id, settings) VALUES ('shop', 'far', '{"via":true}')`,
      ]),
  ],
])(
  "a container is withheld if the app lacks its rule and the reason is: %s",
  async (reason, define) => {
    await define();
    run("web", OFFICE);
    await source.hasProblem(reason);
    expect([await source.host.ids(), await source.host.ids("hostnames")]).toEqual([[], []]);
    expect(await names()).toEqual(["via"]);
  },
);

test("a container serves while a file has the same rule, and is withdrawn when the file drops it", async () => {
  await defineInFile(OFFICE);
  run("web", OFFICE);
  await source.becomes("started");
  await defineInFile({});
  await source.reconciler.retry();
  expect(await source.summary()).toBe("absent");
});

test("a file cannot take over an app without the rules of its labels", async () => {
  run("web", OFFICE);
  await source.becomes("started");
  await defineInFile({ via: true });
  await source.hasProblem("it lacks ip_allow");
  expect(await names()).toEqual(["ip_allow"]);
});

test("labels do not define an app while an invalid file may define it", async () => {
  const unread = [{ apps: null, reason: "a.toml is invalid" }];
  const update = { units: ["a.toml"], changed: new Map(), problems: [], warnings: [] };
  const files = source.host.reconciler("files");
  await files.update({ ...update, unread });
  run("web", { compression: "true" });
  await source.hasProblem("a.toml is invalid");
  expect([await source.host.ids("apps"), await source.host.ids("hostnames")]).toEqual([[], []]);
  await files.update({ ...update, unread: [] });
  await until("the app is published", async () => (await names()).length === 1);
});

test("a container is withheld while its app cannot be written", async () => {
  const { publisher } = source.host;
  const putClaimed = publisher.putClaimed.bind(publisher);
  publisher.putClaimed = (kind, ...rest) =>
    kind === "apps" ? Promise.reject(new Error("disk full")) : putClaimed(kind, ...rest);
  run("web", OFFICE);
  await source.hasProblem("disk full");
  expect(await source.host.ids()).toEqual([]);
  publisher.putClaimed = putClaimed;
  await source.reconciler.retry();
  expect([await source.summary(), await names()]).toEqual(["started", ["ip_allow"]]);
});

function run(name: string, values: Readonly<Record<string, string>>): Container {
  const own = Object.entries(values).map(([key, value]) => [`patina.settings.${key}`, value]);
  const labels = { "patina.app": "shop", "patina.hostnames": "shop.test" };
  return source.engine.run(name, { labels: { ...labels, ...Object.fromEntries(own) } });
}

async function settings(): Promise<object> {
  const app = await source.host.base.backend.get("apps", "shop");
  return APP_SETTINGS.readColumn(app?.settings ?? "").settings;
}

async function names(): Promise<string[]> {
  return Object.keys(await settings()).toSorted();
}

function parsed(values: Readonly<Record<string, string>>): object {
  const entries = Object.entries(values).map(([name, text]) => [
    name,
    text.startsWith("{") ? JSON.parse(text) : text,
  ]);
  return APP_SETTINGS.read(Object.fromEntries(entries)).settings;
}

async function put(values: object): Promise<void> {
  expect((await source.host.api.json("PUT", "/v1/apps/shop", { settings: values })).status).toBe(
    200,
  );
}

async function patch(body: object): Promise<void> {
  expect((await source.host.api.json("PATCH", "/v1/apps/shop", body)).status).toBe(200);
  await source.reconciler.retry();
}

async function defineInFile(values: object): Promise<void> {
  const app = declare({ kind: "apps", id: "shop", body: { settings: values } }, APP_SETTINGS);
  const changed = new Map([["a.toml", app.ok ? [app.value.declaration] : []]]);
  const update = { units: ["a.toml"], changed, unread: [], problems: [], warnings: [] };
  await source.host.reconciler("files").update(update);
}
