import { expect, test, vi } from "vitest";
import { createPrng } from "#base/prng.ts";
import { ACTOR_A, ACTOR_B } from "#tests/support/wire-fixtures.ts";
import type { ActorId, FullChangeset } from "../types.ts";
import { BRAKE_DEFAULTS } from "./brake/brake.ts";
import { BROADCAST_DEFAULTS } from "./broadcast/types.ts";
import { Hlc, unixMsToNtp64 } from "./hlc.ts";
import { ReplicaCore } from "./replica-core.ts";
import type { ReplicaInput } from "./replica-messages.ts";
import { lanPreset } from "./swim/config.ts";
import { SYNC_CLIENT_LAN, SYNC_SERVER_DEFAULTS } from "./sync/config.ts";

test("a steady stream of local commits is sent in one stream per window", () => {
  const host = steadyHost("commit");
  for (let at = 0; at < 10; at++) host.commit().advance(10);
  expect(host.sends).toEqual([
    { atMs: 550, count: 5, isUrgent: false },
    { atMs: 600, count: 5, isUrgent: false },
  ]);
});

test("an urgent local commit is sent immediately, together with the commits that were waiting", () => {
  const host = steadyHost("commit");
  host.commit().advance(2).commit().advance(2).commit({ cid: "state" });
  expect(host.sends).toEqual([
    { atMs: 504, count: 1, isUrgent: true },
    { atMs: 504, count: 2, isUrgent: false },
  ]);
});

test("writes that waited for their commit do not wait for another window before they are sent", () => {
  const host = steadyHost("commit").advance(52);
  for (const ageMs of [45, 25, 5]) host.commit({ ageMs, hasMore: ageMs > 5 });
  expect(host.sends).toEqual([{ atMs: 552, count: 3, isUrgent: false }]);
});

test("a write is sent after 5 ms if the other writes of its commit have created no version", () => {
  const host = steadyHost("commit").advance(52).commit({ ageMs: 45, hasMore: true });
  expect(host.advance(10).sends).toEqual([{ atMs: 557, count: 1, isUrgent: false }]);
});

test("a replica records its commits without broadcasting them until it has had a peer", () => {
  const host = new Host({ hasPeer: false });
  const handle = vi.spyOn(host.core.broadcast, "handle");
  expect(host.commit().core.bookkeeping.head(ACTOR_A)).toBe(1);
  expect(handle).not.toHaveBeenCalled();
  expect(
    host
      .addPeer()
      .commit()
      .advance(100)
      .sends.map(({ count }) => count),
  ).toEqual([1]);
});

test("a replica that leaves sends the commits that were waiting", () => {
  const host = steadyHost("commit").advance(20).commit();
  expect(host.run({ kind: "leave" }).sends).toEqual([{ atMs: 520, count: 1, isUrgent: false }]);
});

test("a steady stream of received changes is merged in one batch per window", () => {
  const host = steadyHost("receive");
  for (let at = 0; at < 5; at++) host.receive().advance(10);
  expect(host.applies).toEqual([{ atMs: 550, count: 5, isUrgent: false }]);
});

test("the batches of a window are merged as soon as every host of the previous window has sent one", () => {
  const host = steadyHost("receive");
  host.receive({ ageMs: 40, hasMore: true }).receive({ ageMs: 20 }).advance(2);
  host.receive({ ageMs: 30, actorId: ACTOR_C, hasMore: true }).receive({ actorId: ACTOR_C });
  expect(host.applies).toEqual([{ atMs: 502, count: 4, isUrgent: false }]);
});

test("the changes of a single host that does not batch them still share one merge per window", () => {
  const host = new Host();
  for (let at = 0; at <= 60; at++) host.receive().advance(10);
  expect(host.applies.slice(-2)).toEqual([
    { atMs: 550, count: 5, isUrgent: false },
    { atMs: 600, count: 5, isUrgent: false },
  ]);
});

test("an urgent received change is merged immediately, ahead of the changes that were waiting", () => {
  const host = steadyHost("receive");
  host.receive().advance(10).receive({ cid: "state" });
  expect(host.applies).toEqual([
    { atMs: 510, count: 1, isUrgent: true },
    { atMs: 510, count: 1, isUrgent: false },
  ]);
});

test("an urgent change triggers a sync round only if the versions before it are not in the inbox", () => {
  const host = steadyHost("receive");
  const handle = vi.spyOn(host.core.syncClient, "handle");
  const hints = () => handle.mock.calls.filter(([{ kind }]) => kind === "hint").length;
  host.receive().receive({ cid: "state" });
  expect(hints()).toBe(0);
  host.loseVersion().receive({ cid: "state" });
  expect(hints()).toBe(1);
});

test.each([
  ["has waited at its origin", 48, 10],
  ["comes from a host whose clock is behind", 60_000, 10],
  ["comes from a host whose clock is ahead", -60_000, 50],
])("a received change that %s waits only for its share of the window", (_, ageMs, waitMs) => {
  const host = steadyHost("receive").receive({ ageMs }).advance(100);
  expect(host.applies).toEqual([{ atMs: 500 + waitMs, count: 1, isUrgent: false }]);
});

