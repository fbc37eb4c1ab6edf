/**
 * Tests cross-region requests while one gateway lacks an app, and after a restart of every host.
 */
import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { until } from "../support/request-fixture.ts";
import { earlierTree, PREVIOUS_RELEASE } from "../support/earlier-tree.ts";
import { type Host, PORTS } from "./lab/host.ts";
import { Lab, type LabOptions } from "./lab/lab.ts";
import { run } from "./lab/namespace.ts";
import { countFailures, sendRequest } from "./lab/traffic.ts";

/** Several times as long as an edge waits before it corrects the global cluster. */
const OBSERVED_MS = 25_000;

test("a new app is served from another region whichever edge of its region has a full disk", async () => {
  await using lab = await Lab.start({
    hosts: ["ams-worker1", "ams-edge1", "ams-edge2", "fra-edge1"],
    config: () => ({ readiness: { budget_ms: 4_000 } }),
  });
  const [worker, far] = [lab.host("ams-worker1"), lab.host("fra-edge1")];
  for (const full of [lab.host("ams-edge1"), lab.host("ams-edge2")]) {
    await limitFileSize(full, "0");
    await publish(worker, full.name);
    await expectSteadyService(lab, far, full.name, 3_000);
    expect(full.log.join()).toContain("store-cannot-write");
    await limitFileSize(full, "unlimited");
    await lab.converge();
  }
  const query = "SELECT node_id FROM patina_gateways WHERE state = 'ready'";
  await until("all gateways are ready", async () => {
    return (await far.global?.queryColumn(query))?.length === lab.edges.length;
  });
});

test("new apps on both sides of a split region are served steadily, also while it heals", async () => {
  await using lab = await Lab.start({
    hosts: ["ams-worker1", "ams-edge1", "ams-worker2", "ams-edge2", "fra-edge1"],
  });
  const far = lab.host("fra-edge1");
  await lab.network.partition(lab.hosts.slice(0, 2), lab.hosts.slice(2, 4));
  for (const worker of lab.workers) await publish(worker, worker.name);
  const observe = () =>
    Promise.all(lab.workers.map(({ name }) => expectSteadyService(lab, far, name, OBSERVED_MS)));
  await observe();
  await lab.network.heal();
  await observe();
});

test.each(["this", "the previous"])(
  "after a restart of all hosts, a forwarding edge of %s version reaches another region without gossip",
  async (version) => {
    const checkouts: LabOptions["checkouts"] =
      version === "this" ? {} : { "fra-edge1": await earlierCheckout() };
    await using lab = await Lab.start({
      hosts: ["ams-worker1", "ams-edge1", "fra-edge1"],
      checkouts,
    });
    const far = lab.host("fra-edge1");
    await lab.deploy({ on: lab.workers });
    for (const host of lab.hosts) {
      await host.namespace.signal("SIGTERM");
      await until(`${host.name} has stopped`, async () => (await pidsOf(host)).length === 0);
    }
    await lab.network.isolate([far], { protocol: "udp" });
    await lab.host("ams-worker1").startMachine();
    for (const host of lab.hosts) host.startPatina(checkouts[host.name]);
    for (const host of lab.hosts) await until(`${host.name} is ready`, () => host.isReady());
    expect(await sendRequest(far)).toMatchObject({ failure: null });
  },
);

/** Publishes an app without waiting for edges, some of which will never serve it. */
async function publish({ ip, region, regional }: Host, app: string): Promise<void> {
  const services = [{ name: "web", address: `${ip}:${PORTS.machine.http}` }];
  await regional.put(`/v1/machines/${app}`, { app, region, state: "started", services });
  await regional.put(`/v1/hostnames/${app}.test`, { app });
}

/** Waits for the first successful request, and expects no failure for `durationMs` after it. */
async function expectSteadyService(lab: Lab, edge: Host, app: string, durationMs: number) {
  const isServed = async () => (await sendRequest(edge, { app })).failure === null;
  await until(`${edge.name} serves ${app}`, isServed);
  const traffic = lab.startTraffic(edge, { app });
  const endMs = performance.now() + durationMs;
  await until("the observation has finished", () => performance.now() >= endMs);
  await traffic.waitForResults(20);
  expect(countFailures(await traffic.stop())).toEqual({});
}

/** A limit of 0 makes every write to a file fail, as on a full disk. */
async function limitFileSize(host: Host, bytes: string): Promise<void> {
  const supervisor = parseInt(readFileSync(join(host.directory, "state/supervisor.pid"), "utf8"));
  const children = readFileSync(`/proc/${supervisor}/task/${supervisor}/children`, "utf8");
  await run(["prlimit", `--pid=${parseInt(children)}`, `--fsize=${bytes}:`]);
}

async function pidsOf({ namespace }: Host): Promise<string[]> {
  return (await run(["ip", "netns", "pids", namespace.name])).split("\n").filter(Boolean);
}

async function earlierCheckout(): Promise<string> {
  const tree = await earlierTree(PREVIOUS_RELEASE);
  if (!tree.ok) throw new Error(tree.error);
  onTestFinished(() => rmSync(tree.value, { recursive: true, force: true }));
  return tree.value;
}
