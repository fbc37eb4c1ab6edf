/** Tests edits of a site's backends with a real store and directory. The tests set the checks' results. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { CheckRunner } from "../../apps/checks/check-runner.ts";
import type { DrainResult } from "../../apps/objects/drain/machine-drains.ts";
import { PublishingFixture } from "../../apps/objects/publishing-fixture.ts";
import { addressOf, isServing } from "../../deploys/machine-health.ts";
import { FileSource } from "../files/file-source.ts";
import { describeHandover } from "../handover-state.ts";
import type { Reconciler } from "../reconciler.ts";

const [OLD, NEW] = ["192.0.2.1:80", "192.0.2.2:80"];
const OFFICE = { ip_allow: "10.0.0.0/8" };
let host: PublishingFixture;
let directory: string;
let reconciler: Reconciler;

beforeEach(async () => {
  host = await PublishingFixture.start();
  directory = mkdtempSync(join(tmpdir(), "patina-deploys-"));
  reconciler = host.reconciler("files");
});

afterEach(async () => {
  await host[Symbol.asyncDispose]();
  rmSync(directory, { recursive: true });
});

test("a removed backend leaves immediately, and its cordon does not pass to the remaining one", async () => {
  await edit({ backends: [OLD, NEW] });
  const [id = "", other] = [await idOf(OLD), await idOf(NEW)];
  await host.base.backend.act({ kind: "cordon", id, isCordoned: true });
  await edit({ backends: NEW });
  expect([await states(), await idOf(NEW)]).toEqual([{ [NEW]: "declared" }, other]);
  expect(await host.machine(other ?? "")).not.toHaveProperty("cordonedAtMs");
});

test("a site that two files define does not fail the deploy of another site in the ignored file", async () => {
  const blog = { hostnames: "blog.test", app: "blog", backends: "192.0.2.8:80" };
  writeFileSync(join(directory, "blog.json"), JSON.stringify({ sites: [blog] }));
  await edit({ backends: OLD }, [{ ...blog, backends: "192.0.2.9:80", compression: true }]);
  expect(host.currentProblems).toHaveLength(2);
  const [pass, { publisher }] = [reconciler.lastPass, host];
  const { problems } = await describeHandover("shop", { source: "files", pass, publisher });
  expect(problems).toEqual([]);
});

test("a machine of 0.6 keeps its ID without a write, until its address is replaced", async () => {
  const machine = { app: "shop", state: "started", services: [{ name: "web", address: OLD }] };
  const file = { machines: [{ id: "here:site:shop:1", ...machine }] };
  await edit({}, [], file);
  const { updatedAtMs } = (await host.machine("here:site:shop:1")) ?? {};
  await edit({ backends: [NEW, OLD] });
  expect(await host.machine("here:site:shop:1")).toMatchObject({ updatedAtMs });
  expect(await states()).toEqual({ [OLD]: "declared", [NEW]: "declared" });
  await edit({ backends: "192.0.2.3:80" });
  await expect
    .poll(() => host.ids(), { timeout: 60_000 })
    .toEqual([expect.stringMatching(/:shop:[\da-f]{8}$/)]);
});

test.each([
  ["backends", (address: string) => ({ backends: address })],
  ["paths", (address: string) => ({ paths: { "/api": address } })],
])("a replaced address in %s serves until the new one responds", async (_, site) => {
  await edit(site(OLD));
  host.closed.add(NEW);
  await edit(site(NEW));
  await restart(site(NEW));
  expect(await states()).toEqual({ [OLD]: "waiting", [NEW]: "declared" });
  host.closed.clear();
  await expect.poll(states, { timeout: 60_000 }).toEqual({ [NEW]: "declared" });
});

test("a new backend without a check gets no traffic until it responds, or until the old one stops", async () => {
  await edit({ backends: OLD });
  host.closed.add(NEW);
  await edit({ backends: NEW });
  await restart({ backends: NEW });
  expect(await serving()).toEqual([OLD]);
  host.closed.add(OLD);
  await expect.poll(() => serving(), POLL).toEqual([OLD, NEW]);
});

test("a rollback outlasts a restart, and happens only once", async () => {
  await startDrain();
  host.closed.add(NEW);
  await expect.poll(readReason, POLL).toContain("is in service instead");
  await expect.poll(() => serving(), POLL).toEqual([OLD]);
  host.closed.clear();
  await restart({ backends: NEW });
  expect([await serving(), await readReason()]).toEqual([
    [OLD],
    expect.stringContaining("instead"),
  ]);
  vi.spyOn(host.publisher.backend, "awaitEdges").mockImplementation((_id, _signal, goal) =>
    Promise.resolve({ isDrained: goal !== undefined, edges: [] }),
  );
  await reconciler.retryHandover("shop");
  await expect.poll(() => serving(), POLL).toEqual([NEW]);
  host.closed.add(NEW);
  await expect
    .poll(() => (reconciler.retry(), host.currentProblems.join()), POLL)
    .toContain("cannot return");
  expect(await serving()).toEqual([NEW]);
});

test("an operator's cordon of a draining backend outlasts a restart", async () => {
  await startDrain();
  await host.api.json("POST", `/v1/machines/${await idOf(OLD)}/cordon`);
  await restart({ backends: NEW });
  host.closed.add(NEW);
  await expect.poll(readReason, POLL).toContain("refused");
  expect(await serving()).toEqual([NEW]);
});

test("a renamed site's old backend is not copied into an app with a weaker rule", async () => {
  await edit({ app: undefined, backends: OLD, ...OFFICE });
  const put = vi.spyOn(host.publisher, "putClaimed");
  await edit({ app: undefined, hostnames: ["new.test", "shop.test"], backends: NEW });
  await expect.poll(() => serving("shop.test"), POLL).toEqual([]);
  const written = put.mock.calls.flatMap(([, one]) => ("services" in one ? addressOf(one) : []));
  expect([...new Set(written)]).toEqual([NEW]);
});

test.each<[string, object, () => unknown]>([
  ["has stopped", {}, () => host.closed.add(OLD)],
  ["would have a weaker rule", OFFICE, () => undefined],
  [
    "has been cordoned by the operator",
    {},
    async () => host.api.json("POST", `/v1/machines/${await idOf(OLD)}/cordon`),
  ],
])("an old backend that %s does not return to service", async (_name, fields, act) => {
  await startDrain(fields);
  await act();
  host.closed.add(NEW);
  await expect
    .poll(() => (reconciler.retry(), host.currentProblems.join()), POLL)
    .toContain("cannot return");
  expect(await serving()).toEqual([NEW]);
});

test.each([
  ["a live site", true],
  ["a new site", false],
])(
  "a hostname that moves to %s with a rule moves at once, and its former site stays public",
  async (_name, exists) => {
    const blog = { hostnames: ["blog.test"], app: "blog", backends: NEW, ...OFFICE };
    await edit({ hostnames: ["shop.test", "alias.test"], backends: OLD }, exists ? [blog] : []);
    host.closed.add(NEW);
    const put = vi.spyOn(host.publisher, "putClaimed");
    await edit({ backends: OLD }, [{ ...blog, hostnames: ["blog.test", "alias.test"] }]);
    expect(await host.base.backend.get("hostnames", "alias.test")).toMatchObject({ appId: "blog" });
    expect(put.mock.calls.filter(([, { id }]) => id === "shop")).toEqual([]);
    expect(host.publisher.removedMachines.size).toBe(0);
  },
);

test("a new first hostname waits for the site's new backend, and its new rule applies to the old one", async () => {
  const site = { app: undefined, hostnames: ["new.test", "shop.test"], backends: NEW, ...OFFICE };
  const readApp = async () => (await host.base.backend.get("hostnames", "shop.test"))?.appId;
  await edit({ app: undefined, backends: OLD });
  host.closed.add(NEW);
  await edit(site);
  await expect.poll(async () => (await describe("new.test")).reason, POLL).toContain("refused");
  // The clock passes the limit of other staged changes.
  const nowMs = performance.now.bind(performance);
  const clock = vi.spyOn(performance, "now").mockImplementation(() => nowMs() + 31_000);
  onTestFinished(() => clock.mockRestore());
  await expect
    .poll(() => (reconciler.retry(), host.currentProblems.join()), POLL)
    .toContain("not applied yet");
  expect([await readApp(), await serving("shop.test")]).toEqual(["shop.test", [OLD]]);
  expect((await host.base.backend.get("apps", "shop.test"))?.settings).toContain("10.0.0.0/8");
  host.closed.clear();
  await expect.poll(() => serving("shop.test"), POLL).toEqual([]);
  expect(await readApp()).toBe("new.test");
});

test("an earlier address is probed again while another site's handover is unfinished", async () => {
  const [stuck, unused] = ["192.0.2.8:80", "192.0.2.9:80"];
  const others = [{ hostnames: "blog.test", backends: stuck }];
  host.closed.add(stuck);
  await edit({ backends: OLD }, [{ hostnames: "blog.test", backends: unused }]);
  for (const backends of [NEW, OLD]) {
    await edit({ backends }, others);
    await expect.poll(states, { timeout: 60_000 }).toEqual({ [backends]: "declared" });
  }
  host.closed.add(NEW);
  await edit({ backends: NEW }, others);
  await expect.poll(readReason, { timeout: 60_000 }).toContain("fails: refused");
});

test("a replacement that never responded leaves with the next edit", async () => {
  const mistyped = "192.0.2.9:80";
  host.closed.add(mistyped).add(NEW);
  await edit({ backends: OLD });
  await edit({ backends: mistyped });
  await expect.poll(readReason, { timeout: 60_000 }).toContain("refused");
  await edit({ backends: NEW });
  expect(await states()).toEqual({ [OLD]: "waiting", [NEW]: "declared" });
});

test("a backend that another site shares serves until its replacement's check passes", async () => {
  const others = [{ hostnames: "blog.test", backends: OLD }];
  await edit({ backends: OLD }, others);
  await edit({ backends: NEW, check: "/up" }, others);
  expect(await states()).toEqual({ [OLD]: "waiting", [NEW]: "declared" });
  await host.merge("UPDATE checks SET status = 'passing'");
  await expect.poll(states, { timeout: 60_000 }).toEqual({ [NEW]: "declared" });
});

test("a replaced backend leaves immediately if the edit gives its address to another site", async () => {
  await edit({ backends: OLD });
  await edit({ backends: NEW, check: "/up" }, [{ hostnames: "blog.test", backends: OLD }]);
  expect(await states()).toEqual({ [NEW]: "declared" });
});

test("a replaced backend is cordoned while it drains, and serves again if the edit is reverted", async () => {
  const drained = Promise.withResolvers<DrainResult>();
  await edit({ backends: OLD });
  vi.spyOn(host.publisher.backend, "awaitEdges").mockImplementation((_id, _signal, goal) =>
    goal ? Promise.resolve({ isDrained: true, edges: [] }) : drained.promise,
  );
  await edit({ backends: NEW });
  await expect.poll(states, { timeout: 60_000 }).toEqual({ [OLD]: "draining", [NEW]: "declared" });
  const id = (await idOf(OLD)) ?? "";
  expect(await host.machine(id)).toHaveProperty("cordonedAtMs");
  await restart({ backends: OLD });
  await expect.poll(states, { timeout: 60_000 }).toEqual({ [OLD]: "declared" });
  expect(await host.machine(id)).not.toHaveProperty("cordonedAtMs");
});

test.each([
  ["removes a rule", {}, "waiting", "10.0.0.0/8"],
  ["widens a rule", { ip_allow: "10.0.0.0/8, 192.0.2.0/24" }, "waiting", '["10.0.0.0/8"]'],
  ["replaces a rule", { ip_allow: "192.0.2.0/24" }, undefined, "192.0.2.0/24"],
  ["adds a rule", { ...OFFICE, ip_deny: "10.1.0.0/16" }, "waiting", "ip_deny"],
])("an edit that also %s never exposes the old backend", async (_, rules, state, settings) => {
  await edit({ backends: OLD, ...OFFICE });
  await edit({ backends: NEW, check: "/up", ...rules });
  expect([(await states())[OLD], await readSettings()]).toEqual([
    state,
    expect.stringContaining(settings),
  ]);
});

test("a removed rule applies once the old backend has left, also after a further edit", async () => {
  await edit({ backends: OLD, ...OFFICE });
  await edit({ backends: NEW, check: "/up" });
  await edit({ backends: NEW, compression: true });
  await expect.poll(states, { timeout: 60_000 }).toEqual({ [NEW]: "declared" });
  await expect.poll(readSettings, { timeout: 60_000 }).toBe('{"compression":true}');
});

test("an old origin receives its own Host until the new origin takes over", async () => {
  host.dns.set("old.test", ["192.0.2.1"]).set("new.test", ["192.0.2.2"]);
  await edit({ backends: "https://old.test" });
  await edit({ backends: "https://new.test", check: "/up" });
  expect(await readSettings()).toContain("old.test");
  await host.merge("UPDATE checks SET status = 'passing'");
  await expect.poll(readSettings, { timeout: 60_000 }).toContain("new.test");
});

test("a second file with the same site does not add its backends", async () => {
  await edit({ backends: OLD });
  const sites = [{ hostnames: "shop.test", app: "shop", backends: NEW }];
  writeFileSync(join(directory, "copy.json"), JSON.stringify({ sites }));
  await edit({ backends: OLD });
  expect(await states()).toEqual({ [OLD]: "declared" });
  expect(host.currentProblems).toEqual([expect.stringMatching(/^copy.json: the backends/)]);
});

test.each([
  ["an address", "critical", OLD, NEW],
  ["a name", "critical", "a.test:80", "b.test:80"],
  ["only the IP address of a name", "passing", "a.test:80", "a.test:80"],
])(
  "a write that changes %s leaves a check that Patina runs %s",
  async (_, status, before, after) => {
    const checks = [
      { name: "own", service: "web", type: "tcp" },
      { name: "platform", service: "web", status: "passing" },
    ];
    const put = (address: string) =>
      host.api.json("PUT", "/v1/machines/m", {
        app: "shop",
        state: "started",
        services: [{ name: "web", address }],
        checks,
      });
    host.dns.set("a.test", ["192.0.2.1"]).set("b.test", ["192.0.2.2"]);
    await put(before);
    await host.merge("UPDATE checks SET status = 'passing'");
    host.dns.set("a.test", ["192.0.2.2"]);
    await host.publisher.resolver.refresh("a.test");
    await put(after);
    expect(await host.machine("m")).toMatchObject({
      services: [{ address: NEW }],
      checks: [{ status }, { status: "passing" }],
    });
  },
);

test("a check's result is not stored if the address has changed since the probe", async () => {
  const put = (address: string) =>
    host.api.json("PUT", "/v1/machines/m", {
      app: "shop",
      state: "started",
      services: [{ name: "web", address }],
      checks: [{ name: "up", service: "web", type: "http" }],
    });
  await put(OLD);
  const written = Promise.withResolvers<void>();
  const runner = new CheckRunner({
    store: host.base.store,
    probeHttp: () => Promise.resolve(null),
    async write(statements) {
      await put(NEW);
      await host.base.store.transact(statements, BigInt(Date.now()) << 22n);
      written.resolve();
      return true;
    },
    ownListeners: { listenerAt: () => null },
    log: createLogger({ level: "error", nowMs: () => 0, write: () => undefined }),
  });
  runner.refresh();
  await written.promise;
  runner.stop();
  expect((await host.machine("m"))?.checks).toMatchObject([{ status: "critical" }]);
});

async function edit(fields: object, others: object[] = [], file?: object): Promise<void> {
  const sites = [{ hostnames: "shop.test", app: "shop", ...fields }, ...others];
  writeFileSync(join(directory, "shop.json"), JSON.stringify(file ?? { sites }));
  const source = new FileSource(directory, reconciler.publishedUnits(), "here");
  for (const update of [source.scan(), source.scan()]) await reconciler.update(update!);
}

async function restart(fields: object): Promise<void> {
  await host.restart();
  reconciler = host.reconciler("files");
  await edit(fields);
}

/** Returns the state that the API reports for each address of the site. */
async function states(): Promise<Record<string, string>> {
  const found: Record<string, string> = {};
  for (const { id, state } of (await describe()).machines)
    found[(await host.machine(id))?.services[0]?.address ?? id] = state;
  return found;
}

