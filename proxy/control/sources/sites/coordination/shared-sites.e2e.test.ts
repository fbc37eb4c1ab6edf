/** Tests a site on three hosts, each with a real store and directory. The tests decide when changes replicate. */
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { PublishingFixture } from "../../../apps/objects/publishing-fixture.ts";
import { Host } from "./site-host-fixture.ts";

let hosts: Host[];
let a: Host;
let b: Host;
let c: Host;
let testCount = 0;
/** Runs after each commit that a host receives. */
let afterMerge: ((host: Host) => Promise<void>) | null = null;

const app = (): string => `site${testCount}.test`;

beforeAll(async () => {
  const start = async (node: string) => {
    const fixture = await PublishingFixture.start({ node });
    const { backend } = fixture.base;
    const row = { region: "", kind: "worker", latitude: null, longitude: null, address: "" };
    await backend.put("nodes", { ...row, id: node, actorId: backend.actorId });
    return new Host(fixture, app);
  };
  hosts = [a, b, c] = await Promise.all([start("a"), start("b"), start("c")]);
  await settle();
});

afterEach(async () => {
  afterMerge = null;
  for (const host of hosts) {
    host.fixture.protectsOwners = false;
    host.fixture.isCurrent = true;
    host.delete();
    if (host.profile === "standard") continue;
    host.profile = "standard";
    await host.restart();
  }
  await settle();
  testCount += 1;
});

afterAll(async () => {
  for (const { fixture, directory } of hosts) {
    await fixture[Symbol.asyncDispose]();
    rmSync(directory, { recursive: true });
  }
});

test("hosts stop writing when two of their files define the same hostname, which stays with its site", async () => {
  await publishOn(b);
  // This file sorts first, so it would get a hostname that is not published.
  const rival = { hostnames: [`rival.${app()}`, `v1.${app()}`], backends: "192.0.2.2:80" };
  for (const host of [b, a]) {
    const path = join(host.directory, "rival.json");
    writeFileSync(path, JSON.stringify({ sites: [rival] }));
    onTestFinished(async () => {
      rmSync(path);
      await settle();
    });
    host.write(1);
    await settle();
  }
  a.write(1, { ip_allow: "10.2.0.0/16" });
  await settle();
  b.write(1, { ip_allow: "10.2.0.0/16" });
  await settle();
  const { backend } = c.fixture.base;
  expect(await backend.get("hostnames", `v1.${app()}`)).toMatchObject({ appId: app() });
  expect((await backend.get("apps", app()))?.settings).toContain("10.2.0.0/16");
});

test("a change applies on any host, with its hostnames, and the outdated copies are reported", async () => {
  await publishOn(a, b, c);
  b.write(2);
  expect(await settle()).toBe("2 2");
  expect(hosts.map(({ fixture }) => fixture.currentProblems)).toEqual([
    [expect.stringContaining("differs from the version that b has published")],
    [],
    [expect.stringContaining("differs from the version that b has published")],
  ]);
  a.write(2);
  c.write(2);
  await settle();
  expect([await owner(), hosts.flatMap(({ fixture }) => fixture.currentProblems)]).toEqual([
    "b",
    [],
  ]);
  const writes = hosts.map(({ fixture }) => fixture.writes);
  await settle();
  expect(hosts.map(({ fixture }) => fixture.writes)).toEqual(writes);
  c.write(1);
  expect(await settle()).toBe("1 1");
});

test("an equal site that arrives from another host just before the first write does not fail a deploy", async () => {
  a.write(1);
  await a.run();
  const { publisher } = b.fixture;
  const putClaimed = publisher.putClaimed.bind(publisher);
  using write = vi.spyOn(publisher, "putClaimed").mockImplementation(async (...args) => {
    if (args[0] === "apps" && args[1].id === app()) await replicate();
    return await putClaimed(...args);
  });
  b.write(1);
  await b.run();
  expect(write.mock.settledResults.filter(({ type }) => type === "rejected")).toMatchObject([
    { value: { code: "STORE_OWNER" } },
  ]);
  expect(b.fixture.problems.filter((text) => text.includes(app()))).toEqual([]);
  expect([await settle(), await owner()]).toEqual(["1 1", "a"]);
});

