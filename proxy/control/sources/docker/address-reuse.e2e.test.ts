/** Tests that a machine loses its address whenever another container may get it, even without inspection. */
import { once } from "node:events";
import { createServer, type AddressInfo } from "node:net";
import { afterEach, beforeEach, expect, test } from "vitest";
import { until } from "#tests/support/request-fixture.ts";
import { probePort } from "./address-watch.ts";
import type { Container } from "./docker-engine.ts";
import type { DockerStandIn } from "./docker-fixture.ts";
import { DockerSourceFixture } from "./docker-source-fixture.ts";

const ADDRESS = "172.17.0.2:80";
const WITHDRAWN = "stopping unreachable";
let source: DockerSourceFixture;
let engine: DockerStandIn;
let web: Container;

beforeEach(async () => {
  source = await DockerSourceFixture.open();
  ({ engine } = source);
  web = engine.run("web", { labels: { "patina.app": "shop", "patina.hostnames": "shop.test" } });
  source.start({ boot: "first" });
  await source.processEvents();
  await source.becomes("started");
});
afterEach(() => source.close());

test("a daemon's shutdown takes a container out of service, and its next start returns it immediately", async () => {
  engine.refuseRequests();
  engine.emit(web, "kill", { signal: "15" });
  await source.becomes("stopping");
  engine.exit(web);
  await source.becomes(WITHDRAWN);
  await engine.close();
  expect(await source.host.ids("hostnames")).toEqual(["shop.test"]);
  engine.move(web, "172.17.0.3");
  await engine.listen();
  // The clock stands still, so a stop signal that still applied would never expire.
  await source.becomes("started");
  const machine = await source.host.machine("here:docker:web");
  expect(machine?.services[0]?.address).toBe("172.17.0.3:80");
});

test("a stop signal does not apply to a container's next process, even if its start sends no event", async () => {
  breakInspection();
  engine.emit(web, "kill", { signal: "15" });
  engine.exit(web);
  await source.becomes(WITHDRAWN);
  engine.move(web, "172.17.0.3");
  engine.overrides.clear();
  await source.becomes("started");
});

test.each(["die", "destroy", "start", "pause", "health_status: unhealthy"])(
  "the event %s takes a container out of service if it cannot be inspected",
  async (action) => {
    breakInspection();
    engine.emit(web, action);
    await source.becomes(WITHDRAWN);
    await source.hasProblem("gets no requests until it can be inspected");
  },
);

test("a signal that does not stop a container leaves it in service if it cannot be inspected", async () => {
  breakInspection();
  engine.emit(web, "kill", { signal: "1" });
  await source.hasProblem("container web cannot be inspected, and is left as it is");
  await source.hasProblem('; check with "docker ps" that the engine responds');
  expect(await source.summary()).toBe("started");
});

test("a container that shares a network loses its address when the network's owner exits", async () => {
  const labels = { "patina.app": "side" };
  engine.run("side", { labels, networks: {}, networkMode: `container:${web.Id}` });
  await source.becomes("started", "side");
  engine.refuseRequests();
  engine.exit(web);
  await source.becomes(WITHDRAWN, "side");
});

test("a container that cannot be inspected loses its address to one that has it now", async () => {
  breakInspection();
  engine.emit(web, "health_status: healthy");
  await source.hasProblem("is left as it is");
  engine.run("blog", { labels: { "patina.app": "blog" } });
  await source.becomes(WITHDRAWN);
});

test.each(["refused", "unreachable"] as const)(
  "after the daemon has crashed, a container serves until its port is %s, and not when it reopens",
  async (state) => {
    await engine.close();
    await awaitProbes();
    expect(await source.summary()).toBe("started");
    source.ports.set(ADDRESS, state);
    await source.hasProblem("its port was closed");
    source.ports.clear();
    await source.becomes(WITHDRAWN);
    await engine.listen();
    await source.becomes("started");
  },
);

test("a container that this host could never reach stays in service while the daemon is down", async () => {
  source.ports.set(ADDRESS, "unreachable");
  await engine.close();
  await awaitProbes();
  expect(await source.summary()).toBe("started");
});

test.each([
  ["first", "started"],
  ["second", WITHDRAWN],
])(
  "if Patina starts in the %s boot while the daemon is down, a container is %s",
  async (boot, state) => {
    await source.stop();
    await engine.close();
    source.start({ boot });
    await source.hasProblem("cannot read Docker");
    expect([await source.summary(), await source.host.ids("hostnames")]).toEqual([
      state,
      ["shop.test"],
    ]);
    await engine.listen();
    await source.becomes("started");
  },
);

test("probePort distinguishes an open port from a closed one", async () => {
  const server = createServer((socket) => socket.destroy());
  await once(server.listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const before = await probePort(address);
  await server[Symbol.asyncDispose]();
  expect([before, await probePort(address)]).toEqual(["open", "refused"]);
});

function breakInspection(): void {
  engine.overrides.set(`/containers/${web.Id}/json`, [500, {}]);
}

async function awaitProbes(): Promise<void> {
  await until("the port has been probed repeatedly", () => source.probes >= 3);
  await source.reconciler.retry();
}
