/**
 * Tests the Corrosion-compatible metrics for queues, drops, rate limits and Plumtree by driving a
 * replica core and reading the values that a scrape would return. The remaining metrics are scraped
 * from real processes in `tests/hosts/cluster/corrosion-metrics-suite.ts`.
 */
import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { ACTOR_A, ACTOR_B } from "#tests/support/wire-fixtures.ts";
import type { BroadcastConfig } from "../../core/broadcast/types.ts";
import { BRAKE_DEFAULTS } from "../../core/brake/brake.ts";
import { BROADCAST_DEFAULTS } from "../../core/broadcast/types.ts";
import { Hlc, unixMsToNtp64 } from "../../core/hlc.ts";
import { ReplicaCore } from "../../core/replica-core.ts";
import type { ReplicaOutput } from "../../core/replica-messages.ts";
import { lanPreset } from "../../core/swim/config.ts";
import { SYNC_CLIENT_LAN, SYNC_SERVER_DEFAULTS } from "../../core/sync/config.ts";
import type { ApplyOutcome, FullChangeset } from "../../types.ts";
import { CORROSION_METRICS, type CorrosionFigures } from "./corrosion-metrics.ts";
import { coreCorrosionFigures, coreFigures } from "./replica-metrics.ts";

test("the queue gauges count changes waiting for the store and return to zero once they are applied", () => {
  const core = createCore();
  for (let version = 1; version <= 4; version += 1) receive(core, changesetOf(version, 3));
  // Up to two batches of one changeset each can be in flight. The rest wait.
  const names = ["changes_in_queue", "changesets_in_queue", "changes_processing_jobs"];
  const agent = names.map((name) => `corro_agent_${name}`);
  const started = ["corro_agent_changes_batch_spawned", "corro_agent_changes_processing_started"];
  const inFlight = appliesOf(core.drain());
  const under = inFlight.length;
  expect(under).toBeGreaterThan(0);
  expect(read(core, ...agent)).toEqual([3 * (4 - under), 4 - under, under]);
  expect(read(core, ...started)).toEqual([under, under]);
  expect(coreFigures(core)["inbox_changesets"]).toBe(4);
  finish(core, inFlight);
  expect(read(core, ...agent)).toEqual([0, 0, 0]);
  expect(read(core, ...started)[1]).toBe(4);
  expect(coreFigures(core)["inbox_changesets"]).toBe(0);
});

test("changesets that overflow the apply queue are counted as dropped", () => {
  const core = createCore();
  const extra = 7;
  const dropped = "corro_agent_changes_dropped";
  let version = 0;
  while (read(core, "corro_agent_changesets_in_queue")[0] !== 20_000) {
    for (let left = 20_000 - core.inboxStats.waiting; left > 0; left -= 1)
      receive(core, changesetOf(++version));
  }
  expect(read(core, dropped)).toEqual([0]);
  for (let count = 0; count < extra; count += 1) receive(core, changesetOf(++version));
  expect(read(core, dropped, "corro_agent_changesets_in_queue")).toEqual([extra, 20_000]);
});

test.each([
  ["gossip", "corro_broadcast_rate_limited", "corro_broadcast_dropped"],
  ["plumtree", "corro_plumtree_send_rate_limited", "corro_plumtree_send_dropped"],
] as const)(
  "%s: an exhausted byte budget counts as rate limited, and a full backlog as dropped",
  (method, limited, dropped) => {
    const core = createCore({
      method,
      budgetBytesPerSecond: 1_000,
      backlogEntriesMax: 5,
      laneBytesMax: 2_000,
    });
    introduce(core);
    const other = method === "gossip" ? "corro_plumtree_send" : "corro_broadcast";
    const others = [`${other}_rate_limited`, `${other}_dropped`];
    commit(core, 1);
    expect(read(core, limited, dropped)).toEqual([0, 0]);
    for (let version = 2; version <= 40; version += 1) commit(core, version);
    const [rateLimited = 0, given = 0] = read(core, limited, dropped);
    expect(rateLimited).toBeGreaterThan(0);
    expect(given).toBeGreaterThan(0);
    expect(coreFigures(core)).toMatchObject({
      broadcast_rate_limited_total: rateLimited,
      broadcast_dropped_total: given,
    });
    expect(read(core, ...others)).toEqual([0, 0]);
  },
);

test("a peer's Plumtree Prune and Graft messages update the message, peer and cache miss metrics", () => {
  const core = createCore({ method: "plumtree" });
  introduce(core);
  const names = [
    'messages{"msg_type":"prune"}',
    'messages{"msg_type":"graft"}',
    "peer_to_lazy",
    "peer_to_eager",
    "payload_not_cached",
    "eager_peers",
    "lazy_peers",
  ].map((name) => `corro_plumtree_${name}`);
  expect(read(core, ...names)).toEqual([0, 0, 0, 0, 0, 1, 0]);
  receivePlumtree(core, { kind: "prune", sender: ACTOR_B, triggeredBy: null });
  expect(read(core, ...names)).toEqual([1, 0, 1, 0, 0, 0, 1]);
  commit(core, 1);
  const { kind, seqs, lastSeq } = changesetOf(1);
  const idOf = (version: number) => ({ kind, actorId: ACTOR_A, version, seqs, lastSeq });
  const requests = [1, 99].map((version) => ({ id: idOf(version), round: 0 }));
  receivePlumtree(core, { kind: "graft", sender: ACTOR_B, wantsPayloads: true, requests });
  expect(read(core, ...names)).toEqual([1, 1, 1, 1, 1, 1, 0]);
});

