/**
 * Tests `GET /v1/wait` between real processes. After each wait the tests send a single request and
 * never poll.
 */
import { connect } from "node:net";
import { beforeAll, describe, expect, test } from "vitest";
import { until } from "../../support/request-fixture.ts";
import type { Cluster, TestHost } from "../../support/cluster-fixture.ts";

let cluster: Cluster;
let worker: TestHost;
let edge: TestHost;

/** Declares the tests, which need a running cluster. */
export function describeWait(
  partsOf: () => { readonly cluster: Cluster; readonly worker: TestHost; readonly edge: TestHost },
): void {
  describe("waiting for a version", () => {
    beforeAll(() => void ({ cluster, worker, edge } = partsOf()));
    testWrites();
    testRefusals();
  });
}

function testWrites(): void {
  test("the first request after a wait reflects the write", async () => {
    const machine = await cluster.startMachine("awaited");
    await worker.publish("awaited.test", machine);
    const stop = ["UPDATE machines SET state = 'stopped' WHERE id = 'awaited'"];
    for (const [status, method, path, body] of [
      [503, "POST", "/v1/transactions", stop],
      [200, "PUT", "/v1/machines/awaited", machine.document("awaited")],
      [503, "DELETE", "/v1/machines/awaited", undefined],
    ] as const) {
      const { text } = await wait(edge, await write(worker, method, path, body));
      expect(JSON.parse(text)).toEqual({ reached: "table", quarantined: [] });
      expect((await edge.request("awaited.test")).status).toBe(status);
    }
  });

  test("a write that changes nothing returns the version of the write that it repeats", async () => {
    const put = () => write(worker, "PUT", "/v1/apps/repeated", { name: "Repeated" });
    expect(await put()).toBe(await put());
    const remove = () => write(worker, "DELETE", "/v1/apps/repeated");
    expect(await remove()).toBe(await remove());
  });

  test("a wait for a version covers the routing table on an edge, and only the database on an agent", async () => {
    const version = await write(edge, "PUT", "/v1/apps/of-edge", { name: "Of the edge" });
    expect(JSON.parse((await wait(edge, version.toUpperCase())).text).reached).toBe("table");
    expect(JSON.parse((await wait(worker, version)).text).reached).toBe("database");
    expect((await worker.api("GET", "/v1/apps/of-edge")).status).toBe(200);
  });
}

function testRefusals(): void {
  test.each([
    ["7", 400, "allowed: ACTOR_ID:NUMBER"],
    [`${NEVER}&timeout=1h`, 400, "from 1ms to 10m"],
    [`${NEVER}&timeout=0.01`, 504, "WAIT_TIMEOUT"],
  ])("version=%s gets %i", async (query, status, text) => {
    expect(await wait(edge, query)).toMatchObject({ status, text: expect.stringContaining(text) });
  });

  test("at most 128 clients can wait at a time, and a disconnect frees its slot", async () => {
    const refused = Promise.withResolvers<Buffer>();
    const fields = `host: localhost\r\nauthorization: Bearer ${edge.token}`;
    const sockets = Array.from({ length: 129 }, () => {
      const socket = connect(edge.ports.api, edge.ip);
      socket.write(`GET /v1/wait?version=${NEVER}&timeout=10m HTTP/1.1\r\n${fields}\r\n\r\n`);
      return socket.once("data", refused.resolve).on("error", refused.reject);
    });
    const answer = await refused.promise;
    for (const socket of sockets) socket.destroy();
    expect(String(answer)).toMatch(/^HTTP\/1.1 503/);
    await until("a slot is free", async () => {
      return (await wait(edge, `${NEVER}&timeout=1ms`)).status === 504;
    });
  });
}

async function write(host: TestHost, ...request: Parameters<TestHost["api"]>): Promise<string> {
  const version = String((await host.api(...request)).headers["patina-version"]);
  expect(version).toMatch(/^[\da-f]{32}:\d+$/);
  return version;
}

function wait(host: TestHost, query: string): ReturnType<TestHost["api"]> {
  return host.api("GET", `/v1/wait?version=${query}`);
}

const NEVER = "00000000-0000-4000-8000-000000000001:1";
