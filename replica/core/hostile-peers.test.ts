/**
 * Tests that false data from a peer with a valid certificate is counted and has no other effect.
 */
import { describe, expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import type { ActorBookkeeping, ActorId, Changeset, FullChangeset } from "../types.ts";
import { ACTOR_A, ACTOR_B } from "#tests/support/wire-fixtures.ts";
import { VERSION_ACCEPTED_MAX } from "./bookkeeping/bookkeeping.ts";
import { BRAKE_DEFAULTS } from "./brake/brake.ts";
import { BROADCAST_DEFAULTS } from "./broadcast/types.ts";
import { Hlc } from "./hlc.ts";
import { ReplicaCore } from "./replica-core.ts";
import type { ReplicaInput } from "./replica-messages.ts";
import { lanPreset } from "./swim/config.ts";
import type { SwimPacket } from "./swim/packet.ts";
import type { SyncClientInput } from "./sync/client-types.ts";
import { SYNC_CLIENT_LAN, SYNC_SERVER_DEFAULTS } from "./sync/config.ts";

const GREATEST = Number.MAX_SAFE_INTEGER;

describe("malicious broadcasts", () => {
  test.each<[string, Changeset]>([
    ["an Empty that covers every possible version", emptyOf(1, GREATEST)],
    ["an Empty that extends above the head", emptyOf(1, 6)],
    ["an implausibly high version", fullOf({ version: VERSION_ACCEPTED_MAX + 1 })],
    ["a reversed seq range", fullOf({ seqs: { start: 1, end: 0 } })],
  ])("%s is counted as invalid and is neither applied nor relayed", (_, changeset) => {
    const core = createCore();
    const before = bookkeepingOf(core);
    core.handle(broadcastOf(changeset), 1);
    expect(core.stats.invalid).toBe(1);
    expect(core.drain()).toEqual([]);
    expect(bookkeepingOf(core)).toEqual(before);
    expect(accepts(core, fullOf({ version: 6 }))).toBe(true);
  });

  test("a change from another cluster is counted and ignored", () => {
    const core = createCore();
    core.handle({ ...broadcastOf(fullOf({ version: 6 })), clusterId: 7 }, 1);
    expect(core.stats.otherCluster).toBe(1);
    expect(core.drain()).toEqual([]);
  });

  test("a change that claims this replica's actor ID is counted and ignored", () => {
    const core = createCore();
    core.handle(broadcastOf({ ...fullOf({ version: 9 }), actorId: ACTOR_A }), 1);
    expect(core.stats.own).toBe(1);
    expect(core.drain()).toEqual([]);
    expect(core.bookkeeping.head(ACTOR_A)).toBe(0);
  });

  test("the highest acceptable version number creates one range of missing versions, and lower versions are still accepted", () => {
    const core = createCore();
    expect(accepts(core, fullOf({ version: VERSION_ACCEPTED_MAX }))).toBe(true);
    core.bookkeeping.recordComplete(ACTOR_B, {
      start: VERSION_ACCEPTED_MAX,
      end: VERSION_ACCEPTED_MAX,
    });
    expect(core.bookkeeping.gaps(ACTOR_B)).toEqual([{ start: 6, end: VERSION_ACCEPTED_MAX - 1 }]);
    expect(accepts(core, fullOf({ version: 6 }))).toBe(true);
  });
});

test("invented actors get no bookkeeping entry until one of their changes is stored", () => {
  const core = createCore();
  for (let n = 0; n < 1000; n += 1) {
    const actorId = inventedId(n);
    core.handle(broadcastOf({ ...fullOf({ version: 6 }), actorId }), 1);
    core.handle(broadcastOf({ ...emptyOf(1, 6), actorId }), 1);
    core.drain();
  }
  expect(core.stats.invalid).toBe(1000);
  expect([...core.bookkeeping.actors()]).toEqual([ACTOR_B]);
});

describe("invented actors with one valid change each", () => {
  test("invented actors are admitted only up to actorsMax, and cannot lock out cluster members", () => {
    const core = createCore({ actorsMax: 10 });
    receivePacket(core, packetFrom(core, {}));
    core.drain();
    const kinds: string[] = [];
    for (let n = 0; n < 1_000; n += 1) {
      const changeset = { ...fullOf({ version: 1 }), actorId: inventedId(n) };
      core.handle(broadcastOf(changeset), 1);
      for (const output of core.drain()) {
        kinds.push(output.kind);
        if (output.kind === "apply") applyAll(core, output.batchId, output.changesets);
      }
    }
    expect(core.bookkeeping.actorCount).toBe(10);
    expect(core.admission.refused).toBe(991);
    expect(kinds.filter((kind) => kind === "apply")).toHaveLength(9);
    expect(kinds.filter((kind) => kind === "strangerRefused")).toHaveLength(991);
    expect(core.bookkeeping.syncState(ACTOR_A).heads.size).toBe(10);
    // Known actors and cluster members are still accepted.
    expect(accepts(core, fullOf({ version: 6 }))).toBe(true);
    expect(accepts(core, { ...fullOf({ version: 1 }), actorId: ACTOR_C })).toBe(false);
    receivePacket(core, packetFrom(core, { id: ACTOR_C, addr: "10.0.0.9:1" }));
    core.drain();
    expect(accepts(core, { ...fullOf({ version: 1 }), actorId: ACTOR_C })).toBe(true);
  });

  test("invented actors are requested from a sync server only up to actorsMax", () => {
    const core = createCore({ actorsMax: 10 });
    receivePacket(core, packetFrom(core, {}));
    const session = openSession(core);
    const heads = new Map(Array.from({ length: 1_000 }, (_, n) => [inventedId(n), 1]));
    heads.set(ACTOR_B, 7);
    const state = { ...core.bookkeeping.syncState(ACTOR_B), heads };
    sendToSyncClient(core, {
      kind: "message",
      sessionId: session,
      message: { kind: "state", state },
    });
    sendToSyncClient(core, {
      kind: "message",
      sessionId: session,
      message: { kind: "clock", ts: 1n },
    });
    const asked = core.drain().flatMap((output) => {
      if (output.kind !== "syncClient" || output.output.kind !== "send") return [];
      const { message } = output.output;
      return message.kind === "request" ? message.requests.map(({ actorId }) => actorId) : [];
    });
    expect(asked).toContain(ACTOR_B);
    expect(new Set(asked).size).toBe(10);
  });
});

describe("malicious membership packets", () => {
  test.each<[string, Partial<SwimPacket["source"]>]>([
    ["that claims this replica's actor ID", { id: ACTOR_A }],
    ["from another cluster", { clusterId: 7 }],
  ])("a packet %s does not change the active members", (_, source) => {
    const core = createCore();
    receivePacket(core, packetFrom(core, {}));
    const members = core.swim.members.map(({ actor, state }) => [actor.id, state]);
    expect(members).toEqual([[ACTOR_B, "alive"]]);
    const stranger = { id: ACTOR_C, addr: "10.0.0.9:1", ...source };
    receivePacket(core, packetFrom(core, stranger));
    const after = core.swim.members.map(({ actor, state }) => [actor.id, state]);
    expect(after.filter(([id]) => id !== ACTOR_C)).toEqual(members);
    expect(core.swim.peers.map(({ actor }) => actor.id)).toEqual([ACTOR_B]);
  });
});

test("a thousand invented members do not stop sync with a real member or block a new one from joining", () => {
  const membersMax = 1_000;
  const core = createCore({ membersMax });
  const real = packetFrom(core, {});
  receivePacket(core, real);
  core.handle({ kind: "rtt", address: real.source.addr, rttMs: 1 }, 0);
  const targets = new Set<string>();
  for (let n = 0; n < membersMax; n += 25) {
    const members = Array.from({ length: 25 }, (_, at) => {
      const actor = { ...real.source, id: inventedId(n + at), addr: `10.1.0.1:${n + at + 1}` };
      return { actor, incarnation: 0, state: "alive" } as const;
    });
    receivePacket(core, { ...real, members });
  }
  expect(core.swim.members.length).toBe(membersMax);
  core.drain();
  // Sync must still select the real member.
  for (let round = 0; round < 200; round += 1) {
    const nowMs = core.syncClient.deadlineMs();
    core.handle({ kind: "tick" }, nowMs);
    for (const output of core.drain()) {
      if (output.kind !== "syncClient" || output.output.kind !== "open") continue;
      const { sessionId, peer } = output.output;
      targets.add(peer.address);
      core.handle({ kind: "syncClient", input: { kind: "openFailed", sessionId } }, nowMs);
    }
  }
  expect(targets).toContain(real.source.addr);
  expect(targets.size).toBeLessThanOrEqual(129);
  // A real replica that contacts us directly is admitted even though the member list is full.
  receivePacket(core, packetFrom(core, { id: ACTOR_C, addr: "10.0.0.9:1" }));
  expect(core.swim.memberById(ACTOR_C)?.state).toBe("alive");
});

const ACTOR_C = "0c0c0c0c-0c0c-4c0c-8c0c-0c0c0c0c0c0c";

function inventedId(n: number): ActorId {
  return `0d0d0d0d-0d0d-4d0d-8d0d-${n.toString(16).padStart(12, "0")}`;
}

function applyAll(core: ReplicaCore, batchId: number, changesets: readonly Changeset[]): void {
  const outcomes = changesets.map(
    (changeset) => ({ kind: "applied", changeset, rowsChanged: 1 }) as const,
  );
  core.handle({ kind: "applied", batchId, outcomes }, 1);
}

/** Opens the first sync session and returns its ID. */
function openSession(core: ReplicaCore): number {
  core.handle({ kind: "tick" }, core.syncClient.deadlineMs());
  for (const output of core.drain()) {
    if (output.kind !== "syncClient" || output.output.kind !== "open") continue;
    const { sessionId } = output.output;
    sendToSyncClient(core, { kind: "opened", sessionId });
    return sessionId;
  }
  throw new Error("no sync session was opened");
}

function sendToSyncClient(core: ReplicaCore, input: SyncClientInput): void {
  core.handle({ kind: "syncClient", input }, core.syncClient.deadlineMs());
}

/** Creates a replica that has versions 1 to 5 of actor B. */
function createCore(more: { actorsMax?: number; membersMax?: number } = {}): ReplicaCore {
  const bookkeeping = new Map<ActorId, ActorBookkeeping>([
    [ACTOR_B, { head: 5, gaps: [], partials: new Map() }],
  ]);
  return new ReplicaCore({
    self: { id: ACTOR_A, addr: "127.0.0.1:4001", ts: 16n, clusterId: 0, memberId: null },
    swim: { ...lanPreset, membersMax: more.membersMax ?? lanPreset.membersMax },
    broadcast: { ...BROADCAST_DEFAULTS, actorId: ACTOR_A, clusterId: 0 },
    brake: BRAKE_DEFAULTS,
    syncClient: SYNC_CLIENT_LAN,
    syncServer: SYNC_SERVER_DEFAULTS,
    bookkeeping,
    ...more,
    prng: createPrng(1),
    hlc: new Hlc(),
    wallNtp64: (nowMs) => (BigInt(Math.floor(nowMs)) + 1n) << 32n,
  });
}

function broadcastOf(changeset: Changeset): Extract<ReplicaInput, { kind: "broadcast" }> {
  return { kind: "broadcast", changeset, payload: null, clusterId: 0 };
}

/** Broadcasts a changeset to the replica, and returns whether it was passed to the store. */
function accepts(core: ReplicaCore, changeset: Changeset): boolean {
  core.handle(broadcastOf(changeset), 2);
  return core.drain().some(({ kind }) => kind === "apply");
}

function bookkeepingOf(core: ReplicaCore): unknown {
  return core.bookkeeping.snapshot();
}

function emptyOf(start: number, end: number): Changeset {
  return { kind: "empty", actorId: ACTOR_B, versions: { start, end }, ts: null };
}

function fullOf(of: Partial<FullChangeset>): FullChangeset {
  const change = { table: "t", pk: Uint8Array.of(1, 9, 1), cid: "v", val: "x", colVersion: 1 };
  const changes = [{ ...change, seq: 0, cl: 1 }];
  const base = {
    kind: "full",
    actorId: ACTOR_B,
    version: 6,
    changes,
    lastSeq: 0,
    ts: 16n,
  } as const;
  return { ...base, seqs: { start: 0, end: 0 }, ...of };
}

function packetFrom(core: ReplicaCore, source: Partial<SwimPacket["source"]>): SwimPacket {
  const peer = { id: ACTOR_B, addr: "10.0.0.2:1", ts: 1n << 32n, clusterId: 0, memberId: null };
  return {
    source: { ...peer, ...source },
    sourceIncarnation: 0,
    target: core.swim.self,
    message: { kind: "gossip" },
    members: [],
  };
}

function receivePacket(core: ReplicaCore, packet: SwimPacket): void {
  core.handle({ kind: "packet", packet, packetBytes: 100 }, 0);
}