test("a change that is made while the host is stopped applies once the host has caught up", async () => {
  await publishOn(a, b);
  b.write(2);
  await b.restart();
  b.fixture.isCurrent = false;
  expect(await settle()).toBe("1 1");
  b.fixture.isCurrent = true;
  expect(await settle()).toBe("2 2");
});

const EDITS = [
  { edit: "an old value", between: { ip_allow: "10.2.0.0/16" }, last: {}, versions: "3 3" },
  { edit: "a removed rule", between: { ip_allow: undefined }, last: {}, versions: "3 3" },
  { edit: "a rule that is gone", between: {}, last: { ip_allow: undefined }, versions: "3" },
];

test.each(EDITS.flatMap((one) => ["follower", "owner"].map((role) => ({ ...one, role }))))(
  "a returning $role whose file was edited to $edit changes nothing, and keeps its machine",
  async ({ between, last, versions, role }) => {
    await (role === "owner" ? publishOn(b, a) : publishOn(a, b));
    for (const host of [a, b]) host.write(2, between);
    await settle([a]);
    a.write(3, last);
    await settle([a]);
    for (const more of [{}, {}, { compression: true }]) {
      b.write(2, { ...between, ...more });
      await b.restart();
      await settle();
      b.fixture.nowMs += 5_000;
      expect([await settle(), await owner()]).toEqual([versions, "a"]);
      expect(await a.machineHosts()).toEqual(["a", "b"]);
      expect(b.fixture.currentProblems).toEqual([expect.stringMatching(/^site.json: .* update/)]);
    }
    a.delete();
    expect([await settle(), await owner()]).toEqual([versions, "b"]);
    b.write(3, last);
    expect([await settle(), b.fixture.currentProblems]).toEqual([versions, []]);
  },
);

test("a take-over by hand applies the outdated edit of a returning host", async () => {
  await publishOn(a, b);
  for (const version of [2, 3]) {
    a.write(version);
    await settle([a]);
  }
  b.write(2);
  await b.restart();
  expect(await settle()).toBe("3 3");
  const action = { kind: "takeOver", objectKind: "apps", id: app() } as const;
  await b.fixture.publisher.backend.act(action, { takeOverFrom: "a" });
  expect(await settle()).toBe("2 2");
});

test.each(EDITS.slice(0, 2))(
  "an edit to $edit on a host that is cut off does not replace the later rule",
  async ({ between }) => {
    await publishOn(a, b);
    for (const host of [b, a]) {
      host.write(2, between);
      await host.run();
    }
    a.write(3);
    await a.run();
    expect([await settle(), await a.machineHosts()]).toEqual(["3 3", ["a", "b"]]);
    expect(b.fixture.currentProblems).toEqual([expect.stringMatching(/^site.json: /)]);
  },
);

test("a change to a host's backends does not apply its outdated settings", async () => {
  await publishOn(a, b);
  a.write(2);
  await settle();
  b.write(1, { backends: "192.0.2.2:80" });
  expect(await settle()).toBe("2 2");
  const query = { appId: app(), nodeId: "b", after: "", limit: 10 };
  expect(await a.fixture.base.backend.list("machines", query)).toMatchObject([
    { services: [{ address: "192.0.2.2:80" }] },
  ]);
});

test.each<[string, () => Promise<void> | void]>([
  ["a restart", () => a.restart()],
  ["a restore", () => a.restart({ isRestored: true })],
  ["an old image of the owner", () => (b.write(1), b.restart({ isRestored: true }))],
  ["a first start", () => (c.write(3), c.restart())],
  ["an old copy of the file on another host", () => c.write(1)],
  ["deleting the only current copy", () => b.delete()],
])("%s does not revert a site", async (_name, act) => {
  await publishOn(a, b);
  b.write(2);
  await settle();
  await act();
  expect(await settle()).toBe("2 2");
  expect(hosts.flatMap(({ fixture }) => fixture.currentProblems)).not.toEqual([]);
});

test("a site that has moved with other settings gets them when its first copy is deleted", async () => {
  await publishOn(a);
  b.write(2);
  await b.restart();
  expect(await settle()).toBe("1 1");
  a.delete();
  expect(await settle()).toBe("2 2");
});

