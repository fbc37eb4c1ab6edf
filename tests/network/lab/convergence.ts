/**
 * Checks whether the replicas of a lab (a test network of real hosts) agree on their members and
 * their versions.
 */
import type { ReplicaClient } from "../../support/replica-client.ts";
import { until } from "../../support/request-fixture.ts";

/** Waits until, in each cluster, all members are alive on every replica and all have every version. */
export async function waitForConvergence(replicas: readonly ReplicaClient[]): Promise<void> {
  const clusters = [...Map.groupBy(replicas, ({ cluster }) => cluster).values()];
  let differences: string[] = [];
  try {
    await until("the replicas converge", async () => {
      differences = (await Promise.all(clusters.map(findDifferences))).flat();
      return differences.length === 0;
    });
  } catch (cause) {
    throw new Error(["The replicas did not converge.", ...differences].join("\n"), { cause });
  }
}

async function findDifferences(cluster: readonly ReplicaClient[]): Promise<string[]> {
  const views = await Promise.all(
    cluster.map(async (replica) => ({ name: replica.name, ...(await replica.status()) })),
  );
  const differences: string[] = [];
  for (const { name, members, heads, needs } of views) {
    const alive = members.filter(({ state }) => state === "alive").length;
    const expected = cluster.length - 1;
    if (alive !== expected) differences.push(`${name} has ${alive} of ${expected} members alive`);
    if (needs > 0) differences.push(`${name} lacks ${needs} versions`);
    for (const origin of views) {
      const behind = (origin.heads[origin.actor] ?? 0) - (heads[origin.actor] ?? 0);
      if (behind > 0) differences.push(`${name} is ${behind} versions behind ${origin.name}`);
    }
  }
  return differences;
}
