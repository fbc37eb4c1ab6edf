/** The contract of an outage scenario. */
import type { ClusterOptions, OutageCluster, OutageRun } from "./outage-cluster.ts";

export interface Outage {
  readonly name: string;
  readonly summary: string;
  /** The protection that an unprotected run switches off. */
  readonly protection: string;
  /** Returns the settings in which the scenario's cluster differs from the default. */
  configure(run: OutageRun): ClusterOptions;
  /** Causes the outage in a healthy cluster, and records what happens in `cluster.timeline`. */
  play(cluster: OutageCluster, run: OutageRun): Promise<void>;
}
