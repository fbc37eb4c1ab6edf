/** Tests the Docker source against a stand-in engine. */
import { once } from "node:events";
import { rmSync, writeFileSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import type { PublishingFixture } from "../../apps/objects/publishing-fixture.ts";
import { until } from "#tests/support/request-fixture.ts";
import { type Container, DockerEngine } from "./docker-engine.ts";
import type { ContainerOptions, DockerStandIn } from "./docker-fixture.ts";
import { DockerSourceFixture } from "./docker-source-fixture.ts";

const labels = { "patina.app": "shop", "patina.hostnames": "shop.test" };
let source: DockerSourceFixture;
let host: PublishingFixture;
let engine: DockerStandIn;

beforeEach(async () => {
  source = await DockerSourceFixture.open();
  ({ host, engine } = source);
});
afterEach(() => source.close());

test("events publish a container, track its health during a cordon, and remove it with its hostname", async () => {
  engine.run("unlabelled", { labels: {} });
  const old = engine.run("old", { labels });
  source.start();
  await hasMachines("old");
  const web = engine.run("web", { labels, health: "starting" });
  await hasMachines("old", "web");
  expect((await host.machine("here:docker:web"))?.checks[0]?.status).toBe("critical");
  await host.api.json("POST", "/v1/machines/here:docker:web/cordon");
  web.State.Health = { Status: "healthy" };
  engine.emit(web, "health_status: healthy");
  await until(
    "the check passes",
    async () => (await host.machine("here:docker:web"))?.checks[0]?.status === "passing",
  );
  expect(await host.machine("here:docker:web")).toHaveProperty("cordonedAtMs");
  engine.exit(old);
  await hasMachines("web");
  expect(await host.ids("hostnames")).toEqual(["shop.test"]);
  engine.remove(old);
  engine.remove(web);
  await until("the hostname is removed", async () => (await host.ids("hostnames")).length === 0);
  await hasMachines();
});

test("an unreachable engine removes nothing, and missed changes apply after reconnecting", async () => {
  const web = engine.run("web", { labels });
  source.start();
  await hasMachines("web");
  await engine.close();
  await source.hasProblem("cannot read Docker");
  await hasMachines("web");
  web.State.Running = false;
  engine.run("next", { labels });
  await engine.listen();
  await hasMachines("next");
});

test.each<[string, () => void, string]>([
  ["fails", () => engine.overrides.set("/containers/json", [500, {}]), "status 500"],
  ["is not a list", () => engine.overrides.set("/containers/json", [200, {}]), "unexpected value"],
  ["is empty", () => engine.containers.clear(), "no containers at all"],
])("after a restart, a container list that %s removes nothing", async (_name, damage, problem) => {
  engine.run("web", { labels });
  source.start();
  await until("the hostname is published", async () => (await host.ids("hostnames")).length === 1);
  await source.stop();
  const { writes } = host;
  damage();
  source.start();
  await source.hasProblem(problem);
  expect(host.writes).toBe(writes);
});

test("a container list that stays empty removes the containers eventually", async () => {
  engine.run("web", { labels });
  source.start({ rescanMs: 20 });
  await hasMachines("web");
  engine.containers.clear();
  await hasMachines();
  expect(await host.ids()).toEqual([]);
});

test("a periodic scan inspects a bounded number of unchanged containers, and finds one that has moved", async () => {
  const all = Array.from({ length: 120 }, (_, at) =>
    engine.run(`c${at}`, {
      labels: { "patina.app": `app${at}` },
      networks: { bridge: `172.17.0.${at + 2}` },
    }),
  );
  using lists = vi.spyOn(DockerEngine.prototype, "list");
  using inspections = vi.spyOn(DockerEngine.prototype, "inspect");
  source.start({ rescanMs: 20 });
  await until("five scans have started", () => lists.mock.calls.length >= 5);
  const [, second = 0, , , fifth = 0] = lists.mock.invocationCallOrder;
  const { calls, invocationCallOrder } = inspections.mock;
  const ids = calls
    .filter((_, at) => invocationCallOrder[at]! > second && invocationCallOrder[at]! < fifth)
    .flat();
  expect([ids.length, new Set(ids).size]).toEqual([150, 120]);
  engine.move(all[7]!, "172.17.1.1");
  const addressOf = async () => (await host.machine("here:docker:c7"))?.services[0]?.address;
  await expect.poll(addressOf, { timeout: 60_000 }).toBe("172.17.1.1:80");
}, 120_000);

test("a container is not published while its image cannot be inspected", async () => {
  const { Image } = engine.run("web", { labels: {}, imageLabels: labels });
  engine.overrides.set(`/images/${encodeURIComponent(Image)}/json`, [404, {}]);
  engine.run("other", { labels });
  source.start();
  await source.hasProblem("does not exist");
  expect(await host.ids()).toEqual(["here:docker:other"]);
});

test("Podman's status 500 for a container that is being removed deletes its machine without a problem", async () => {
  const web = await startCordoned();
  engine.overrides.set(`/containers/${web.Id}/json`, [500, { cause: "no such container" }]);
  engine.remove(web);
  await hasMachines();
  expect(host.problems).toEqual([]);
});

test("a label cannot redirect or remove a hostname that was published through the API", async () => {
  await host.api.json("PUT", "/v1/hostnames/shop.test", { app: "bank" });
  const web = engine.run("web", { labels });
  source.start();
  await source.hasProblem("has published it for the app bank");
  engine.remove(web);
  await hasMachines();
  await source.reconciler.retry();
  expect((await host.api.json("GET", "/v1/hostnames/shop.test")).body).toMatchObject({
    app: "bank",
  });
});

test("a hostname outlives its last container while another host runs the app", async () => {
  const sql = (text: string): Promise<unknown> => host.api.json("POST", "/v1/transactions", [text]);
  const web = engine.run("web", { labels });
  source.start();
  await hasMachines("web");
  await sql("INSERT INTO machines (id, app_id, node_id) VALUES ('here:docker:far', 'shop', 'far')");
  engine.remove(web);
  await hasMachines("far");
  await source.reconciler.retry();
  expect(await host.ids("hostnames")).toEqual(["shop.test"]);
  await sql("DELETE FROM machines");
  await source.reconciler.retry();
  expect(await host.ids("hostnames")).toEqual([]);
});

test("a renamed container keeps its machine and cordon, and its successor gets neither", async () => {
  const old = await startCordoned();
  engine.rename(old, "web_replaced");
  const next = engine.run("web", { labels });
  const suffixed = `web:${next.Id.slice(0, 12)}`;
  await hasMachines("web", suffixed);
  await restart();
  await source.processEvents();
  expect([await source.summary("web"), await source.summary(suffixed)]).toEqual([
    "started cordoned",
    "started",
  ]);
  engine.exit(old);
  await hasMachines(suffixed);
});

test("a machine of version 0.1 keeps its cordon, even if its container was renamed during the upgrade", async () => {
  const web = await startCordoned();
  await source.stop();
  const origin = host.publisher.origins.get("machines/here:docker:web")!;
  const { instance: _instance, ...claim } = origin.claim!;
  await host.publisher.saveOrigin({ ...origin, claim });
  rmSync(`${engine.socket}.records`);
  engine.rename(web, "renamed");
  const commits = host.base.commits.length;
  source.start();
  await until("the machine's instance is recorded", () =>
    source.reconciler.publishedMachines().every(({ instance }) => instance !== undefined),
  );
  expect([await source.summary("web"), host.base.commits.length]).toEqual([
    "started cordoned",
    commits,
  ]);
});

test.each<[string, (web: Container) => void]>([
  ["restarted", (web) => (engine.exit(web), engine.start(web))],
  ["recreated", (web) => (engine.remove(web), engine.run("web", { labels }))],
])("a cordon ends if its container is %s while Patina is stopped", async (_name, change) => {
  const web = await startCordoned();
  await restart(() => change(web));
  await source.becomes("started");
  expect(await host.ids()).toEqual(["here:docker:web"]);
});

test("a cordon outlasts a pause, a lost network, a restart by policy and a restart of the engine", async () => {
  const web = await startCordoned();
  for (const [Paused, action, state] of [
    [true, "pause", "suspended"],
    [false, "unpause", "started"],
  ] as const) {
    web.State.Paused = Paused;
    engine.emit(web, action);
    await source.becomes(`${state} cordoned`);
  }
  const { NetworkSettings } = web;
  web.NetworkSettings = null;
  engine.emit(web, "health_status");
  await source.becomes("started cordoned unreachable");
  engine.exit(web, { isRestarting: true });
  await source.becomes("restarting cordoned unreachable");
  await engine.close();
  web.NetworkSettings = NetworkSettings;
  engine.start(web);
  await engine.listen();
  await source.becomes("started cordoned");
});

test("a stop signal takes a container out of service, also across a restart, until it starts again", async () => {
  const web = engine.run("web", { labels, config: { StopSignal: "SIGQUIT" } });
  source.start();
  await source.becomes("started");
  engine.emit(web, "kill", { signal: "1" });
  engine.emit(web, "kill");
  await source.processEvents();
  expect(await source.summary()).toBe("started");
  engine.emit(web, "kill", { signal: "3" });
  await source.becomes("stopping");
  await restart();
  await source.processEvents();
  expect(await source.summary()).toBe("stopping");
  engine.exit(web);
  engine.start(web);
  await source.becomes("started");
});

test("a container that outlives its stop timeout returns to service only if it still listens", async () => {
  let [isListening, probes] = [false, 0];
  // Like Docker's port relay, the server accepts connections in either case.
  await using relay = createServer((socket) => {
    probes += 1;
    if (isListening) socket.resume();
    else socket.destroy();
  });
  await once(relay.listen(0, "127.0.0.1"), "listening");
  const HostPort = String((relay.address() as AddressInfo).port);
  const ports = { "80/tcp": [{ HostIp: "127.0.0.1", HostPort }] };
  const web = await startCordoned({ ports, config: { StopTimeout: 30 } });
  engine.emit(web, "kill", { signal: "15" });
  await source.becomes("stopping cordoned");
  source.nowMs += 29_000;
  await source.processEvents();
  expect(probes).toBe(0);
  source.nowMs += 2_000;
  await source.processEvents();
  expect([await source.summary(), probes > 0]).toEqual(["stopping cordoned", true]);
  isListening = true;
  await source.becomes("started cordoned");
});

test("a stopped container keeps its hostname until it is removed, but publishes no new one", async () => {
  engine.exit(engine.run("ancient", { labels: { ...labels, "patina.hostnames": "old.test" } }));
  const web = engine.run("web", { labels });
  source.start();
  await hasHostnames("shop.test");
  engine.exit(web);
  await hasMachines();
  await restart();
  await source.processEvents();
  expect(await host.ids("hostnames")).toEqual(["shop.test"]);
  engine.containers.delete(web.Id);
  engine.emit(web, "remove");
  await hasHostnames();
});

test("a Compose deploy never removes the hostname, although no container runs for a while", async () => {
  const old = engine.run("web", { labels });
  source.start();
  await hasHostnames("shop.test");
  const next = engine.run("temporary_web", { labels });
  next.State.Running = false;
  engine.remove(old);
  await hasMachines();
  await source.processEvents();
  expect(await host.ids("hostnames")).toEqual(["shop.test"]);
  engine.rename(next, "web");
  engine.start(next);
  await hasMachines("web");
});

test("a stopped container neither keeps a hostname that its successor drops nor blocks a changed one", async () => {
  const old = engine.run("v1", { labels: { ...labels, "patina.hostnames": "a.test, b.test" } });
  source.start();
  await hasHostnames("a.test", "b.test");
  engine.run("v2", { labels: { ...labels, "patina.hostnames": "b.test", "patina.tls": "off" } });
  engine.exit(old);
  await hasHostnames("b.test");
  await source.processEvents();
  expect((await host.api.json("GET", "/v1/hostnames/b.test")).body).toMatchObject({ tls: "off" });
});

test.each(["maintenance", "pause"])(
  "a hostname outlives its removed container during %s",
  async (name) => {
    const web = engine.run("web", { labels });
    source.start();
    await hasHostnames("shop.test");
    const put = (settings: object) => host.api.json("PUT", "/v1/apps/shop", { settings });
    await put({ [name]: true });
    engine.remove(web);
    await hasMachines();
    await source.reconciler.retry();
    expect(await host.ids("hostnames")).toEqual(["shop.test"]);
    await put({ [name]: false });
    await source.reconciler.retry();
    expect(await host.ids("hostnames")).toEqual([]);
  },
);

test("a container whose image was deleted starts again after a restart, without the image's labels", async () => {
  const imageLabels = { "patina.hostnames": "bank.test" };
  const web = engine.run("web", { labels: { "patina.app": "shop" }, imageLabels });
  source.start();
  await hasMachines("web");
  engine.deleteImage(web);
  engine.exit(web);
  await hasMachines();
  await restart();
  engine.start(web);
  await hasMachines("web");
  await source.reconciler.retry();
  expect(await host.ids("hostnames")).toEqual([]);
});

test.each([
  ["running", false],
  ["paused", true],
])(
  "a %s container without its image and record keeps its rows, with a problem",
  async (_name, Paused) => {
    const web = await startCordoned();
    await loseRecord(web, () => (web.State.Paused = Paused));
    const { writes } = host;
    await source.hasProblem("container web cannot be updated");
    expect([host.writes, await host.ids("hostnames")]).toEqual([writes, ["shop.test"]]);
  },
);

test("the check of a container without its image and record follows its health", async () => {
  const web = await startCordoned();
  await loseRecord(web);
  await source.hasProblem("container web cannot be updated");
  const statusOf = async () => (await host.machine("here:docker:web"))?.checks[0]?.status;
  for (const [Status, wanted] of Object.entries({ unhealthy: "critical", healthy: "passing" })) {
    web.State.Health = { Status };
    engine.emit(web, `health_status: ${Status}`);
    await until(`the check is ${wanted}`, async () => (await statusOf()) === wanted);
  }
});

test.each<[string, (web: Container) => void]>([
  ["has stopped", (web) => (web.State.Running = false)],
  ["has another address", (web) => engine.move(web, "172.17.0.3")],
  ["has lost its network", (web) => (web.NetworkSettings = null)],
])(
  "a container without its image and record that %s loses only its address",
  async (_name, change) => {
    const web = await startCordoned();
    await loseRecord(web, () => change(web));
    await source.hasProblem("recreate the container");
    expect([await source.summary(), await host.ids("hostnames")]).toEqual([
      "stopping cordoned unreachable",
      ["shop.test"],
    ]);
    engine.remove(web);
    await hasHostnames();
    await hasMachines();
  },
);

test.each<[string, (web: Container) => unknown]>([
  ["a stop signal", (web) => engine.emit(web, "kill", { signal: "15" })],
  ["an exit while the engine shuts down", (web) => (engine.refuseRequests(), engine.exit(web))],
  [
    "a closed port after the engine's crash",
    () => (source.ports.set("172.17.0.2:80", "refused"), engine.close()),
  ],
])("a container without its image and record loses its address after %s", async (_name, change) => {
  const web = await startCordoned();
  await loseRecord(web);
  await source.hasProblem("recreate the container");
  await change(web);
  await source.becomes("stopping cordoned unreachable");
  expect(await host.ids("hostnames")).toEqual(["shop.test"]);
});

test("a container without its image and record keeps a hostname that a removed container published", async () => {
  const old = await startCordoned();
  const next = engine.run("next", { labels, imageLabels: { name: "next" } });
  await hasMachines("next", "web");
  await loseRecord(next, () => engine.remove(old));
  await hasMachines("next");
  expect(await host.ids("hostnames")).toEqual(["shop.test"]);
});

test("a deleted image is replaced by the tag's image only if both have the same manifest", async () => {
  for (const [name, manifests] of Object.entries({
    same: ["a"],
    other: ["b"],
    several: ["a", "b"],
  })) {
    const container = engine.run(name, { labels, config: { Image: name } });
    container.ImageManifestDescriptor = { digest: "a" };
    engine.deleteImage(container);
    const Manifests = manifests.map((ID) => ({ ID, Kind: "image", Available: true }));
    Manifests.push({ ID: "c", Kind: "attestation", Available: true });
    engine.overrides.set(`/images/${name}/json`, [200, { Config: {}, Manifests }]);
  }
  source.start();
  await source.hasProblem("recreate the container");
  expect(await host.ids()).toEqual(["here:docker:same"]);
});

test("a damaged file of records is reported, and containers are still published", async () => {
  writeFileSync(`${engine.socket}.records`, "{");
  engine.run("web", { labels });
  source.start();
  await hasMachines("web");
  expect(host.logged).toContainEqual(
    expect.objectContaining({ event: "source-warning", msg: expect.stringContaining("damaged") }),
  );
});

test("a container that shares another's network has that one's address until that one restarts", async () => {
  const ports = { "80/tcp": [{ HostIp: "0.0.0.0", HostPort: "32768" }] };
  const vpn = engine.run("vpn", { labels: {}, ports });
  const web = engine.run("web", { labels, networks: {}, networkMode: `container:${vpn.Id}` });
  source.start();
  await source.becomes("started");
  expect((await host.machine("here:docker:web"))?.services[0]?.address).toBe("127.0.0.1:32768");
  engine.exit(vpn);
  await source.becomes("started unreachable");
  engine.start(vpn);
  await source.hasProblem("restart this one too");
  engine.start(web);
  await source.becomes("started");
});

test("a container that shares the host's network through another needs patina.port", async () => {
  const { Id } = engine.run("agent", { labels: {}, networks: { host: "" } });
  engine.run("web", { labels, networks: {}, networkMode: `container:${Id}` });
  source.start();
  await source.hasProblem("set patina.port");
  expect([await host.ids(), await host.ids("hostnames")]).toEqual([[], []]);
});

async function startCordoned(options: Partial<ContainerOptions> = {}): Promise<Container> {
  const web = engine.run("web", { labels, ...options });
  source.start();
  await hasHostnames("shop.test");
  await host.api.json("POST", "/v1/machines/here:docker:web/cordon");
  await source.becomes("started cordoned");
  return web;
}

async function restart(meanwhile = (): void => undefined): Promise<void> {
  await source.stop();
  meanwhile();
  source.start();
}

/** Restarts without the container's image and the file of records, as after a restore from a backup. */
function loseRecord(container: Container, meanwhile?: () => unknown): Promise<void> {
  return restart(() => {
    engine.deleteImage(container);
    rmSync(`${engine.socket}.records`);
    meanwhile?.();
  });
}

function hasHostnames(...names: string[]): Promise<void> {
  const isSame = async () => (await host.ids("hostnames")).join() === names.join();
  return until(`the hostnames are [${names.join()}]`, isSame);
}

function hasMachines(...names: string[]): Promise<void> {
  const wanted = names.map((name) => `here:docker:${name}`).join();
  return until(`the machines are [${wanted}]`, async () => (await host.ids()).join() === wanted);
}