test("a copy that was never applied does not remove an access rule when it inherits a site", async () => {
  await publishOn(a);
  b.write(2, { ip_allow: undefined });
  await b.restart();
  await settle();
  a.delete();
  expect([await settle(), await owner()]).toEqual(["1 1", "b"]);
});

test.each([
  [2, 3],
  [3, 2],
])("concurrent edits to versions %i and %i leave one whole definition", async (first, second) => {
  await publishOn(a, b, c);
  const rule = { ip_allow: "10.2.0.0/16" };
  b.write(first, rule);
  c.write(second, rule);
  await Promise.all([b.run(), c.run()]);
  expect(["2 2", "2 3"]).toContain(await settle());
});

const [DENY, ALLOW] = [{ ip_deny: ["192.0.2.9"] }, { ip_allow: ["10.9.0.0/16"] }];

test.each([
  [DENY, "owner", DENY],
  [DENY, "other host", ALLOW],
  [DENY, "other host", { ...DENY, ...ALLOW }],
  [{ ip_allow: ["10.8.0.0/16"] }, "owner", { ip_allow: ["10.7.0.0/16"] }],
])("a concurrent %j closes a site until its %s has %j", async (rival, editor, rules) => {
  await publishOn(a, b);
  a.write(1, { ip_allow: undefined, ...rival });
  b.write(1, ALLOW);
  await Promise.all([a.run(), b.run()]);
  await settle();
  const read = async () => APP_SETTINGS.readColumn((await a.servingApp())?.settings ?? "");
  expect([await owner(), (await read()).brokenRules.length > 0]).toEqual(["b", true]);
  (editor === "owner" ? b : a).write(1, { ip_allow: undefined, ...rules });
  await settle();
  expect(await read()).toMatchObject({ settings: rules, brokenRules: [] });
});

test.each(
  [{}, { via: true }, { body_timeout_ms: 1_000 }].flatMap((other) =>
    ["created", "edited"].flatMap((how) => [0, 2].map((at) => ({ other, how, at }))),
  ),
)(
  "a site that is $how with a rule on host $at and concurrently with $other keeps the rule",
  async ({ other, how, at }) => {
    const open = { ip_allow: undefined };
    for (const host of how === "edited" ? hosts : []) {
      host.write(1, open);
      await settle();
    }
    const protecting = hosts[at] as Host;
    protecting.write(2);
    b.write(3, { ...open, ...other });
    await Promise.all([protecting.run(), b.run()]);
    await replicate();
    for (const { fixture } of hosts) await fixture.base.backend.act({ kind: "sweepGuards" });
    await settle();
    expect((await a.servingApp())?.settings).toContain("10.2.0.0/16");
    await expectRuleInColumn();
    expect(b.fixture.currentProblems).toEqual([expect.stringContaining("update this file")]);
  },
);

test.each([
  ["a", "b", 2],
  ["a", "b", 3],
  ["b", "a", 1],
  ...[2, 3, 4, 5, 6, 7].map((step) => ["c", "ab", step] as const),
  ...[2, 3].map((step) => ["a", "", step] as const),
] as const)(
  "a change to a site of %s and '%s' does not remove a rule that arrives after its read number %i",
  async (first, others, step) => {
    const open = { ip_allow: undefined };
    for (const name of first + others) {
      hosts["abc".indexOf(name)]!.write(1, open);
      await settle();
    }
    a.write(2);
    await a.run();
    b.write(3, open);
    const { backend } = b.fixture.base;
    const get = backend.get.bind(backend);
    let stepsLeft = step;
    const spy = vi.spyOn(backend, "get").mockImplementation(async (kind, id) => {
      const stored = await get(kind, id);
      if (kind === "apps" && id === app() && (stepsLeft -= 1) === 0) await replicate();
      return stored;
    });
    await b.run();
    spy.mockRestore();
    await replicate();
    for (const { fixture } of hosts) await fixture.base.backend.act({ kind: "sweepGuards" });
    await settle();
    expect((await a.servingApp())?.settings).toContain("10.2.0.0/16");
    await expectRuleInColumn();
    expect(b.fixture.currentProblems).not.toEqual([]);
  },
);