test("the changes of one stream are merged together even if no stream preceded it", () => {
  const host = new Host().receive({ hasMore: true }).receive({ hasMore: true }).receive();
  expect(host.applies).toEqual([{ atMs: 0, count: 3, isUrgent: false }]);
});

/**
 * Returns a host at 500 ms that has handled a change every 10 ms, and has nothing waiting. Received
 * changes come from `ACTOR_B`, except that the last one of each window comes from `ACTOR_C`.
 */
function steadyHost(kind: "commit" | "receive"): Host {
  const host = new Host();
  for (let at = 0; at < 50; at++)
    host[kind]({ actorId: at % 5 === 4 ? ACTOR_C : ACTOR_B }).advance(10);
  host.sends.length = host.applies.length = 0;
  return host;
}

interface Batch {
  readonly atMs: number;
  readonly count: number;
  readonly isUrgent: boolean;
}

interface ChangeTraits {
  /** The sender of a received change. */
  readonly actorId?: ActorId;
  readonly cid?: string;
  readonly ageMs?: number;
  readonly hasMore?: boolean;
}

/** A replica with one peer. Its store and its transport finish every request immediately. */
class Host {
  readonly sends: Batch[] = [];
  readonly applies: Batch[] = [];
  #nowMs = 0;
  readonly #versions = new Map<ActorId, number>();
  readonly core: ReplicaCore;

  constructor({ hasPeer = true } = {}) {
    this.core = new ReplicaCore({
      self: { id: ACTOR_A, addr: "127.0.0.1:4001", ts: 16n, clusterId: 0, memberId: null },
      swim: lanPreset,
      broadcast: { ...BROADCAST_DEFAULTS, actorId: ACTOR_A, clusterId: 0 },
      brake: BRAKE_DEFAULTS,
      syncClient: SYNC_CLIENT_LAN,
      syncServer: SYNC_SERVER_DEFAULTS,
      bookkeeping: new Map(),
      batchesChanges: true,
      prng: createPrng(1),
      hlc: new Hlc(),
      wallNtp64: stampAt,
    });
    if (hasPeer) this.addPeer();
  }

  addPeer(): this {
    const source = { id: ACTOR_B, addr: "127.0.0.1:4002", ts: 16n, clusterId: 0, memberId: null };
    const ends = { source, target: this.core.swim.self, sourceIncarnation: 0 };
    const packet = { ...ends, message: { kind: "gossip" }, members: [] } as const;
    return this.run({ kind: "packet", packet, packetBytes: 100 });
  }

  commit(traits: ChangeTraits = {}): this {
    const changeset = this.#changesetOf(ACTOR_A, traits);
    const { version, ts } = changeset;
    return this.run({
      kind: "committed",
      hasMore: traits.hasMore ?? false,
      commit: { version, lastSeq: 0, ts, changesets: [changeset] },
    });
  }

  receive(traits: ChangeTraits = {}): this {
    const { actorId = ACTOR_B, hasMore = false } = traits;
    const changeset = this.#changesetOf(actorId, traits);
    return this.run({ kind: "broadcast", changeset, payload: null, clusterId: 0, hasMore });
  }

  loseVersion(): this {
    this.#changesetOf(ACTOR_B, {});
    return this;
  }

  advance(ms: number): this {
    for (let left = ms; left > 0; left--) {
      this.#nowMs += 1;
      // Timestamps are rounded to fractions of a microsecond.
      if (this.core.deadlineMs() <= this.#nowMs + ROUNDING_MS) this.run({ kind: "tick" });
    }
    return this;
  }

  run(input: ReplicaInput): this {
    const atMs = this.#nowMs;
    this.core.handle(input, input.kind === "tick" ? atMs + ROUNDING_MS : atMs);
    for (const output of this.core.drain()) {
      if (output.kind === "sendFrames") {
        this.sends.push({ atMs, count: output.frames.length, isUrgent: output.isUrgent });
        this.run({ kind: "sent", id: output.id, ok: true });
      } else if (output.kind === "apply") {
        const { batchId, changesets, isUrgent } = output;
        this.applies.push({ atMs, count: changesets.length, isUrgent });
        const outcomes = changesets.map(
          (changeset) => ({ kind: "applied", changeset, rowsChanged: 1 }) as const,
        );
        this.run({ kind: "applied", batchId, outcomes });
      }
    }
    return this;
  }

  #changesetOf(actorId: ActorId, { cid = "region", ageMs = 0 }: ChangeTraits): FullChangeset {
    const version = (this.#versions.get(actorId) ?? 0) + 1;
    this.#versions.set(actorId, version);
    const pk = Uint8Array.of(1, 0x0b, 1, version);
    const changes = [{ table: "machines", pk, cid, val: "x", colVersion: 2, seq: 0, cl: 1 }];
    const ts = stampAt(this.#nowMs - ageMs);
    return { kind: "full", actorId, version, changes, seqs: { start: 0, end: 0 }, lastSeq: 0, ts };
  }
}

const ACTOR_C = "cccccccc-cccc-4ccc-8ccc-cccccccccccc";
const ROUNDING_MS = 0.1;

function stampAt(nowMs: number): bigint {
  return unixMsToNtp64(1_750_000_000_000 + nowMs + ROUNDING_MS / 2);
}
