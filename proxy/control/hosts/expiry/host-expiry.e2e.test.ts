import { afterEach, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { type Host, removeHosts, startHost } from "#replica/replica-fixture.ts";
import { until } from "#tests/support/request-fixture.ts";
import { HostExpiry, type HostExpiryOptions } from "./host-expiry.ts";

const services: HostExpiry[] = [];
afterEach(async () => {
  for (const service of services.splice(0)) service.stop();
  await removeHosts();
});

test("when a partition heals, the expiry of a live host never deletes its machine on its own side", async () => {
  const a = await start("a");
  const b = await start("b", [a]);
  let [edge, worker] = [await start("edge", [a]), await start("worker", [a], EPHEMERAL)];
  await publish(worker, [a, b, edge]);
  await Promise.all([edge.stop(), worker.stop()]);
  for (const host of [a, b]) await until("the worker has expired", () => lacks(host, "machines"));
  expect(await ids(a, "nodes")).toEqual(["a", "b", "edge"]);
  await until("the permanent host is gone", () => a.expiry.summary()[0]?.name === "edge");
  await Promise.all([a.stop(), b.stop()]);

  edge = await start("edge");
  worker = await start("worker", [edge], { ...EPHEMERAL, readMoved: () => Promise.resolve("{}") });
  for (const [one, other] of [
    [edge, worker],
    [worker, edge],
  ] as const)
    await until("they are connected", () => one.replica.direct.members().includes(other.actorId));
  const deletions = [edge, worker].map(watchDeletions);
  const returned = await start("a", [edge, worker]);
  await until("the other side has the machine", async () => !(await lacks(returned, "machines")));
  expect(await ids(returned, "apps")).toEqual(["settings/@grant/moved/worker"]);
  await until("the worker has merged the expiry", async () => {
    const heads = (host: Host) => Promise.all([a, b].map(({ actorId }) => host.head(actorId)));
    return (await heads(worker)).join() === (await heads(returned)).join();
  });
  for (const host of [edge, worker]) expect(await ids(host, "machines")).toEqual(["m"]);
  expect(deletions).toEqual([[], []]);
});

test("machines that arrive after their host has expired are deleted too", async () => {
  const a = await start("a");
  const [b, worker] = [await start("b", [a]), await start("worker", [a], EPHEMERAL)];
  await publish(worker, [a, b]);
  await worker.stop();
  for (const host of [a, b]) await until("the worker has expired", () => lacks(host, "machines"));
  await a.sql("INSERT INTO machines (id, node_id) VALUES ('late', 'worker')");
  await until("the late machine is deleted", () => lacks(a, "machines"));
});

test("an app's owner counts as expired only after its expiry, and an unknown owner never does", async () => {
  const a = await start("a");
  const [b, worker] = [await start("b", [a]), await start("worker", [a], EPHEMERAL)];
  await worker.sql("INSERT INTO apps (id, node_id) VALUES ('shop', 'worker')");
  await publish(worker, [a, b]);
  for (const host of [a, b])
    await until("the app has arrived", async () => (await ids(host, "apps")).includes("shop"));
  expect([a.expiry.hasExpired("worker"), a.expiry.hasExpired("unknown")]).toEqual([false, false]);
  await worker.stop();
  for (const { expiry } of [a, b])
    await until("the worker has expired", () => expiry.hasExpired("worker"));
  expect(a.expiry.isTurnToSucceed("worker")).toBe(a.actorId < b.actorId);
});

test("a host whose rows a repair has removed publishes its machines again", async () => {
  const worker = await start("worker", [], EPHEMERAL);
  await publish(worker, []);
  await worker.stop();
  const { replica, ...again } = await start("worker", [], EPHEMERAL);
  const id = `actor/${again.actorId}/worker`;
  const copy = { cause: "repair", removedAtMs: Date.now(), isPartial: false } as const;
  await replica.store.importRemovedRow({ ...copy, table: "nodes", key: ["worker"], values: {} });
  for (const [key, owner] of [
    ["own", "worker"],
    ["foreign", "other"],
  ] as const) {
    const values = { node_id: owner };
    await replica.store.importRemovedRow({ ...copy, table: "machines", key: [key], values });
  }
  await again.sql("DELETE FROM nodes WHERE id = ?", id);
  await until(
    "it has a second machine",
    async () => (await ids({ replica }, "machines")).length > 1,
  );
  expect(await ids({ replica }, "machines")).toEqual(["m", "own"]);
});

test("an edge without a row is known to the other members until it is gone", async () => {
  const worker = await start("worker");
  const edge = await start("edge", [worker], { isEdge: true });
  await edge.ownNode();
  await until("the worker knows it", async () => {
    // The edge publishes its row again when it has caught up.
    await edge.sql("DELETE FROM nodes WHERE id = 'edge'");
    return worker.expiry.unlistedEdges[0]?.[0] === "edge";
  });
  await edge.stop();
  await until("the worker forgets it", () => worker.expiry.unlistedEdges.length === 0);
});

const EPHEMERAL = { ownIdentity: () => JSON.stringify({ identity: "signed", expiry_ms: 500 }) };

async function start(node: string, peers: Host[] = [], options: Partial<HostExpiryOptions> = {}) {
  let expiry!: HostExpiry;
  const host = await startHost(node, {
    bootstrap: peers.map(({ gossip }) => gossip),
    beforeJoin(replica) {
      expiry = new HostExpiry({
        replica,
        node,
        isEdge: false,
        isGlobal: false,
        goneAfterMs: 100,
        ownIdentity: () => null,
        isRemoved: () => false,
        log: createLogger({ level: "error", nowMs: () => 0, write: () => undefined }),
        tickMs: 200,
        ...options,
      });
      services.push(expiry);
      return expiry.start();
    },
  });
  const stop = (): Promise<void> => {
    expiry.stop();
    return host.stop();
  };
  return { ...host, expiry, stop };
}

async function publish(worker: Host, others: readonly Host[]): Promise<void> {
  await worker.waitFor("synced");
  await worker.sql("INSERT INTO machines (id, node_id, state) VALUES ('m', 'worker', 'started')");
  for (const host of others) {
    await until("the host has the worker's rows and every other host's", async () => {
      const nodes = await ids(host, "nodes");
      return nodes.length === others.length + 2 && !(await lacks(host, "machines"));
    });
  }
}

/** Returns a list that collects each notification of a deleted machine. */
function watchDeletions({ replica }: Host): string[] {
  const deletions: string[] = [];
  void replica.watchTable("patina_machines", {
    onLines: (text) => void (text.includes('"delete"') && deletions.push(text)),
    onClose: () => undefined,
  });
  return deletions;
}

async function ids({ replica }: Pick<Host, "replica">, table: string): Promise<unknown[]> {
  return (await replica.store.select(`SELECT id FROM ${table} ORDER BY id`, [])).flat();
}

async function lacks(host: Host, table: string): Promise<boolean> {
  return (await ids(host, table)).length === 0;
}
