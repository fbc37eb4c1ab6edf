/** Checks that the lab's faults take effect. Otherwise the scenarios would pass without testing anything. */
import { expect, test } from "vitest";
import { until } from "../../support/request-fixture.ts";
import { Lab } from "./lab.ts";
import { sendRequest } from "./traffic.ts";

const hosts = ["ams-edge1", "ams-worker1"] as const;

test(
  "dropping TCP in one direction stops requests but not gossip, until the network heals",
  { tags: ["ci"] },
  async () => {
    await using lab = await Lab.start({ hosts });
    const edge = lab.host("ams-edge1");
    await lab.deploy({ on: lab.workers });
    await lab.network.drop(lab.workers, lab.edges, { protocol: "tcp" });
    expect((await sendRequest(edge, { timeoutMs: 500 })).failure).toBe("client timeout");
    expect(await lab.network.droppedPackets()).toBeGreaterThan(0);
    await lab.host("ams-worker1").regional.put("/v1/apps/other", { name: "other" });
    await lab.converge();
    await lab.network.heal();
    await until("requests succeed", async () => (await sendRequest(edge)).failure === null);
  },
);

test("findLost reports the rows that a partition prevents from replicating", async () => {
  await using lab = await Lab.start({ hosts });
  await lab.network.isolate(lab.workers);
  const writers = lab.startWriters();
  await writers.stop();
  expect(await writers.findLost()).toHaveLength(2);
  await lab.network.heal();
  await lab.converge();
  expect(await writers.findLost()).toEqual([]);
});

test("a request on a delayed path takes at least one round trip", async () => {
  await using lab = await Lab.start({ hosts });
  await lab.deploy({ on: lab.workers });
  await lab.network.delay(lab.edges, lab.workers, 300);
  const { failure, sentMs, finishedMs } = await sendRequest(lab.host("ams-edge1"));
  expect(failure).toBeNull();
  expect(finishedMs - sentMs).toBeGreaterThan(290);
});

test("a host learns a small MTU from the router when it sends a large body", async () => {
  await using lab = await Lab.start({ hosts, prepare: ({ network }) => network.limitMtu(1280) });
  const edge = lab.host("ams-edge1");
  await lab.deploy({ on: lab.workers });
  expect((await sendRequest(edge, { method: "POST", bodyBytes: 100_000 })).failure).toBeNull();
  const route = await edge.namespace.run(["ip", "route", "get", lab.host("ams-worker1").ip]);
  expect(route).toContain("mtu 1280");
});
