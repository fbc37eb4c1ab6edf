/** A valid change triggers a bug that hangs the table thread of every edge. */
import type { Outage } from "./outage.ts";

export const stallingChange: Outage = {
  name: "stalling-change",
  summary: "A change hangs the thread that builds the routing table, on every edge",
  protection: "the quarantine",
  configure: ({ isProtected }) => ({
    edge: { stallingRegion: STALLING_REGION, hasQuarantine: isProtected },
  }),
  async play(cluster) {
    const { edges, workers } = cluster;
    let failedRequests = 0;
    const sendRequests = (): void => {
      failedRequests += edges.filter((edge) => edge.route("shop") === null).length;
      cluster.queue.after(100, sendRequests);
    };
    sendRequests();
    workers[0]!.publishMachine("trigger", "shop", STALLING_REGION);
    cluster.note(`${workers[0]!.name} publishes a machine that triggers the bug`);
    const hasStalled = (): boolean => edges.every(({ stalls }) => stalls > 0);
    await cluster.expect("the table thread of every edge hangs", hasStalled, 2_000);
    workers[1]!.publishApp("blog");
    cluster.note(`${workers[1]!.name} publishes a new app`);
    const hasRestarted = (): boolean => edges.every(({ restarts }) => restarts > 0);
    await cluster.expect("every watchdog has replaced the thread", hasRestarted, 5_000);
    await cluster.expect(
      "every edge routes to the new app",
      () => cluster.routesTo("blog"),
      20_000,
    );
    const stalls = Math.max(...edges.map((edge) => edge.stalls));
    const held = edges.filter(({ quarantine }) => quarantine.state.holds.length === 1).length;
    cluster.check(
      stalls === 1 && held === edges.length,
      `stalls per edge: ${stalls}; edges that have quarantined the change: ${held}`,
    );
    cluster.check(failedRequests === 0, `failed requests for the existing app: ${failedRequests}`);
  },
};

const STALLING_REGION = "atlantis";
