/** Starts the cluster whose processes and databases the upgrade and rebuild tests replace. */
import { readFileSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { tableFileOf } from "#proxy/table-builder/saved-table/table-file.ts";
import { Cluster, type TestHost, type TestMachine } from "../../support/cluster-fixture.ts";
import { until } from "../../support/request-fixture.ts";

/** The cluster runs on the IPv6 loopback address if the computer has one. */
export const HAS_IPV6 = Object.values(networkInterfaces())
  .flat()
  .some((one) => one?.address === "::1");

export interface ServingCluster {
  readonly cluster: Cluster;
  /** Two worker hosts, and then an edge with two data-plane threads. */
  readonly hosts: readonly [TestHost, TestHost, TestHost];
  /** The worker hosts' machines `one` and `two`, which serve `one.test` and `two.test`. */
  readonly machines: readonly [TestMachine, TestMachine];
}

/**
 * Resolves when the edge routes to both machines. `proxy` adds keys to that section of the edge's config. The
 * caller must close the cluster.
 */
export async function startServingCluster(
  proxy: Readonly<Record<string, number>> = {},
): Promise<ServingCluster> {
  const ip = HAS_IPV6 ? "::1" : "127.0.0.1";
  const config = { proxy: { threads: 2, drain_wait_ms: 500, ...proxy } };
  const cluster = await Cluster.create([
    { name: "one-worker", kind: "worker", ip },
    { name: "two-worker", kind: "worker", ip, bootstrap: ["one-worker"] },
    { name: "edge", kind: "edge", ip, bootstrap: ["one-worker"], config },
  ]);
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(() => cluster.close());
  const edge = cluster.host("edge");
  const hosts = [cluster.host("one-worker"), cluster.host("two-worker"), edge] as const;
  const machines = [
    await cluster.startMachine("one", ip),
    await cluster.startMachine("two", ip),
  ] as const;
  await cluster.start("one-worker", "two-worker", "edge");
  for (const [at, machine] of machines.entries()) {
    await hosts[at]!.publish(`${machine.id}.test`, machine);
    await edge.routes(`${machine.id}.test`, machine.id);
  }
  await until("every host has all others as members", async () => {
    const addresses = await Promise.all(
      hosts.map(async (host) => (await host.status()).members.map(({ address }) => address)),
    );
    return hosts.every(({ gossip }, at) =>
      addresses.every((known, from) => from === at || known.includes(gossip)),
    );
  });
  // A replacement process routes by the table that its predecessor saved.
  await until("the saved routing table has both hostnames", () => {
    const table = readFileSync(tableFileOf(edge.databaseFile), "utf8");
    return machines.every(({ id }) => table.includes(`${id}.test`));
  });
  cleanup.move();
  return { cluster, hosts, machines };
}
