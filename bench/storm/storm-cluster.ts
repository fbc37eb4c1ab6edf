/** Starts the storm benchmark's edge, worker host and storm peer, and reads the edge's progress. */
import { startLoad, type Load } from "../capacity/load.ts";
import { storeMachines, waitForRows } from "../platform/machine-owners.ts";
import { startEdge } from "../platform/patina.ts";
import type { Stage } from "../platform/stage.ts";
import { LOAD_CORE, pinnedTo } from "../proxy/pinning.ts";
import { ADMIN_HEADERS } from "../support/admin-token.ts";
import { sleep, type Host } from "../support/local-cluster.ts";
import { PROBED_APPS, StopReports } from "./stop-reports.ts";
import { StormPeer } from "./storm-peer.ts";
import { StormHost } from "./storm-writes.ts";

export interface StormCluster {
  readonly edge: Host;
  readonly worker: Host;
  readonly hosts: readonly StormHost[];
  readonly peer: StormPeer;
  readonly stops: StopReports;
  readonly load: Load;
}

interface Status {
  readonly actor: string;
  readonly completeness: { readonly state: string };
  readonly heads: Readonly<Record<string, number>>;
}

/** Resolves when the edge has all apps and machines. */
export async function startStormCluster(stage: Stage, hostCount: number): Promise<StormCluster> {
  const gossip = { preset: "wan" };
  const config = { gossip, replica: { brake: { enabled: true } } };
  const { cluster, edge, tlsPort, storeHostnames } = await startEdge(stage, "storm", config);
  await edge.ready();
  const hosts = Array.from({ length: hostCount }, (_, index) => new StormHost(index));
  const { actor } = await get<Status>(edge, "status");
  // A member relays to the next one in the order of actor IDs, which must not be the worker host.
  const actorId = `${actor.slice(0, -12)}ffffffffffff`;
  const peer = stage.context.stack.use(
    await StormPeer.start({ actorId, hosts, edge: edge.gossip, folder: cluster.folder }),
  );
  // The worker host rarely syncs, so it must find a complete peer in its first round.
  while ((await get<Status>(edge, "status")).completeness.state !== "complete") await sleep(100);
  const worker = await cluster.start({
    name: "worker",
    kind: "agent",
    bootstrap: [edge],
    launcher: pinnedTo(LOAD_CORE),
    // The worker host shares the generator's core, so it must not fetch the storm by sync.
    config: { gossip, perf: { min_sync_backoff: 3_600, max_sync_backoff: 3_600 } },
  });
  await Promise.all([worker.ready(), storeHostnames(), storeMachines([edge], stage)]);
  const stops = new StopReports(stage, worker, edge);
  await stops.createApps();
  await waitForRows([edge], "hostnames", stage.apps + PROBED_APPS);
  peer.createMachines();
  await awaitCatchUp({ edge, hosts });
  await stops.connect();
  return { edge, worker, hosts, peer, stops, load: startLoad(stage, tlsPort) };
}

/** Waits until the edge's routing table has every version of the storm's hosts. */
export async function awaitCatchUp(cluster: Pick<StormCluster, "edge" | "hosts">): Promise<void> {
  for (const { actorId, head } of cluster.hosts)
    await get(cluster.edge, `wait?version=${actorId}:${head}&timeout=2m`);
}

/** Throws unless each of the storm's rows has its latest value in the edge's database. */
export async function verifyRows({ edge, hosts }: StormCluster): Promise<void> {
  const checksum = hosts.reduce((sum, host) => sum + host.checksum, 0);
  const response = await edge.post("queries", [CHECKSUM_QUERY, [checksum]]);
  if (!response.includes('["equal"]')) throw new Error("the edge has lost changes of the storm");
}

/** Returns whether the worker host has received any of the storm, which would slow down the generator. */
export async function hasReachedWorker({ worker, hosts }: StormCluster): Promise<boolean> {
  const { heads } = await get<Status>(worker, "status");
  return hosts.some(({ actorId }) => (heads[actorId] ?? 0) > 1);
}

async function get<Body>({ api, name }: Host, path: string): Promise<Body> {
  const response = await api.request({
    method: "GET",
    path: `/v1/${path}`,
    headers: ADMIN_HEADERS,
  });
  const text = await response.body.text();
  if (response.statusCode === 200) return JSON.parse(text) as Body;
  throw new Error(`${name} responded with ${response.statusCode} to GET ${path}: ${text}`);
}

const CHECKSUM_QUERY = `SELECT 'equal'
  WHERE (SELECT sum(updated_at) FROM services WHERE node_id GLOB 'storm-*') = ?`;