test.each([{}, { via: true }])(
  "a site keeps its rule if an edit with %j follows the record of the rule's copy, but precedes the rule",
  async (other) => {
    const open = { ip_allow: undefined };
    for (const host of [a, b]) {
      host.write(1, open);
      await settle();
    }
    a.write(2);
    await a.run();
    await replicate(1);
    b.write(3, { ...open, ...other });
    await b.run();
    await replicate();
    for (const { fixture } of hosts) await fixture.base.backend.act({ kind: "sweepGuards" });
    expect(await settle()).toBe("2 2");
    await expectRuleInColumn();
  },
);

test.each([
  ["backends", {}],
  ["only a redirect", { backends: undefined, redirect: "example.com" }],
])("a site with %s stays published until its last copy is deleted", async (_name, fields) => {
  for (const host of hosts) {
    host.write(1, fields);
    await settle();
  }
  afterMerge = async (host) => expect(await host.versions()).toBe("1 1");
  a.delete();
  await settle();
  expect(await owner()).toBe("b");
  c.delete();
  await settle();
  afterMerge = null;
  b.delete();
  expect(await settle()).toBe("");
  const rows = await a.fixture.base.store.select("SELECT id FROM patina_apps WHERE id GLOB ?", [
    `settings/@site/${app()}/*`,
  ]);
  expect(rows).toEqual([]);
});

test.each(["created", "edited"].flatMap((how) => [0, 2].map((at) => ({ how, at }))))(
  "a site that is $how with a blocking route on host $at and concurrently with another route keeps the block",
  async ({ how, at }) => {
    const open = { ip_allow: undefined };
    for (const host of how === "edited" ? hosts : []) {
      host.write(1, open);
      await settle();
    }
    const protecting = hosts[at] as Host;
    const block = { match: { path_prefix: "/admin" }, respond: { status: 404 } };
    protecting.write(2, { ...open, routes: [block] });
    for (const path of ["/x", "/y"]) {
      b.write(3, {
        ...open,
        routes: [{ match: { path_prefix: path }, response_headers: { a: "b" } }],
      });
      await b.run();
    }
    await protecting.run();
    await replicate();
    for (const { fixture } of hosts) await fixture.base.backend.act({ kind: "sweepGuards" });
    await settle();
    expect((await a.servingApp())?.settings).toContain("/admin");
    await expectRuleInColumn();
  },
);

test.each([
  ["site", (values: object) => b.write(1, { ip_allow: undefined, ...values })],
  ["long-form file", (values: object) => b.writeApp(values)],
])("an unrelated edit of the winner's %s keeps a concurrent rule", async (_name, edit) => {
  await a.fixture.api.json("PUT", `/v1/apps/${app()}`, { settings: { ip_allow: "10.9.0.0/16" } });
  const isProtectedAfter = async (values: object) => {
    edit(values);
    await b.run();
    await replicate();
    await b.fixture.base.backend.act({ kind: "sweepGuards" });
    const stored = await b.fixture.base.backend.get("apps", app());
    return stored?.settings?.includes("10.9.0.0/16");
  };
  edit({ body_timeout_ms: 1_000 });
  await b.run();
  expect(await isProtectedAfter({ body_timeout_ms: 2_000 })).toBe(true);
  expect(await isProtectedAfter({ body_timeout_ms: 3_000 })).toBe(true);
  expect(await isProtectedAfter({ ip_allow: "10.9.0.0/16" })).toBe(true);
  expect(await isProtectedAfter({})).toBe(false);
});

test("a protected site publishes no backend until another host's app has its rule", async () => {
  await a.fixture.api.json("PUT", `/v1/apps/${app()}`, { settings: {} });
  await replicate();
  b.write(2);
  await settle();
  expect(await a.machineHosts()).toEqual([]);
  expect(b.fixture.currentProblems.join()).toContain(
    `app ${app()} lacks the ip_allow of site.json`,
  );
  await a.fixture.api.json("PUT", `/v1/apps/${app()}`, { settings: { ip_allow: "10.2.0.0/16" } });
  await settle();
  expect(await a.machineHosts()).toEqual(["b"]);
});

test("an outdated copy with a rule that another host has removed still publishes its backends", async () => {
  await publishOn(a, b);
  a.write(2, { ip_allow: undefined });
  await settle();
  b.write(1, { backends: ["192.0.2.1:80", "192.0.2.2:80"] });
  expect([await settle(), await a.machineHosts()]).toEqual(["2", ["a", "b", "b"]]);
});

