/**
 * Tests that the edge does not mistake a slow or lossy path for a dead one and abort requests on
 * it. The tests send POST requests, because a retry would hide an aborted GET.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, test } from "vitest";
import { until } from "../support/request-fixture.ts";
import type { HostName } from "./lab/host.ts";
import { Lab } from "./lab/lab.ts";
import { countFailures, sendRequest } from "./lab/traffic.ts";

/** In each path, the second host is the one that `ams-edge1` connects to. */
const PATHS = [
  { name: "HTTP/1.1 host", hosts: ["ams-edge1", "ams-worker1", "ams-worker2"], protocol: "http" },
  { name: "HTTP/2 host", hosts: ["ams-edge1", "ams-worker1", "ams-worker2"], protocol: "h2c" },
  { name: "gateway", hosts: ["ams-edge1", "syd-edge1", "syd-worker1"], protocol: "http" },
] as const satisfies { name: string; hosts: HostName[]; protocol: string }[];

const POST = { method: "POST", bodyBytes: 2_000, machine: { respondAfterMs: 500 } };

describe.each(PATHS)("$name", ({ hosts, protocol }) => {
  const [edgeName, upstreamName] = hosts;

  /** Starts the hosts with one machine, so that no request can avoid the path under test. */
  async function start(prepare?: (lab: Lab) => Promise<void>): Promise<Lab> {
    const lab = await Lab.start({ hosts, ...(prepare && { prepare }) });
    await lab.deploy({ on: lab.workers.slice(0, 1), protocol });
    return lab;
  }

  test("no request fails when the host's processes pause for 4 s", async () => {
    await using lab = await start();
    const traffic = lab.startTraffic(lab.host(edgeName), POST);
    await traffic.waitForResults(20);
    await lab.host(upstreamName).pause(4_000);
    await traffic.waitForResults(200);
    expect(countFailures(await traffic.stop())).toEqual({});
  });

  test("no request in flight is aborted when the network drops everything for 4 s", async () => {
    await using lab = await start();
    const send = (respondAfterMs: number) =>
      sendRequest(lab.host(edgeName), { ...POST, machine: { respondAfterMs } });
    const before = lab.workers[0]!.receivedRequests.length;
    const requests = Array.from({ length: 20 }, (_, index) => send(1_000 + 500 * index));
    await until(
      "the machine has received all requests",
      () => lab.workers[0]!.receivedRequests.length >= before + 20,
    );
    await lab.network.isolate([lab.host(upstreamName)]);
    await sleep(4_000);
    await lab.network.heal();
    expect(countFailures(await Promise.all(requests))).toEqual({});
  });

  test("an upload completes when the machine does not read it for 30 s", async () => {
    await using lab = await start();
    const traffic = lab.startTraffic(lab.host(edgeName), POST);
    const upload = { method: "POST", bodyBytes: 32 * 2 ** 20, machine: { readAfterMs: 30_000 } };
    const result = await sendRequest(lab.host(edgeName), { ...upload, timeoutMs: 120_000 });
    expect(countFailures([result, ...(await traffic.stop())])).toEqual({});
  });

  test("no request fails and no write is lost at 320 ms round trips with 5% loss", async () => {
    await using lab = await start((each) =>
      each.network.delay([each.host(edgeName)], each.hosts.slice(1), 320),
    );
    const traffic = lab.startTraffic(lab.host(edgeName), POST);
    const writers = lab.startWriters();
    await traffic.waitForResults(40);
    await lab.network.isolate([lab.host(edgeName)], { percent: 5 });
    await traffic.waitForResults(800);
    expect.soft(countFailures(await traffic.stop())).toEqual({});
    expect(await lab.network.droppedPackets()).toBeGreaterThan(0);
    expect(await lab.findLostWrites(writers)).toEqual([]);
  });
});
