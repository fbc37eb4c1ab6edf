/**
 * Tests the commands for machines, hostnames and ownership against two workers and two edges that
 * all enforce the owner rule. The tests share the cluster, but each creates its own objects.
 */
import { once } from "node:events";
import { createServer, get, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { text as readText } from "node:stream/consumers";
import { afterAll, beforeAll, expect, test } from "vitest";
import { errorText } from "#base/errors.ts";
import { Cluster, type TestHost, type TestMachine } from "../../support/cluster-fixture.ts";
import { callPatina, type CommandOutcome } from "../../support/command-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";

let cluster: Cluster;
let first: TestHost;
let second: TestHost;
let east: TestHost;
let west: TestHost;

beforeAll(async () => {
  const routing = { owner_writes_only: true };
  const joining = { bootstrap: ["first"], config: { routing } };
  const trusted = { routing: { ...routing, take_over_live_owners: true } };
  cluster = await Cluster.create([
    { name: "first", kind: "worker", config: { routing } },
    { name: "second", kind: "worker", ...joining },
    { name: "east", kind: "edge", ...joining },
    { name: "west", kind: "edge", ...joining, config: trusted },
  ]);
  first = cluster.host("first");
  second = cluster.host("second");
  east = cluster.host("east");
  west = cluster.host("west");
  await cluster.start("first", "second", "east", "west");
  for (const host of [first, second, east, west]) await untilConnected(host, 4);
});

afterAll(() => cluster.close());

test("a rolling deploy with drain loses none of 200 requests per second", async () => {
  const old = await Promise.all(["roll-1", "roll-2"].map(startSlowMachine));
  const fresh = await Promise.all(["roll-3", "roll-4"].map(startSlowMachine));
  await first.put("/v1/hostnames/roll.test", { app: "roll" });
  for (const machine of old) await first.put(`/v1/machines/${machine.id}`, machine.document);
  for (const edge of [east, west])
    await until("the edge routes", () => isRouted(edge, "roll.test"));
  const load = startLoad([east, west], "roll.test");
  try {
    for (const [at, leaving] of old.entries()) {
      const joining = fresh[at]!;
      await first.put(`/v1/machines/${joining.id}`, joining.document);
      await until("both machines are busy", () => leaving.served() > 20 && joining.served() > 20);
      expect(await patina(first, "machines drain", leaving.id)).toEqual({
        code: 0,
        stdout: `${leaving.id}: drained on 2 edges\n`,
        stderr: "",
      });
      expect(leaving.kill()).toEqual({ inFlight: 0 });
      expect((await patina(first, "machines rm", leaving.id)).code).toBe(0);
    }
    await until("600 requests were sent", () => load.sent() >= 600);
  } finally {
    expect(await load.stop()).toEqual([]);
    for (const machine of [...old, ...fresh]) machine.kill();
  }
});

test("drain waits for an open response on any edge, and a timeout names that edge", async () => {
  const machine = await publish("held");
  const response = await openSlow(west, "held.test");
  await untilDrainFails(first, "held", "not drained: west has 1 in flight\n");
  expect((await east.request("held.test")).status).toBe(503);
  const draining = first.api("POST", "/v1/machines/held/drain");
  await finishSlow(machine);
  expect(await readText(response)).toBe("begun and ended");
  expect(JSON.parse((await draining).text)).toEqual({
    version: null,
    edges: ["east", "west"].map((node) => ({ node, state: "drained", in_flight: 0 })),
  });
});

test("a machine's cordon (closure to new requests) survives republishing, is explained by edges, and ends with uncordon", async () => {
  const machine = await publish("kept");
  expect((await patina(first, "machines cordon kept")).stdout).toBe("kept: cordoned\n");
  const checks = [{ name: "up", status: "passing" }];
  await first.put("/v1/machines/kept", { ...(machine.document("kept") as object), checks });
  expect((await patina(first, "machines cordon kept")).stdout).toBe("kept: already cordoned\n");
  await east.refuses("kept.test", 503);
  expect((await patina(east, "explain kept.test")).stdout).toContain("the machine is cordoned");
  expect((await patina(first, "machines list --app kept")).stdout).toMatch(
    /^machine  app   owner  region  state             checks  address\nkept     kept  first  test    started,cordoned  1\/1     [\d.]+:\d+\n$/,
  );
  expect((await patina(first, "machines show kept")).stdout).toMatch(/cordoned +since 2/);
  expect((await patina(first, "machines uncordon kept")).stdout).toBe("kept: uncordoned\n");
  await east.routes("kept.test", "kept");
});

test("only the owner can cordon a machine, and a missing machine is reported", async () => {
  await publish("foreign");
  const { code, stderr } = await patina(east, "machines drain foreign");
  expect({ code, stderr }).toEqual({ code: 12, stderr: expect.stringContaining("node first") });
  expect((await east.request("foreign.test")).status).toBe(200);
  expect((await patina(first, "machines cordon absent")).stderr).toContain("absent was not found");
  expect((await first.api("POST", "/v1/machines/foreign/drain?timeout=soon")).status).toBe(400);
  expect((await first.api("GET", "/v1/machines/foreign")).text).not.toContain("cordoned_at");
});

test("listings fit 80 columns with the longest IDs, and --json has the complete values", async () => {
  const [id, app] = ["m".repeat(128), "a".repeat(128)];
  const hostname = `${"h".repeat(60)}.${"i".repeat(60)}.test`;
  const services = [{ name: id, address: "127.0.0.1:9" }];
  await first.put(`/v1/machines/${id}`, { app, state: "stopped", services });
  expect((await patina(first, "hostnames add", hostname, "--app", app)).code).toBe(0);
  await first.put(`/v1/apps/${app}`, {});
  for (const command of ["apps", "machines", `machines show ${id}`, "hostnames list"]) {
    const { stdout } = await patina(first, command);
    expect(stdout).toContain("aaaaaaaa");
    expect(stdout.split("\n").filter((line) => line.length > 80)).toEqual([]);
  }
  const json = async (kind: string): Promise<unknown> =>
    JSON.parse((await patina(first, kind, "list --json --app", app)).stdout);
  expect(await json("machines")).toMatchObject({ machines: [{ id, app }] });
  expect(await json("hostnames")).toMatchObject({ hostnames: [{ id: hostname, app }] });
});

test("hostnames add does not move another app's hostname without --replace", async () => {
  await patina(first, "hostnames add Moved.test --app one --service web");
  expect((await patina(first, "hostnames add moved.test --app one")).stdout).toContain("no change");
  expect((await patina(first, "hostnames add moved.test --app two")).stderr).toContain("--replace");
  expect((await patina(first, "hostnames add moved.test --app two --replace")).code).toBe(0);
  expect((await patina(first, "hostnames list --app two")).stdout).toMatch(/moved.test +two +- /);
  expect((await patina(first, "hostnames rm moved.test")).stdout).toBe("moved.test: removed\n");
});

test("with ownership enforced, taking over a live host's objects is allowed only where the config permits it", async () => {
  await publish("live");
  const { status, text } = await east.api("PUT", "/v1/hostnames/live.test", { app: "live" });
  expect(status).toBe(409);
  expect(JSON.parse(text).error).toContain("patina hostnames take-over live.test");
  for (const command of [
    "hostnames take-over live.test",
    "hostnames add live.test --app live --take-over",
    "machines rm live --take-over",
  ]) {
    expect((await patina(east, command)).stderr).toContain("node first is up");
  }
  expect((await patina(west, "hostnames take-over live.test")).code).toBe(0);
  expect((await patina(west, "apps take-over live")).stdout).toBe("live: taken over\n");
  expect((await patina(west, "apps set live response_headers.x-owner=west")).code).toBe(0);
  await until("the other edge routes by the new owner's rows", async () => {
    return (await east.request("live.test")).headers["x-owner"] === "west";
  });
});

test("any host can take over the objects of a host that is no longer running", async () => {
  const machine = await cluster.startMachine("orphan");
  await second.publish("orphan.test", machine);
  await east.routes("orphan.test", "orphan");
  await until("first has the machine", async () => {
    return (await first.api("GET", "/v1/machines/orphan")).status === 200;
  });
  await second.end();
  await until("the hostname is taken over", async () => {
    return (await patina(first, "hostnames take-over --from second")).code === 0;
  });
  expect((await patina(first, "machines rm orphan --take-over")).code).toBe(0);
  expect((await first.api("DELETE", "/v1/nodes/second?take_over=true")).status).toBe(200);
  const successor = await cluster.startMachine("successor");
  await first.put("/v1/machines/successor", successor.document("orphan"));
  await east.routes("orphan.test", "successor");
});

test("drain waits for a request in the process that an upgrade has replaced", async () => {
  const machine = await publish("upgraded");
  const response = await openSlow(west, "upgraded.test");
  expect((await patina(west, "upgrade")).code).toBe(0);
  await untilDrainFails(first, "upgraded", "not drained: west has not applied the cordon");
  expect((await patina(first, "machines drain upgraded --timeout 1s")).code).toBe(12);
  await finishSlow(machine);
  expect(await readText(response)).toBe("begun and ended");
  expect((await patina(first, "machines drain upgraded")).code).toBe(0);
});

/** Runs a command against a host. Each part may contain several words. */
function patina(host: TestHost, ...parts: readonly string[]): Promise<CommandOutcome> {
  return callPatina([...parts.join(" ").split(" "), "--config", host.configFile]);
}

/** Waits until a host has the rows of all `count` hosts and sees the others as alive. */
async function untilConnected(host: TestHost, count: number): Promise<void> {
  await until(`${host.options.name} knows all hosts`, async () => {
    const { nodes } = JSON.parse((await host.api("GET", "/v1/nodes")).text) as { nodes: unknown[] };
    const { members, actor } = await host.status();
    const alive = members.filter((one) => one.state === "alive" && one.actor !== actor);
    return nodes.length === count && alive.length === count - 1;
  });
}

async function untilDrainFails(host: TestHost, id: string, reason: string): Promise<void> {
  await until(`the drain fails with "${reason}"`, async () => {
    const { code, stderr } = await patina(host, "machines drain", id, "--timeout 300ms");
    expect(code).toBe(12);
    return stderr.includes(reason);
  });
}

async function publish(id: string): Promise<TestMachine> {
  const machine = await cluster.startMachine(id);
  await first.publish(`${id}.test`, machine);
  for (const edge of [east, west]) await edge.routes(`${id}.test`, id);
  return machine;
}

async function isRouted(edge: TestHost, host: string): Promise<boolean> {
  return (await edge.request(host)).status === 200;
}

async function openSlow(edge: TestHost, host: string): Promise<IncomingMessage> {
  const target = { host: edge.ip, port: edge.httpPort, path: "/slow", agent: false };
  const [response] = await once(get({ ...target, headers: { host } }), "response");
  return response as IncomingMessage;
}

async function finishSlow({ address }: TestMachine): Promise<void> {
  await send(Number(address.split(":")[1]), "/finish");
}

/** Starts a machine that takes 150 ms to finish each response, which an edge then cannot retry. */
async function startSlowMachine(id: string) {
  let [inFlight, served] = [0, 0];
  const server = createServer((request, response) => {
    inFlight += 1;
    request.resume();
    response.write("slow ");
    setTimeout(() => {
      inFlight -= 1;
      served += 1;
      response.end("response");
    }, 150);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const services = [{ name: "web", address, soft_limit: 2 }];
  return {
    id,
    document: { app: "roll", region: "test", state: "started", services },
    served: () => served,
    kill: () => {
      server.close().closeAllConnections();
      return { inFlight };
    },
  };
}

/** Sends 200 POST requests per second, however long the responses take. `stop` returns the failures. */
function startLoad(edges: readonly TestHost[], host: string) {
  const outcomes: Promise<string>[] = [];
  const startMs = performance.now();
  let pending = 0;
  const timer = setInterval(() => {
    // About 30 requests are pending at this rate. A slow computer must not build a backlog that overloads the edges.
    while (pending < 100 && outcomes.length < ((performance.now() - startMs) * 200) / 1_000) {
      const { httpPort } = edges[outcomes.length % edges.length]!;
      const sending = send(httpPort, "/", { method: "POST", body: "{}", headers: { host } });
      const outcome = sending.then(({ status, text }) => `${status} ${text}`, errorText);
      pending += 1;
      outcomes.push(outcome.finally(() => (pending -= 1)));
    }
  }, 5);
  return {
    sent: () => outcomes.length,
    stop: async () => {
      clearInterval(timer);
      return (await Promise.all(outcomes)).filter((outcome) => outcome !== "200 slow response");
    },
  };
}