test("a site passes to the next host if the first one that declares it does not act", async () => {
  await publishOn(a, b, c);
  a.delete();
  await settle([a, c]);
  expect(await owner()).toBe("a");
  c.fixture.nowMs += 5_000;
  await settle([a, c]);
  expect(await owner()).toBe("c");
});

test("a site takes over neither an app nor a hostname from the API", async () => {
  await a.fixture.api.json("PUT", `/v1/apps/${app()}`, { settings: { ip_allow: "10.9.0.0/16" } });
  await a.fixture.api.json("PUT", `/v1/hostnames/v9.${app()}`, { app: app() });
  await replicate();
  await publishOn(b);
  b.write(2);
  await settle();
  expect([await owner(), await a.versions()]).toEqual(["a", expect.stringMatching(/^9 .*9$/)]);
  expect(b.fixture.currentProblems.join()).toContain("is owned by node a");
});

test("a hostname that the API has added to a site survives a change on another host", async () => {
  await publishOn(a, b);
  await a.fixture.api.json("PUT", `/v1/hostnames/v9.${app()}`, { app: app() });
  b.write(2);
  expect(await settle()).toBe("2 2 9");
  await a.fixture.api.json("DELETE", `/v1/hostnames/v9.${app()}`);
});

test("the owner rule rejects a change on another host, but lets the owner give up a site", async () => {
  for (const { fixture } of hosts) fixture.protectsOwners = true;
  await publishOn(a, b);
  b.write(2);
  expect(await settle()).toBe("1 1");
  expect(b.fixture.currentProblems.join()).toContain("routing.owner_writes_only");
  a.delete();
  expect(await settle()).toBe("2 2");
});

test("a take-over by hand applies that host's copy", async () => {
  await publishOn(a, b);
  a.write(2);
  await settle();
  await b.fixture.api.json("POST", `/v1/apps/${app()}/take-over`);
  expect(await settle()).toBe("1 1");
});

test("a new file without the site's access rule is reported and not applied", async () => {
  await publishOn(a);
  b.write(2, { ip_allow: undefined });
  expect(await settle()).toBe("1 1");
  expect(b.fixture.currentProblems.join()).toContain("differs from the version that a");
});

test.each([
  ["a setting", { compression: true }],
  ["the first hostname", { app: "renamed" }],
])("a change to %s in an outdated copy does not remove an access rule", async (_name, change) => {
  const open = { ip_allow: undefined };
  for (const host of [a, b]) {
    host.write(1, open);
    await settle();
  }
  a.write(2);
  await settle();
  b.write(1, { ...open, ...change });
  await settle();
  await b.restart();
  expect([await settle(), await a.machineHosts()]).toEqual(["2 2", ["a", "b"]]);
  expect(b.fixture.currentProblems).toEqual([expect.stringContaining("lacks the ip_allow that a")]);
  b.write(3);
  expect(await settle()).toBe("3 3");
  a.write(4, open);
  expect(await settle()).toBe("4");
  expect(a.fixture.logged.findLast(({ event }) => event === "access-rule-removed")?.msg).toContain(
    `host a has removed ip_allow from the app ${app()}`,
  );
});

test("an edit of an outdated copy does not remove a rule that leads to another app, but its own copy can", async () => {
  await publishOn(a, b);
  a.write(1, { routes: [{ match: { path_prefix: "/admin" }, to: { app: "gate" } }] });
  await settle();
  b.write(1, { compression: true });
  await settle();
  expect(b.fixture.currentProblems).toEqual([expect.stringContaining("lacks the routes that a")]);
  a.write(2);
  expect(await settle()).toBe("2 2");
});

test("an unrelated edit of an outdated copy does not restore a rule's old value, until it is taken over", async () => {
  await publishOn(a, b);
  a.write(2);
  await settle();
  b.write(1, { compression: true });
  expect(await settle()).toBe("2 2");
  await b.fixture.api.json("POST", `/v1/apps/${app()}/take-over`);
  expect(await settle()).toBe("1 1");
});

