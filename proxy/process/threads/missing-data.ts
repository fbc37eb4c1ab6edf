/** Keeps a new agent unready until it has the cluster's data, so that an autoscaler keeps the last copy. */
import type { Replica } from "#replica/replica.ts";

interface MissingDataOptions {
  /**
   * Whether a signer has admitted this host. A hand-written `gossip.bootstrap` may list
   * hosts that an orchestrator starts only after this one is ready.
   */
  readonly hasJoined: boolean;
  /** The state before the first sync. Later, even a replica that has all data can be `incomplete` briefly. */
  readonly initialState: Replica["completeness"]["state"];
  readonly synced: Promise<void>;
  readonly report: (reason: string | null) => void;
}

/** Always reports immediately, because the previous replica of this process may have reported a reason. */
export async function reportMissingData(options: MissingDataOptions): Promise<void> {
  const { hasJoined, initialState, synced, report } = options;
  if (hasJoined && initialState === "incomplete") {
    report("waiting for the cluster's data");
    await synced;
  }
  report(null);
}
