/**
 * A region loses its connection to the world, and returns later. The scenario follows only the first
 * attempt of each request. In production, one that goes to the lost region is retried after a timeout.
 */
import type { Outage } from "./outage.ts";
import type { SqliteHost } from "./sqlite-host.ts";

export const lostRegion: Outage = {
  name: "lost-region",
  summary: "The region nearest to some edges becomes unreachable",
  protection: "failure detection for routing",
  configure: ({ isProtected }) => ({ edge: { hasFailureDetection: isProtected } }),
  async play(cluster) {
    const { hosts, edges, workers, network } = cluster;
    // The app `shop` already runs in the first region, which is nearer to the second than the third is.
    const [first, second, third] = workers as [SqliteHost, SqliteHost, SqliteHost];
    const lost = first.region;
    third.publishMachine("spare", "shop");
    await cluster.run(2_000);
    const outside = edges.filter(({ host }) => host.region !== lost);
    const inside = edges.filter(({ host }) => host.region === lost);
    const near = outside.filter(({ host }) => host.region === second.region);
    const useLost = (): boolean => near.every((edge) => edge.route("shop") === "shop");
    cluster.check(useLost(), `the edges in ${second.region.name} send requests to ${lost.name}`);
    const isLost = hosts.map(
      ({ driver, region }) => [driver.address, Number(region === lost)] as const,
    );
    network.partition(new Map(isLost));
    cluster.note(`${lost.name} becomes unreachable`);
    second.publishApp("blog");
    first.publishApp("wiki");
    await cluster.expect(
      "each side routes to a new app that it has published",
      () =>
        outside.every((edge) => edge.route("blog") !== null) &&
        inside.every((edge) => edge.route("wiki") !== null),
      2_000,
    );
    await cluster.expect(
      `the other regions send their requests to ${third.region.name}`,
      () => outside.every((edge) => edge.route("shop") === "spare"),
      DETECTION_MS,
    );
    await cluster.run(10_000);
    const isServing = inside.every((edge) => edge.route("shop") === "shop");
    cluster.check(isServing, `the edges in ${lost.name} still use their local machine`);
    network.partition(null);
    cluster.note(`${lost.name} is reachable again`);
    await cluster.expect(`requests go to ${lost.name} again`, useLost, 30_000);
    const isHealed = (): boolean => cluster.routesTo("blog", "wiki") && cluster.hasConverged();
    await cluster.expect("all hosts have the changes of both sides", isHealed, 30_000);
  },
};

/**
 * Time within which the host must be marked down. Its neighbours may be lost with it, so this must
 * cover a failed probe and a suspicion.
 */
const DETECTION_MS = 120_000;
