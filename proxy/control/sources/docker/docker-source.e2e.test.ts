/** Tests the Docker source against a stand-in engine. No test connects to a real Docker socket. */
import { afterEach, beforeEach, expect, test } from "vitest";
import { PublishingFixture } from "../../objects/publishing-fixture.ts";
import type { Reconciler } from "../reconciler.ts";
import { until } from "../../../../tests/request-fixture.ts";
import { DockerStandIn } from "./docker-fixture.ts";
import { DockerSource } from "./docker-source.ts";

const labels = { "patina.app": "shop", "patina.hostnames": "shop.test" };
let host: PublishingFixture;
let engine: DockerStandIn;
let reconciler: Reconciler;
let stop: () => Promise<void>;

beforeEach(async () => {
  host = await PublishingFixture.start();
  engine = await new DockerStandIn().listen();
});

afterEach(async () => {
  await stop();
  await engine[Symbol.asyncDispose]();
  await host[Symbol.asyncDispose]();
});

test("events publish a container, track its health during a cordon, and remove it with its hostname", async () => {
  engine.run("unlabelled", { labels: {} });
  const old = engine.run("old", { labels });
  start();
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
  old.State.Paused = true;
  engine.emit(old, "pause");
  await hasMachines("web");
  expect(await host.ids("hostnames")).toEqual(["shop.test"]);
  engine.remove(web);
  await until("the hostname is removed", async () => (await host.ids("hostnames")).length === 0);
  await hasMachines();
});

test("an unreachable engine removes nothing, and missed changes apply after reconnecting", async () => {
  const web = engine.run("web", { labels });
  start();
  await hasMachines("web");
  await engine.close();
  await hasProblem("cannot read Docker");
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
  start();
  await until("the hostname is published", async () => (await host.ids("hostnames")).length === 1);
  await stop();
  await host.restart();
  const { writes } = host;
  damage();
  start();
  await hasProblem(problem);
  expect(host.writes).toBe(writes);
});

test("a container list that stays empty removes the containers eventually", async () => {
  engine.run("web", { labels });
  start(20);
  await hasMachines("web");
  engine.containers.clear();
  await hasMachines();
  expect(await host.ids()).toEqual([]);
});

test("a container is not published while its image cannot be inspected", async () => {
  const { Image } = engine.run("web", { labels: {}, imageLabels: labels });
  engine.overrides.set(`/images/${encodeURIComponent(Image)}/json`, [404, {}]);
  engine.run("other", { labels });
  start();
  await hasProblem("does not exist");
  expect(await host.ids()).toEqual(["here:docker:other"]);
});

test("a label cannot redirect or remove a hostname that was published through the API", async () => {
  await host.api.json("PUT", "/v1/hostnames/shop.test", { app: "bank" });
  const web = engine.run("web", { labels });
  start();
  await hasProblem("has published it for the app bank");
  engine.remove(web);
  await hasMachines();
  await reconciler.retry();
  expect((await host.api.json("GET", "/v1/hostnames/shop.test")).body).toMatchObject({
    app: "bank",
  });
});

test("a hostname outlives its last container while another host runs the app", async () => {
  const sql = (text: string): Promise<unknown> => host.api.json("POST", "/v1/transactions", [text]);
  const web = engine.run("web", { labels });
  start();
  await hasMachines("web");
  await sql("INSERT INTO machines (id, app_id, node_id) VALUES ('here:docker:far', 'shop', 'far')");
  engine.remove(web);
  await hasMachines("far");
  await reconciler.retry();
  expect(await host.ids("hostnames")).toEqual(["shop.test"]);
  await sql("DELETE FROM machines");
  await reconciler.retry();
  expect(await host.ids("hostnames")).toEqual([]);
});

function start(rescanMs = 600_000): void {
  const own = (reconciler = host.reconciler("docker"));
  const controller = new AbortController();
  const running = new DockerSource({
    socket: engine.socket,
    host: { node: "here", region: "ams", address: "127.0.0.1" },
    published: own.publishedUnits(),
    report: (update) => void own.update(update),
    rescanMs,
  }).run(controller.signal);
  stop = () => {
    controller.abort();
    return running;
  };
}

function hasMachines(...names: string[]): Promise<void> {
  const wanted = names.map((name) => `here:docker:${name}`).join();
  return until(`the machines are [${wanted}]`, async () => (await host.ids()).join() === wanted);
}

function hasProblem(text: string): Promise<void> {
  return until(`"${text}" is logged`, () => host.problems.some((line) => line.includes(text)));
}
