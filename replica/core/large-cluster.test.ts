/** Checks that the work of one replica does not grow faster than its cluster. */
import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import type { FullChangeset } from "../types.ts";
import { Broadcast } from "./broadcast/broadcast.ts";
import { BROADCAST_DEFAULTS, type BroadcastMember } from "./broadcast/types.ts";
import type { Actor } from "./swim/actor.ts";
import { wanPreset } from "./swim/config.ts";
import { MemberList } from "./swim/member-list.ts";
import { Swim } from "./swim/swim.ts";
import { choosePeers } from "./sync/peer-choice.ts";

test.each([
  { count: 100, isUrgent: false, copies: 15 },
  { count: 1_000, isUrgent: false, copies: 16 },
  { count: 1_000, isUrgent: true, copies: 24 },
])(
  "among $count members, a received change is relayed to $copies different ones (urgent: $isUrgent)",
  ({ count, isUrgent, copies }) => {
    const config = { ...BROADCAST_DEFAULTS, actorId: actor(0).id, clusterId: 0 };
    const broadcast = new Broadcast(config, createPrng(1));
    broadcast.handle({ kind: "members", members: members(count) }, 0);
    const changeset = changesetOf(isUrgent);
    broadcast.handle({ kind: "received", changeset, payload: null, isNew: true }, 0);
    const targets: string[] = [];
    for (let nowMs = 0; nowMs < 10_000; nowMs += 50) {
      broadcast.handle({ kind: "tick" }, nowMs);
      for (const output of broadcast.drain()) {
        if (output.kind !== "send") continue;
        targets.push(output.target);
        broadcast.handle({ kind: "sent", id: output.id, ok: true }, nowMs);
      }
    }
    expect([targets.length, new Set(targets).size]).toEqual([copies, copies]);
    expect(targets).not.toContain(actor(1).addr);
  },
);

test.each([1, 3])(
  "a sync round that needs %i servers uses that many of 1,000 members",
  (serversMin) => {
    const facts = { needOf: () => 0, hasReturned: () => false, lastSyncMs: () => 0 };
    const choice = { peers: members(1_000), serversMin, serversMax: 10, prng: createPrng(1) };
    expect(choosePeers({ ...choice, ...facts })).toHaveLength(serversMin);
  },
);

test("a replica does not gossip the members that it restores", () => {
  const options = { config: wanPreset, prng: createPrng(1), stampTs: () => 2n };
  const swim = new Swim({ self: actor(0), ...options });
  const saved = Array.from({ length: 1_000 }, (_, at) => {
    return { actor: actor(at + 1), incarnation: 0, state: "alive" } as const;
  });
  swim.handle({ kind: "restore", members: saved }, 0);
  expect([swim.clusterSize, swim.gossip.waiting]).toEqual([1_001, 0]);
});

test("a member list's count of active members is correct after any update or eviction", () => {
  const prng = createPrng(1);
  const list = new MemberList({ membersMax: 8, prng, isReached: () => false });
  for (let step = 0; step < 2_000; step += 1) {
    const state = prng.pick(["alive", "alive", "suspect", "down"] as const)!;
    const identity = { ...actor(prng.below(16)), ts: BigInt(step >> 4) };
    const update = { actor: identity, incarnation: prng.below(3), state };
    list.apply(update, step, { isFirstHand: prng.next() < 0.5 });
    if (prng.next() < 0.1) list.forgetDown(actor(prng.below(16)).id);
    expect(list.activeCount).toBe(list.active.length);
  }
});

/** Returns members of which one in twenty is at the local site. */
function members(count: number): BroadcastMember[] {
  return Array.from({ length: count }, (_, at) => {
    const { id: actorId, addr: address } = actor(at + 1);
    return { actorId, address, clusterId: 0, ring: at % 20 === 0 ? 0 : 4 };
  });
}

function actor(at: number): Actor {
  const id = `${String(at).padStart(8, "0")}-0000-4000-8000-000000000001`;
  return { id, addr: `10.0.${at >> 8}.${at & 255}:8787`, ts: 1n, clusterId: 0, memberId: null };
}

function changesetOf(isDeletion: boolean): FullChangeset {
  const what = isDeletion ? { cid: "-1", val: null, cl: 2 } : { cid: "region", val: "ams", cl: 1 };
  const change = { table: "machines", pk: Uint8Array.of(1, 9, 1), colVersion: 1, seq: 0, ...what };
  const version = { actorId: actor(1).id, version: 1, seqs: { start: 0, end: 0 }, lastSeq: 0 };
  return { kind: "full", ...version, changes: [change], ts: 1n };
}
