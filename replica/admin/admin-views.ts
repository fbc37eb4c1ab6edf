/**
 * Formats replica state for the admin socket, using Corrosion's field names and serde's encoding.
 * Ranges are `{start, end}`. Timestamps and versions are numbers, or strings if they can exceed
 * 2^53.
 */
import type { CollectionStatus } from "../core/collection/collection-types.ts";
import type { Bookkeeping } from "../core/bookkeeping/bookkeeping.ts";
import { missingSeqs } from "../core/bookkeeping/bookkeeping.ts";
import type { Broadcaster } from "../core/broadcast/types.ts";
import type { RingTable } from "../core/ring-table.ts";
import type { Actor } from "../core/swim/actor.ts";
import type { Member } from "../core/swim/member-list.ts";
import type { ActorId, PartialVersion } from "../types.ts";
import type { SubscriptionView } from "../subscriptions/subscription-messages.ts";
import { adminError } from "./errors.ts";

/** The `collection` field of the status. `tombstones` is an estimate. */
export type CollectionReport = CollectionStatus & { readonly tombstones: number };

/** Formats an active member for `cluster members`. `rtts` holds the minimum measured RTT in ms. */
export function memberView(member: Member, rings: RingTable): unknown {
  const { actor } = member;
  const rttMs = rings.rttMs(actor.addr);
  return {
    id: actor.id,
    state: {
      addr: actor.addr,
      ts: actor.ts,
      ring: rings.ring(actor.addr),
      cluster_id: actor.clusterId,
      member_id: actor.memberId,
    },
    rtts: rttMs === null ? [] : [rttMs],
  };
}

/** Formats a SWIM member, which may be down, for `cluster membership-states`. */
export function membershipStateView(member: Member): unknown {
  const { actor, incarnation, state } = member;
  const name = state.charAt(0).toUpperCase() + state.slice(1);
  return { id: actorView(actor), incarnation, state: name };
}

/** Formats a subscription for `subs list`. */
export function listedSubscription(view: SubscriptionView): unknown {
  const { id, hash, sql, readers, msPerSecond } = view;
  return { id, hash, sql: oneLine(sql), ms_per_sec_cost: msPerSecond, readers };
}

/** Formats a subscription for `subs info`. */
export function subscriptionView(view: SubscriptionView): unknown {
  const { id, hash, folder, lastChangeId, sql, readers, msPerSecond, statements } = view;
  return {
    id,
    hash,
    path: folder,
    last_change_id: lastChangeId,
    original_query: oneLine(sql),
    statements: statements.map((one) => ({ [one.table]: one.sql })),
    ms_per_sec_cost: msPerSecond,
    readers,
  };
}

/** Formats the broadcast tree's peers and counters for `plumtree stats`. */
export function treeView(broadcast: Broadcaster): unknown {
  const { links, stats } = broadcast;
  if (links === null || stats.plumtree === undefined) {
    throw adminError(
      "ADMIN_REFUSED",
      "this replica uses the gossip broadcast method, not plumtree",
    );
  }
  const { plumtree } = stats;
  return {
    eager_peers: links.eager,
    lazy_peers: links.lazy,
    known_peers: plumtree.knownPeers,
    payload_cache_size: plumtree.cacheEntries,
    message_missing: plumtree.missing,
    gossip_sent: plumtree.gossipSent,
    ihave_sent: plumtree.iHavesSent,
    graft_sent: plumtree.graftsSent,
    prune_sent: plumtree.prunesSent,
    duplicate_message: stats.duplicates,
    payload_not_cached: plumtree.payloadNotCached,
    prune_suppressed: plumtree.pruneSuppressed,
  };
}

/** Formats the state that this replica would send to a sync peer, for `sync generate`. */
export function syncStateView(bookkeeping: Bookkeeping, self: ActorId): unknown {
  const { actorId, heads, need, partialNeed, lastClearedTs } = bookkeeping.syncState(self);
  return {
    actor_id: actorId,
    heads: Object.fromEntries(heads),
    need: Object.fromEntries(need),
    partial_need: Object.fromEntries(
      [...partialNeed].map(([id, byVersion]) => [id, Object.fromEntries(byVersion)]),
    ),
    last_cleared_ts: lastClearedTs,
  };
}

/** Formats a partially received version for `actor version`. */
export function partialView(partial: PartialVersion): unknown {
  const { seqs, lastSeq, ts } = partial;
  return { partial: { seqs, last_seq: lastSeq, ts, missing: missingSeqs(partial) } };
}

function actorView(actor: Actor): unknown {
  const { id, addr, ts, clusterId, memberId } = actor;
  return { id, addr, ts, cluster_id: clusterId, member_id: memberId };
}

function oneLine(sql: string): string {
  return sql
    .split("\n")
    .map((line) => line.trim())
    .join(" ");
}
