/** Creates the hosts and sends the requests of the `relay` and `outbound` benchmarks. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Pool } from "undici";
import { Host, type HostName } from "#tests/network/lab/host.ts";
import { run } from "#tests/network/lab/namespace.ts";
import type { Network } from "#tests/network/lab/network.ts";
import { SANDBOX_DIRECTORY } from "#tests/network/lab/sandbox.ts";
import { childrenOf } from "../support/process-figures.ts";

/** Requests per second and their number. */
export type Load = Readonly<Record<"rate" | "count", number>>;

export async function createHost(network: Network, name: HostName): Promise<Host> {
  const attachment = await network.attach(name);
  const directory = join(SANDBOX_DIRECTORY, name);
  return new Host({ name, attachment, directory, hasGlobalCluster: false });
}

/** Must be called while Patina is the only program on the host. */
export async function supervisorOf({ namespace }: Host): Promise<number> {
  const pids = (await run(["ip", "netns", "pids", namespace.name])).split("\n").map(Number);
  return childrenOf(process.pid).find((pid) => pids.includes(pid))!;
}

/** Returns the request's duration in milliseconds. Rejects unless the status is 200. */
export async function timeRequest(client: Pool, app: string, path = "/"): Promise<number> {
  const startMs = performance.now();
  const headers = { host: `${app}.test` };
  const { statusCode, body } = await client.request({ method: "GET", path, headers });
  await body.arrayBuffer();
  if (statusCode !== 200) throw new Error(`${app} responded with ${statusCode}`);
  return performance.now() - startMs;
}

/** Returns the result of each request. */
export async function requestAtRate(
  { rate, count }: Load,
  send: () => Promise<number>,
): Promise<number[]> {
  const requests: Promise<number>[] = [];
  for (const startMs = performance.now(); requests.length < count; await sleep(1)) {
    const due = Math.min(count, ((performance.now() - startMs) * rate) / 1_000);
    while (requests.length < due) requests.push(send());
  }
  return await Promise.all(requests);
}

/** Downloads until `end` resolves, and returns the rate in MB/s. */
export async function timeDownload(
  client: Pool,
  app: string,
  end: Promise<unknown>,
): Promise<number> {
  const startMs = performance.now();
  const headers = { host: `${app}.test` };
  const { statusCode, body } = await client.request({
    method: "GET",
    path: "/endless",
    headers,
  });
  if (statusCode !== 200) throw new Error(`the download has the status ${statusCode}`);
  let bytes = 0;
  let endMs = 0;
  const stop = (): void => void (endMs = performance.now());
  void end.then(stop, stop);
  for await (const chunk of body) {
    if (endMs > 0) break;
    bytes += (chunk as Buffer).length;
  }
  if (endMs === 0) throw new Error("the download has ended early");
  // The packets in transit would delay the next measurement.
  await sleep(1_000);
  return bytes / 1_000 / (endMs - startMs);
}
