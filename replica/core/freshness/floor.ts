/**
 * Whether a stale edge may withdraw: only while it can count on enough other edges to stay ready.
 *
 * It counts on an edge that answers by that edge's lease. Once cut off it hears no leases, and cannot tell
 * its own failure from everybody's; it then counts on edges with a lower actor id that went silent when
 * all else did.
 *
 * Why the floor holds: of all withdrawn edges, take the one with the lowest id. Each edge that it counts
 * on has either given a lease or a lower id, so none of them has withdrawn. The edges need not agree on
 * who the members are.
 */
import type { ActorId } from "../../types.ts";
import type { Role } from "./heartbeat.ts";

/** A replica as of its last answer; times are on our clock. */
export interface Peer {
  readonly id: ActorId;
  readonly role: Role;
  readonly answeredMs: number;
  readonly leaseEndMs: number;
}

export interface FloorView {
  readonly self: ActorId;
  readonly peers: readonly Peer[];
  readonly minReadyPercent: number;
  readonly periodMs: number;
  /** When this edge was last in contact with the cluster. */
  readonly contactMs: number;
  /** Whether silence may be taken for a failure on this side. */
  readonly isCutOff: boolean;
}

export interface FloorCount {
  /** Edges that have to stay ready; at least one. */
  readonly floor: number;
  /** Other edges that are counted on. */
  readonly othersReady: number;
}

/** Heartbeat periods without an answer after which a peer is silent: two in a row may be lost. */
export const SILENT_PERIODS = 3.5;

export function countFloor(view: FloorView, nowMs: number): FloorCount {
  const { self, periodMs, contactMs } = view;
  const silenceMs = SILENT_PERIODS * periodMs;
  // One that was silent while others still answered is gone.
  const peers = view.peers.filter(({ answeredMs }) => answeredMs >= contactMs - silenceMs);
  const wasLostWithContact = ({ answeredMs }: Peer): boolean => answeredMs <= contactMs + silenceMs;
  // If a single peer goes silent, its failure is as likely as ours.
  const isCutOff = view.isCutOff && peers.filter(wasLostWithContact).length > 1;
  const edges = peers.filter(({ role }) => role === "edge");
  const counted = edges.filter((edge) => {
    const isSilent = nowMs - edge.answeredMs > silenceMs;
    if (isSilent) return isCutOff && wasLostWithContact(edge) && edge.id < self;
    return edge.leaseEndMs > nowMs + LEASE_MARGIN_PERIODS * periodMs;
  });
  const floor = Math.max(1, Math.ceil(((edges.length + 1) * view.minReadyPercent) / 100));
  return { floor, othersReady: counted.length };
}

/** A lease has to last until the next count, also when that comes a period late. */
const LEASE_MARGIN_PERIODS = 2;