test("an earlier copy with an access rule applies when it inherits a public site", async () => {
  await publishOn(a, b);
  b.write(2, { ip_allow: undefined });
  expect(await settle()).toBe("2");
  b.delete();
  expect(await settle()).toBe("1 1");
});

test("an edit that replaces a backend and removes a rule keeps the rule until every host's old backend has left", async () => {
  const edit = { backends: "192.0.2.2:80", ip_allow: undefined, ip_deny: "10.9.0.0/16" };
  const readSettings = async () => (await settle(), (await c.servingApp())?.settings);
  await publishOn(a, b);
  b.write(1, edit);
  expect(await readSettings()).toMatch(/^(?=.*ip_allow)(?=.*ip_deny)/);
  expect(b.fixture.currentProblems).toEqual([expect.stringContaining("make the same edit on a")]);
  await b.restart();
  b.write(1, { ...edit, compression: true });
  expect(await readSettings()).toMatch(/^(?=.*ip_allow)(?=.*compression)/);
  a.fixture.closed.add(edit.backends);
  a.write(1, { ...edit, compression: true });
  expect(await readSettings()).toContain("ip_allow");
  a.fixture.closed.clear();
  expect(await readSettings()).not.toContain("ip_allow");
  expect(hosts.flatMap(({ fixture }) => fixture.currentProblems)).toEqual([]);
});

test("a site with an auth server keeps its machines while its first hostname changes", async () => {
  const [[, added]] = ADDITIONS;
  a.write(1, added);
  await settle();
  afterMerge = async (host) => expect(await host.missing()).toEqual([]);
  a.write(1, { ...added, hostnames: [`new.${app()}`, app()] });
  expect([await settle(), await a.machineHosts()]).toEqual(["", ["a", "a"]]);
  expect((await a.servingApp())?.id).toBe(`new.${app()}`);
});

const ADDITIONS = [
  ["an auth server", { forward_auth: "http://192.0.2.9:9091/check" }],
  ["a path", { paths: { "/api": "192.0.2.9:4000" } }],
] as const;

test.each(ADDITIONS)("%s has a machine whenever a site's settings use it", async (_name, added) => {
  await publishOn(a);
  afterMerge = async (host) => expect(await host.missing()).toEqual([]);
  a.write(2, added);
  expect([await settle(), await a.machineHosts()]).toEqual(["2 2", ["a", "a"]]);
  a.write(3);
  expect([await settle(), await a.machineHosts()]).toEqual(["3 3", ["a"]]);
  expect(await a.fixture.ids("apps")).not.toContain(`${app()}:auth`);
});

test("a named backend exists whenever a rule uses it, and never without the default service", async () => {
  const added = {
    backends: [{ name: "api", address: "192.0.2.9:4000" }, "192.0.2.1:80"],
    routes: [{ match: { path_prefix: "/api" }, to: { service: "api" } }],
  };
  await publishOn(a, b);
  afterMerge = async (host) => expect(await host.missing()).toEqual([]);
  for (const [version, fields] of [
    [2, added],
    [3, {}],
  ] as const)
    for (const host of [a, b]) {
      host.write(version, fields);
      expect(await settle()).toBe(`${version} ${version}`);
    }
  expect([(await a.servingApp())?.defaultService, await a.machineHosts()]).toEqual([
    null,
    ["a", "b"],
  ]);
});

test("deleting a copy whose first hostname has changed returns its hostnames to the other copy", async () => {
  await publishOn(a, b);
  b.write(1, { hostnames: [`new.${app()}`, app()] });
  await settle();
  afterMerge = async (host) => expect(await host.missing()).toEqual([]);
  b.delete();
  expect([await settle(), await c.machineHosts()]).toEqual(["1 1", ["a"]]);
  expect(await c.fixture.base.backend.get("hostnames", app())).toMatchObject({
    appId: app(),
    nodeId: "a",
  });
});

test("a deleted copy with a new first hostname and a new access rule stays until the other copy has both", async () => {
  const hostnames = [`new.${app()}`, app()];
  await publishOn(a, b);
  b.write(2, { hostnames });
  await settle();
  afterMerge = async (host) => {
    expect(await host.missing()).toEqual([]);
    expect((await host.servingApp())?.settings).toContain("10.2.");
  };
  b.delete();
  await settle();
  expect(b.fixture.currentProblems.join()).toContain("with other access rules");
  a.write(2, { hostnames });
  expect([await settle(), await c.machineHosts()]).toEqual(["", ["a"]]);
});