test("buffered changes of incomplete versions are counted by the membership state of the replica that wrote them", () => {
  const core = createCore();
  const total = "corro_db_buffered_changes_v2_total";
  const age = "corro_db_buffered_changes_v2_oldest_age_seconds";
  const figuresOf = (state: string): number[] => {
    const labels = JSON.stringify({ peer_state: state });
    return read(core, `${total}${labels}`, `${age}${labels}`);
  };
  expect(figuresOf("orphan")).toEqual([0, 0]);
  const ts = unixMsToNtp64(Date.now() - 100_000);
  core.bookkeeping.recordPartial({ ...changesetOf(1), seqs: { start: 2, end: 4 }, lastSeq: 9, ts });
  expect(figuresOf("orphan")).toEqual([3, expect.toSatisfy((seconds: number) => seconds >= 100)]);
  introduce(core);
  expect(figuresOf("orphan")).toEqual([0, 0]);
  expect(figuresOf("Alive")[0]).toBe(3);
});

/** Returns metric values by name. Use `name{labels as JSON}` to select one of several series. */
function read(core: ReplicaCore, ...names: readonly string[]): number[] {
  const figures = coreCorrosionFigures(core) as CorrosionFigures;
  return names.map((wanted) => {
    for (const { name, series } of CORROSION_METRICS) {
      for (const [labels, value] of series) {
        if (wanted === name || wanted === `${name}${JSON.stringify(labels)}`) return value(figures);
      }
    }
    throw new Error(`there is no metric ${wanted}`);
  });
}

function createCore(broadcast: Partial<BroadcastConfig> = {}): ReplicaCore {
  return new ReplicaCore({
    self: { id: ACTOR_A, addr: "127.0.0.1:4001", ts: 16n, clusterId: 0, memberId: null },
    swim: lanPreset,
    broadcast: { ...BROADCAST_DEFAULTS, actorId: ACTOR_A, clusterId: 0, ...broadcast },
    brake: BRAKE_DEFAULTS,
    syncClient: SYNC_CLIENT_LAN,
    syncServer: SYNC_SERVER_DEFAULTS,
    bookkeeping: new Map(),
    prng: createPrng(1),
    hlc: new Hlc(),
    wallNtp64: (nowMs) => (BigInt(Math.floor(nowMs)) + 1n) << 32n,
  });
}

/** Makes actor B a cluster member. */
function introduce(core: ReplicaCore): void {
  const address = "127.0.0.1:4002";
  const source = { id: ACTOR_B, addr: address, ts: 1n << 32n, clusterId: 0, memberId: null };
  const ends = { source, target: core.swim.self, sourceIncarnation: 0 };
  const packet = { ...ends, message: { kind: "gossip" }, members: [] } as const;
  core.handle({ kind: "packet", packet, packetBytes: 100 }, 0);
  core.drain();
}

function receive(core: ReplicaCore, changeset: FullChangeset): void {
  core.handle({ kind: "broadcast", changeset, payload: null, clusterId: 0 }, 1);
}

type PlumtreeInput = Extract<Parameters<ReplicaCore["handle"]>[0], { kind: "plumtree" }>;

function receivePlumtree(core: ReplicaCore, message: PlumtreeInput["message"]): void {
  core.handle({ kind: "plumtree", message, clusterId: 0 }, 2);
  core.drain();
}

/** Commits a local transaction 20 ms after the previous one. Its sends are never acknowledged. */
function commit(core: ReplicaCore, version: number): void {
  const changesets = [{ ...changesetOf(version), actorId: ACTOR_A }];
  const input = { version, lastSeq: 0, ts: 16n, changesets };
  core.handle({ kind: "committed", commit: input }, 20 * version);
  core.drain();
}

function appliesOf(outputs: readonly ReplicaOutput[]) {
  return outputs.filter((output) => output.kind === "apply");
}

/** Simulates the store applying these batches and all that follow. */
function finish(core: ReplicaCore, batches: ReturnType<typeof appliesOf>): void {
  for (let next = batches; next.length > 0; next = appliesOf(core.drain())) {
    for (const { batchId, changesets } of next) {
      const outcomes = changesets.map((changeset): ApplyOutcome => {
        return { kind: "applied", changeset, rowsChanged: 1 };
      });
      core.handle({ kind: "applied", batchId, outcomes }, 1);
    }
  }
}

function changesetOf(version: number, columns = 1): FullChangeset {
  const pk = Uint8Array.of(1, 0x0b, 1, 0x61);
  const changes = Array.from({ length: columns }, (_, seq) => {
    const val = "x".repeat(200);
    return { table: "machines", pk, cid: `c${seq}`, val, colVersion: version, seq, cl: 1 };
  });
  const lastSeq = columns - 1;
  const seqs = { start: 0, end: lastSeq };
  return { kind: "full", actorId: ACTOR_B, version, changes, seqs, lastSeq, ts: 16n };
}
