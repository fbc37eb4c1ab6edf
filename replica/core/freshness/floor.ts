/**
 * Decides whether a stale edge (a proxy whose replica lags) may withdraw from service by reporting
 * itself as not ready. It may do so only while it can rely on a minimum number of other edges, the
 * floor, to stay ready.
 *
 * It relies on a responsive edge for the duration of that edge's lease (its promise not to
 * withdraw). An edge that is partitioned receives no leases, and cannot distinguish its own failure
 * from a cluster-wide one. It then relies on the edges that have a lower actor ID and became
 * unresponsive at the same time as the rest of the cluster.
 *
 * To see why withdrawals never violate the floor, consider the withdrawn edge with the lowest ID. Each edge
 * that it relies on has either granted a lease or has a lower ID, so none of them has withdrawn.
 * This holds even if the edges disagree about membership. It does not hold if an unresponsive edge has
 * crashed, which `docs/internals/decisions/0039-stale-edges-withdraw.md` explains.
 */
import type { ActorId } from "../../types.ts";
import type { Role } from "./heartbeat.ts";

/**
 * A peer's state as of its last response to a probe that measures replication lag. Times are on the
 * local clock.
 */
export interface Peer {
  readonly id: ActorId;
  readonly role: Role;
  readonly answeredMs: number;
  readonly leaseEndMs: number;
}

interface FloorView {
  readonly self: ActorId;
  readonly peers: readonly Peer[];
  readonly minReadyPercent: number;
  readonly periodMs: number;
  /** When this edge was last in contact with the cluster. */
  readonly contactMs: number;
  /** True if unresponsive peers may be attributed to this edge being partitioned. */
  readonly isPartitioned: boolean;
}

interface FloorCount {
  /** Number of edges that must stay ready, at least 1. */
  readonly floor: number;
  /** Number of other edges that can be relied on to stay ready. */
  readonly othersReady: number;
}

/**
 * Number of probe periods without a response after which a peer is unresponsive. This tolerates two
 * consecutive lost probes.
 */
export const SILENT_PERIODS = 3.5;

export function countFloor(view: FloorView, nowMs: number): FloorCount {
  const { self, periodMs, contactMs } = view;
  const silenceMs = SILENT_PERIODS * periodMs;
  // A peer that stopped responding while others still responded has really failed.
  const peers = view.peers.filter(({ answeredMs }) => answeredMs >= contactMs - silenceMs);
  const wasLostWithContact = ({ answeredMs }: Peer): boolean => answeredMs <= contactMs + silenceMs;
  // If only one peer became unresponsive, it is as likely to have failed as this edge is.
  const isPartitioned = view.isPartitioned && peers.filter(wasLostWithContact).length > 1;
  const edges = peers.filter(({ role }) => role === "edge");
  const counted = edges.filter((edge) => {
    const isSilent = nowMs - edge.answeredMs > silenceMs;
    if (isSilent) return isPartitioned && wasLostWithContact(edge) && edge.id < self;
    return edge.leaseEndMs > nowMs + LEASE_MARGIN_PERIODS * periodMs;
  });
  const floor = Math.max(1, Math.ceil(((edges.length + 1) * view.minReadyPercent) / 100));
  return { floor, othersReady: counted.length };
}

/**
 * Number of probe periods for which a lease (an edge's promise to stay ready) must remain valid. It
 * must last until the next evaluation, even if that is one period late.
 */
const LEASE_MARGIN_PERIODS = 2;