test("a site adopts an app from its own host's API only if it repeats the app's settings", async () => {
  await a.fixture.api.json("PUT", `/v1/apps/${app()}`, { settings: { ip_allow: "10.9.0.0/16" } });
  await publishOn(a);
  expect([await settle(), await a.machineHosts()]).toEqual(["9", []]);
  expect(a.fixture.currentProblems).toEqual([expect.stringContaining("would replace ip_allow")]);
  a.write(9);
  expect(await settle()).toBe("9 9");
  a.write(2);
  expect(await settle()).toBe("2 2");
});

test("a hostname that is added with an auth server is not published before the access rule", async () => {
  await publishOn(a);
  afterMerge = async (host) => expect(await host.versions()).not.toMatch(/^1.* 2/);
  a.write(2, ADDITIONS[0][1]);
  expect(await settle()).toBe("2 2");
});

test.each([
  ...ADDITIONS,
  [
    "a named backend",
    {
      backends: ["192.0.2.1:80", { name: "api", address: "192.0.2.9:4000" }],
      routes: [{ match: { path_prefix: "/api" }, to: { service: "api" } }],
    },
  ] as const,
])("%s of a deleted copy stays until another copy is applied", async (_name, added) => {
  await publishOn(a, b);
  b.write(2, added);
  await settle();
  afterMerge = async (host) => expect(await host.missing()).toEqual([]);
  b.delete();
  await settle();
  await b.restart();
  expect([await settle(), await a.machineHosts()]).toEqual(["2 2", ["a", "b"]]);
  b.fixture.nowMs += 30_000;
  await settle();
  expect(b.fixture.currentProblems).toEqual([expect.stringContaining("is not removed, because")]);
  a.write(3, added);
  expect([await settle(), await a.machineHosts()]).toEqual(["3 3", ["a", "a"]]);
  expect(hosts.flatMap(({ fixture }) => fixture.currentProblems)).toEqual([]);
});

test("the backends of a deleted copy stay while the other copy has none", async () => {
  for (const host of [a, b]) {
    host.write(1, { backends: undefined, redirect: "example.com" });
    await settle();
  }
  b.write(2);
  await settle();
  b.delete();
  expect([await settle(), await a.machineHosts()]).toEqual(["2 2", ["b"]]);
  a.delete();
  expect([await settle(), await a.machineHosts()]).toEqual(["", []]);
});

test.each([
  ["the owner", () => [a, b]],
  ["another host", () => [b, a]],
])("a change on %s applies if it also changes the first hostname", async (_name, order) => {
  const [first, second] = order() as [Host, Host];
  const hostnames = [`new.${app()}`, app()];
  await publishOn(a, b);
  afterMerge = async (host) => expect(await host.missing()).toEqual([]);
  first.write(2, { hostnames });
  await settle();
  expect((await c.servingApp())?.settings).toContain("10.2.");
  await second.restart({ isRestored: true });
  await settle();
  expect((await c.servingApp())?.settings).toContain("10.2.");
  second.write(2, { hostnames });
  expect([await settle(), await c.machineHosts()]).toEqual(["", ["a", "b"]]);
  expect(hosts.flatMap(({ fixture }) => fixture.currentProblems)).toEqual([]);
});

test.each<[string, () => Promise<void> | void]>([
  ["a host that did not have the site", () => c.write(2, { app: "other" })],
  ["a restored host", () => (b.write(2, { app: "other" }), b.restart({ isRestored: true }))],
  [
    "a host under the owner rule",
    () => {
      b.fixture.protectsOwners = true;
      b.write(2, { app: "other" });
    },
  ],
])("%s does not move a hostname to another app", async (_name, act) => {
  await publishOn(a, b);
  await act();
  await settle();
  expect((await a.servingApp())?.id).toBe(app());
  expect(hosts.flatMap(({ fixture }) => fixture.currentProblems).join()).toContain("is owned by");
});

