/**
 * A certificate expires, and a program on each worker host retries in a loop that writes on every
 * attempt. All rates are scaled down, so that the real databases need few writes: the write rate
 * limit is a 25th of its default, and merges are so slow that the loops overload a store by half.
 */
import type { Outage } from "./outage.ts";
import type { SqliteHost } from "./sqlite-host.ts";

export const writeStorm: Outage = {
  name: "write-storm",
  summary: "An expired certificate makes the worker hosts rewrite their machines in a loop",
  protection: "the write rate limit",
  configure: ({ isProtected, replicas }) => {
    const brake = { isEnabled: isProtected, rowsPerSecondMin: LIMIT, rowsPerSecondMax: LIMIT };
    const loops = countLoops(replicas);
    return { traits: { brake, changesetMs: (OVERLOAD * RETRY_MS) / loops, readMs: 0.1 } };
  },
  async play(cluster, { replicas }) {
    const { workers, queue } = cluster;
    const looping = workers.slice(0, countLoops(replicas));
    const healthy = workers.at(-1)!;
    for (const host of looping) host.publishMachine(host.name, "shop");
    await cluster.run(2_000);
    let isExpired = true;
    const retry = (host: SqliteHost): void => {
      if (!isExpired) return;
      const sql = "UPDATE machines SET updated_at = updated_at + 1 WHERE id = ?";
      host.write((store, ts) => store.transact([{ sql, params: [host.name] }], ts).commit);
      queue.after(RETRY_MS, () => retry(host));
    };
    for (const host of looping) retry(host);
    const rate = Math.round(1_000 / RETRY_MS);
    cluster.note(
      `the certificate expires; ${looping.length} hosts each write ${rate} times a second`,
    );
    await cluster.run(STORM_MS);
    const limited = looping.filter(({ driver, store }) =>
      driver.core.brakes.origins.includes(store.actorId),
    );
    const backlog = Math.max(...cluster.edges.map(({ host }) => host.driver.core.inboxSize));
    cluster.note(`hosts that are rate limited: ${limited.length}; longest merge queue: ${backlog}`);
    healthy.publishApp("blog");
    cluster.note(`${healthy.name} publishes a new app`);
    await cluster.expect("every edge routes to the new app", () => cluster.routesTo("blog"), 2_000);
    isExpired = false;
    cluster.note("the certificate is renewed");
    await cluster.run(500);
    await cluster.expect("all hosts have the same rows", () => cluster.hasConverged(), 60_000);
  },
};

/** Returns the number of hosts that loop, which is a third of the cluster. */
function countLoops(replicas: number): number {
  return Math.floor(replicas / 3);
}

/** The write rate limit, in rows per second. */
const LIMIT = 2;
const RETRY_MS = 66;
/** Ratio of the writes of all loops to the number that a store can merge. */
const OVERLOAD = 1.5;
const STORM_MS = 12_000;
