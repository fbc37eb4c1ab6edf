/**
 * Tests hard limits and rate limits that two real edges share.
 */
import { once } from "node:events";
import { createServer, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, onTestFinished, test } from "vitest";
import { send, until } from "../../support/request-fixture.ts";
import type { TestHost } from "../../support/cluster-fixture.ts";

interface Hosts {
  readonly worker: TestHost;
  readonly edges: readonly [TestHost, TestHost];
}

/** Declares the tests, which need a running cluster. */
export function describeSharedLimits(hostsOf: () => Hosts): void {
  describe("a hard limit shared by two edges", () => {
    test("a limit of 1 admits one request at a time, and the edges take turns", async () => {
      const machine = await publish(hostsOf(), { name: "single", limit: 1 });
      let isOver = false;
      const clients = [...hostsOf().edges, ...hostsOf().edges].map(async (edge) => {
        const statuses = new Set<number>();
        for (;;) {
          if (isOver) return [...statuses];
          statuses.add((await edge.request("single.test", `/${edge.options.name}`)).status);
        }
      });
      try {
        // Edges that start sending at the same time overlap until they learn of each other.
        await until(
          "the edges have alternated four times without overlapping",
          () => machine.turns >= 4,
        );
        machine.peak = 0;
        await until("both have had another turn", () => machine.turns >= 6 || machine.peak > 1);
      } finally {
        isOver = true;
      }
      expect((await Promise.all(clients)).flat()).toEqual([200, 200, 200, 200]);
      expect(machine.peak).toBe(1);
    });

    test("either edge can use the whole limit while the other is idle", async () => {
      const { held } = await publish(hostsOf(), { name: "whole", limit: 6 });
      for (const edge of hostsOf().edges) {
        const answers = Array.from({ length: 6 }, () => edge.request("whole.test", "/hold"));
        await until("all requests have reached the machine", () => held.length === 6);
        for (const response of held.splice(0)) response.end();
        for (const { status } of await Promise.all(answers)) expect(status).toBe(200);
        expect(await edge.metric("patina_limit_peers")).toBe(1);
      }
    });
  });

  test("a rate limit with the scope cluster counts one edge's requests at the other", async () => {
    const { worker, edges } = hostsOf();
    await publish(hostsOf(), { name: "rated", limit: 0 });
    const limit = { requests: 1, window_ms: "24h", scope: "cluster", by: "header:x-key" };
    await worker.put("/v1/apps/rated", { settings: { rate_limits: [limit] } });
    let keys = 0;
    // Each rate limit key is sent to each edge only once, so the second edge can reject it only
    // because of a usage report from the first edge.
    await until("the second edge rejects a key that the first has used", async () => {
      const headers = { host: "rated.test", "x-key": String((keys += 1)) };
      const statusAt = async ({ httpPort, ip }: TestHost) =>
        (await send(httpPort, "/", { ip, headers })).status;
      await statusAt(edges[0]);
      await sleep(500);
      return (await statusAt(edges[1])) === 429;
    });
    expect(await edges[1].metric("patina_rate_limit_evictions_total")).toBe(0);
  });
}

/**
 * Starts and publishes the machine. Its `turns` counts how often the request path has changed since
 * two requests last overlapped.
 */
async function publish({ worker, edges }: Hosts, { name, limit }: { name: string; limit: number }) {
  const machine = { peak: 0, turns: 0, held: [] as ServerResponse[] };
  let inFlight = 0;
  let lastPath = "";
  const server = createServer(({ url = "" }, response) => {
    if (url === "/hold") return void machine.held.push(response);
    inFlight += 1;
    machine.peak = Math.max(machine.peak, inFlight);
    if (url !== lastPath) machine.turns += 1;
    if (inFlight > 1) machine.turns = 0;
    lastPath = url;
    setTimeout(() => {
      inFlight -= 1;
      response.end(name);
    }, 40);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const services = [{ name: "web", address, soft_limit: limit, hard_limit: limit }];
  await worker.put(`/v1/apps/${name}`, {});
  await worker.put(`/v1/hostnames/${name}.test`, { app: name });
  await worker.put(`/v1/machines/${name}`, {
    app: name,
    region: "test",
    state: "started",
    services,
  });
  for (const edge of edges) await edge.routes(`${name}.test`, name);
  machine.turns = 0;
  return machine;
}
