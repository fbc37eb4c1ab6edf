import { expect, test } from "vitest";
import { VanishedHosts } from "./vanished-hosts.ts";

const DOWN = new Map([["w", { downAtMs: 0, seenAtMs: 0 }]]);

test("a host whose machine keeps accepting connections has not vanished", async () => {
  expect((await afterProbes([true, true, true])).list(DOWN, 1e9)).toEqual([]);
});

test("a host that has failed a probe has vanished once it is gone, even if its address responds again", async () => {
  const hosts = await afterProbes([true, false, true]);
  expect(hosts.list(DOWN, 299_000)).toEqual([]);
  expect(hosts.list(DOWN, 300_000)).toEqual([{ name: "w", ip: "192.0.2.2", hasVanished: true }]);
});

test("a failed probe is forgotten when the host returns", async () => {
  const hosts = await afterProbes([false]);
  await hosts.probe(new Map(), 10_000);
  expect(hosts.list(DOWN, 1e9)).toEqual([]);
});

async function afterProbes(results: readonly boolean[]): Promise<VanishedHosts> {
  let round = 0;
  const hosts = new VanishedHosts({
    goneAfterMs: 300_000,
    targetsOf: () => Promise.resolve([{ host: "192.0.2.2", port: 80 }]),
    accepts: () => Promise.resolve(results[round]!),
  });
  for (; round < results.length; round++) await hosts.probe(DOWN, round * 5_000);
  return hosts;
}