/** Returns why the site's old backend is still serving. */
async function readReason(): Promise<string | undefined> {
  const id = await idOf(OLD);
  return (await describe()).machines.find((one) => one.id === id)?.reason;
}

async function describe(appId = "shop") {
  await reconciler.retry();
  const { publisher } = host;
  return await describeHandover(appId, { source: "files", pass: reconciler.lastPass, publisher });
}

/** Returns the addresses to which edges would send requests. */
async function serving(appId = "shop"): Promise<string[]> {
  await reconciler.retry();
  const all = await host.base.backend.list("machines", { appId, after: "", limit: 10 });
  return all
    .filter((one) => isServing(one, "web"))
    .map(addressOf)
    .toSorted();
}

/** Replaces `OLD` with `NEW`, and waits for a drain that never ends. */
async function startDrain(fields: object = {}): Promise<void> {
  vi.spyOn(host.publisher.backend, "awaitEdges").mockImplementation((_id, _signal, goal) =>
    Promise.resolve({ isDrained: goal !== undefined, edges: [] }),
  );
  await edit({ backends: OLD, ...fields });
  await edit({ backends: NEW });
  await expect.poll(() => serving(), POLL).toEqual([NEW]);
}

const POLL = { timeout: 60_000 };

async function idOf(address: string): Promise<string | undefined> {
  const all = await host.base.backend.list("machines", { appId: "shop", after: "", limit: 10 });
  return all.find(({ services }) => services[0]?.address === address)?.id;
}

async function readSettings(): Promise<string | null | undefined> {
  return (await host.base.backend.get("apps", "shop"))?.settings;
}
