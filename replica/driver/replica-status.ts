/** Builds the replica status report for the HTTP API and the admin socket. */
import type { CertificateWatch } from "./certificates/certificate-watch.ts";
import type { ReplicaCore } from "../core/replica-core.ts";
import type { CompletenessState, Incomplete } from "../core/recovery/completeness.ts";
import type { Namesake } from "../core/name-conflict.ts";
import type { RemovedSummary } from "../store/collection/removed-row.ts";
import type { SnapshotProgress } from "../snapshots/snapshot-progress.ts";
import type { IsolationState } from "../types.ts";
import { lackingVersions } from "./monitors/replica-metrics.ts";

/** The parts of the status that the state machine does not know. */
interface DriverStatus {
  /** The QUIC backend, or null for a standalone replica. */
  readonly quic: string | null;
  /** Why the store cannot write, or null if it is healthy. */
  readonly fault: string | null;
  /** The gossip certificate that expires first. */
  readonly certificate: CertificateWatch["view"];
  /** Set while no other replica accepts this one. Null otherwise. */
  readonly isolation: IsolationState | null;
  /** Another live host with the same `replica.node`. */
  readonly namesake: Namesake | null;
  /** The saved rows that repairs and audits have removed. */
  readonly removed: RemovedSummary;
  /** Set while this replica is fetching a snapshot. */
  readonly snapshot: SnapshotProgress | null;
}

/** The replica's completeness. `source` is the address of a peer that has shown the missing data. */
interface CompletenessStatus {
  readonly state: CompletenessState;
  readonly cause: Incomplete["cause"] | null;
  readonly source: string | null;
  /** Describes what an incomplete replica is waiting for. */
  readonly waitsFor: string | null;
}

export function completenessOf(core: ReplicaCore): CompletenessStatus {
  const { state, record } = core.completeness;
  const { cause = null, awaited } = (state === "incomplete" ? record : null) ?? {};
  const source = awaited?.address ?? null;
  if (state !== "incomplete") return { state, cause, source, waitsFor: null };
  const waitsFor = source === null ? awaitedPeers(core) : `the data that ${source} has`;
  return { state, cause, source, waitsFor };
}

function awaitedPeers({ collection, rings }: ReplicaCore): string {
  const bootstrap = collection?.bootstrap;
  const addresses = bootstrap?.unreached((address) => rings.ring(address) !== null) ?? [];
  const entries = addresses.slice(0, NAMED_MAX);
  if (addresses.length > NAMED_MAX) entries.push(`${addresses.length - NAMED_MAX} more`);
  if (bootstrap?.hasUnresolved === true) entries.push("a name that does not resolve");
  return entries.length === 0
    ? "a complete peer, or for its peers to reach their bootstrap peers"
    : `a complete peer, or for these bootstrap peers: ${entries.join(", ")}`;
}

/**
 * Returns the replica's status as a JSON-serializable value: its identity, members with their RTTs,
 * each actor's highest version, missing versions, rate-limited writers and current problems.
 */
export function statusOf(core: ReplicaCore, driver: DriverStatus): unknown {
  const { self, incarnation, records } = core.swim;
  return {
    actor: self.id,
    gossip: self.addr,
    incarnation,
    members: records.map(({ actor, state, incarnation: claimed }) => ({
      actor: actor.id,
      address: actor.addr,
      state,
      incarnation: claimed,
      rttMs: core.rings.rttMs(actor.addr),
      ring: core.rings.ring(actor.addr),
    })),
    heads: Object.fromEntries(
      [...core.bookkeeping.actors()].map((id) => [id, core.bookkeeping.head(id)]),
    ),
    needs: lackingVersions(core),
    completeness: completenessOf(core),
    braked: core.brakes.origins,
    unresolved: core.collection?.status.unresolved ?? 0,
    ...driver,
  };
}

/** Maximum number of bootstrap addresses in a description. */
const NAMED_MAX = 5;