test("a rejected edit fails the deploy of its site, but not of another site in the same file", async () => {
  const open = { ip_allow: undefined };
  const other = { hostnames: `other.${app()}`, backends: "192.0.2.9:80" };
  for (const host of [a, b]) {
    host.write(1, open);
    await settle();
  }
  a.write(2);
  await settle();
  b.write(1, { ...open, compression: true }, [other]);
  await settle();
  expect(await b.deployProblems(app())).toEqual([expect.stringContaining("lacks the ip_allow")]);
  expect(await b.deployProblems(other.hostnames)).toEqual([]);
});

test("an upgrade that adds the default profile is not an edit, and the owner publishes the profile", async () => {
  await publishOn(a, b);
  await upgrade(b);
  expect([await owner(), b.fixture.currentProblems]).toEqual(["a", []]);
  await upgrade(a);
  expect((await b.servingApp())?.settings).toContain('"limit_profile":"relaxed"');
  expect([await owner(), a.fixture.currentProblems, b.fixture.currentProblems]).toEqual([
    "a",
    [],
    [],
  ]);
});

test.each(["a follower", "the owner"])(
  "an upgrade of %s does not publish its outdated copy",
  async (role) => {
    await publishOn(a, b);
    b.write(1, { compression: true });
    await settle();
    if (role === "the owner") b.delete();
    await settle();
    await upgrade(a);
    expect((await a.servingApp())?.settings).toContain("compression");
  },
);

test("an upgrade of a host whose copy lacks an access rule keeps the rule, and does not freeze its backends", async () => {
  await publishOn(a, b);
  b.write(2);
  await settle();
  await upgrade(a);
  expect(await settle()).toBe("2 2");
  expect(a.fixture.currentProblems).toEqual([expect.stringContaining("differs from the version")]);
});

test("an upgrade of the owner keeps an access rule that was added through the API", async () => {
  await publishOn(a);
  const { backend } = a.fixture.publisher;
  const settings = JSON.stringify({ ip_allow: ["10.1.0.0/16"], ip_deny: ["10.1.2.0/24"] });
  await backend.put("apps", { id: app(), name: app(), settings });
  await upgrade(a);
  expect((await a.servingApp())?.settings).toContain("ip_deny");
});

test("an upgrade of the owner does not restore an access rule that was removed through the API", async () => {
  await publishOn(a);
  await a.fixture.api.json("PUT", `/v1/apps/${app()}`, { settings: {} });
  await upgrade(a);
  expect((await a.servingApp())?.settings).toBe('{"limit_profile":"relaxed"}');
});

/** Restarts a host with the default profile, as an upgrade from 0.8 does. */
async function upgrade(host: Host): Promise<void> {
  host.profile = "relaxed";
  await host.restart();
  await settle();
}

async function publishOn(...declaring: Host[]): Promise<void> {
  for (const host of declaring) {
    host.write(1);
    await host.run();
    await replicate();
  }
}

/** Lets the hosts act until they have nothing more to write, and returns the versions that all of them have. */
async function settle(running = hosts): Promise<string> {
  await replicate();
  for (let round = 0; ; round += 1) {
    expect(round).toBeLessThan(8);
    await Promise.all(running.map((host) => host.run()));
    if ((await replicate()) === 0) break;
  }
  const versions = new Set(await Promise.all(hosts.map((host) => host.versions())));
  return [...versions].join(" or ");
}

/** Delivers each host's new commits to the other hosts, and returns their number. */
async function replicate(commitsMax = Infinity): Promise<number> {
  let count = 0;
  for (const from of hosts) {
    const commits = from.fixture.base.commits.slice(from.sent, from.sent + commitsMax);
    from.sent += commits.length;
    count += commits.length;
    for (const { changesets } of commits)
      for (const to of hosts.filter((host) => host !== from)) {
        await to.fixture.base.store.apply(changesets);
        await afterMerge?.(to);
      }
  }
  return count;
}

async function owner(): Promise<string | undefined> {
  return (await a.fixture.base.backend.get("apps", app()))?.nodeId;
}

/** Expects that the site has repaired its row, so that no version overrules the column. */
async function expectRuleInColumn(): Promise<void> {
  const { store, backend } = a.fixture.base;
  const [stored, resolved] = [
    await store.getObject("apps", app()),
    await backend.get("apps", app()),
  ];
  expect(stored?.settings).toBe(resolved?.settings);
}
