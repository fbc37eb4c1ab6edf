import { expect, test, vi } from "vitest";
import { createPrng } from "#base/prng.ts";
import { ACTOR_A, ACTOR_B } from "#tests/support/wire-fixtures.ts";
import { coreFigures } from "../driver/monitors/replica-metrics.ts";
import type { ActorId, ColumnChange, FullChangeset } from "../types.ts";
import { BRAKE_DEFAULTS } from "./brake/brake.ts";
import { BROADCAST_DEFAULTS, type GossipOrigin } from "./broadcast/types.ts";
import { Hlc } from "./hlc.ts";
import type { CompletenessState } from "./recovery/completeness.ts";
import { ReplicaCore } from "./replica-core.ts";
import { lanPreset } from "./swim/config.ts";
import { SYNC_CLIENT_LAN, SYNC_SERVER_DEFAULTS } from "./sync/config.ts";
import { encodeBroadcast } from "./wire/uni-payload.ts";

const STOP = { cid: "state" };
const NEW_MACHINE = { cid: "state", colVersion: 1 };

test("a saturated edge with a backlog leaves a busy writer's broadcasts to sync, and does not relay them", () => {
  const edge = new Edge().flood(ACTOR_B, 2_000);
  const sync = vi.spyOn(edge.core.syncClient, "handle");
  const relay = vi.spyOn(edge.core.brakes, "received");
  expect(edge.accepts(changesetOf(ACTOR_B, 2_001))).toBe(false);
  expect(sync).toHaveBeenCalledWith({ kind: "hint" }, 0);
  expect(relay).not.toHaveBeenCalled();
  expect(edge.core.inboxStats.dropped).toBe(1);
});

test("a saturated edge with a backlog accepts urgent changes, quiet writers and Plumtree's messages", () => {
  const edge = new Edge().flood(ACTOR_B, 3_000);
  expect(edge.accepts(changesetOf(ACTOR_B, 3_001, STOP))).toBe(true);
  expect(edge.accepts(changesetOf(QUIET, 1))).toBe(true);
  expect(edge.accepts(changesetOf(ACTOR_B, 3_002), { round: 0, sender: ACTOR_B })).toBe(true);
});

test("in a storm, a quiet host's new machine reaches the store before another host's later stop", () => {
  const edge = new Edge().flood(ACTOR_B, 2_500).idle(1_000);
  const [creation, stop] = [changesetOf(QUIET, 1), changesetOf(ACTOR_B, 2_501, STOP)];
  edge.accepts(creation);
  edge.accepts(stop);
  expect(edge.core.drain().filter(({ kind }) => kind === "apply")).toMatchObject([
    { isUrgent: true, changesets: [creation] },
    { isUrgent: true, changesets: [stop] },
  ]);
});

test.each([
  { change: "new machine", columns: NEW_MACHINE },
  { change: "access rule", columns: { table: "apps", cid: "settings" } },
  { change: "new app", columns: { table: "apps", cid: "settings", colVersion: 1 } },
])("a $change overtakes the storm of the host that wrote it", ({ columns }) => {
  const edge = new Edge().flood(ACTOR_B, 2_500).idle(1_000);
  const changeset = changesetOf(ACTOR_B, 2_501, columns);
  edge.accepts(changeset);
  expect(edge.core.drain().filter(({ kind }) => kind === "apply")).toMatchObject([
    { isUrgent: true, changesets: [changeset] },
  ]);
});

test("a host's new machine overtakes its import, and its stop leaves the pauses in place", () => {
  const edge = new Edge();
  for (let version = 1; version <= 2_500; version++)
    edge.accepts({ ...changesetOf(ACTOR_B, version, NEW_MACHINE), lastSeq: 1_500 });
  edge.core.drain();
  const creation = changesetOf(ACTOR_B, 2_501, NEW_MACHINE);
  edge.accepts(creation);
  expect(edge.core.drain()).toMatchObject([{ isUrgent: true, changesets: [creation] }]);
  edge.accepts(changesetOf(ACTOR_B, 2_502, STOP));
  expect(edge.core.overload.mayPauseMerges).toBe(true);
});

test("a stop that overtakes its host's new machines lifts the pauses until those are merged", () => {
  const edge = new Edge().flood(ACTOR_B, 1_000, NEW_MACHINE);
  const { overload } = edge.core;
  edge.accepts(changesetOf(QUIET, 1, STOP));
  expect(overload.mayPauseMerges).toBe(true);
  edge.accepts(changesetOf(ACTOR_B, 1_001, STOP));
  expect(overload.mayPauseMerges).toBe(false);
  edge.mergeAll();
  expect(overload.mayPauseMerges).toBe(true);
});

test("the pauses resume after 30 seconds if an overtaken machine never arrives", () => {
  const edge = new Edge().flood(ACTOR_B, 1_000, NEW_MACHINE);
  edge.accepts(changesetOf(ACTOR_B, 1_001, STOP));
  edge.core.handle({ kind: "tick" }, 29_000);
  expect(edge.core.overload.mayPauseMerges).toBe(false);
  edge.core.handle({ kind: "tick" }, 30_000);
  expect(edge.core.overload.mayPauseMerges).toBe(true);
});

test.each([
  { change: "storm's update", columns: {}, isDropped: true },
  { change: "stop", columns: STOP, isDropped: false },
  { change: "delete", columns: { cid: "-1", cl: 2 }, isDropped: false },
  { change: "new machine", columns: NEW_MACHINE, isDropped: false },
  { change: "access rule", columns: { table: "apps", cid: "settings" }, isDropped: false },
])("dropsFrame for a busy writer's $change is $isDropped", ({ columns, isDropped }) => {
  const { core } = new Edge().flood(ACTOR_B, 2_000);
  const frame = encodeBroadcast(changesetOf(ACTOR_B, 2_001, columns), 0);
  expect(core.dropsFrame(frame, 0)).toBe(isDropped);
  expect(core.inboxStats.dropped).toBe(Number(isDropped));
});

test("dropsFrame drops a part of an import even without a backlog, unless it contains a stop", () => {
  const { core } = new Edge();
  const chunk = { ...changesetOf(ACTOR_B, 2_001, NEW_MACHINE), lastSeq: 12_000 };
  const changes = [...chunk.changes, ...chunk.changes, ...changesetOf(ACTOR_B, 1, STOP).changes];
  expect(core.dropsFrame(encodeBroadcast(chunk, 0), 0)).toBe(true);
  expect(core.dropsFrame(encodeBroadcast({ ...chunk, changes }, 0), 0)).toBe(false);
  const idle = new Edge({ isSaturated: false });
  expect(idle.core.dropsFrame(encodeBroadcast(chunk, 0), 0)).toBe(false);
});

test("dropsFrame keeps a quiet writer's frames, truncated ones, and all without a backlog", () => {
  const edge = new Edge().flood(ACTOR_B, 2_000);
  const frame = encodeBroadcast(changesetOf(ACTOR_B, 2_001), 0);
  expect(edge.core.dropsFrame(encodeBroadcast(changesetOf(QUIET, 1), 0), 0)).toBe(false);
  expect(edge.core.dropsFrame(frame.subarray(0, 90), 0)).toBe(false);
  expect(edge.mergeAll().core.dropsFrame(frame, 0)).toBe(false);
});

test("patina_changes_delayed is 1 only while a saturated edge has a backlog", () => {
  const delayed = ({ core }: Edge) => coreFigures(core)["changes_delayed"];
  const edge = new Edge().flood(ACTOR_B, 2_000);
  expect(delayed(edge)).toBe(1);
  expect(delayed(edge.mergeAll())).toBe(0);
  expect(delayed(new Edge({ isSaturated: false }).flood(ACTOR_B, 2_000))).toBe(0);
});

test("without a backlog, a saturated edge treats a quiet host's change as ordinary", () => {
  const { core } = new Edge().flood(QUIET, 1);
  expect(core.drain()).toMatchObject([{ kind: "apply", isUrgent: false }]);
});

test("the backlog of a saturated edge stays bounded when many writers flood it", () => {
  const edge = new Edge();
  for (let version = 1; version <= 100; version++) {
    for (let at = 10; at < 60; at++) edge.accepts(changesetOf(QUIET.slice(0, -2) + at, version));
  }
  expect(edge.core.inboxSize).toBe(2_000);
});

test("a later copy of a dropped broadcast is accepted once the backlog has been merged", () => {
  const edge = new Edge().flood(ACTOR_B, 2_001).mergeAll();
  expect(edge.core.bookkeeping.head(ACTOR_B)).toBe(2_000);
  expect(edge.accepts(changesetOf(ACTOR_B, 2_001))).toBe(true);
});

test("an edge with spare CPU time queues every broadcast", () => {
  expect(new Edge({ isSaturated: false }).flood(ACTOR_B, 3_000).core.inboxSize).toBe(3_000);
});

test.each(["incomplete", "unconfirmed"] as const)(
  "a saturated edge whose replica is %s neither drops broadcasts nor pauses its merges",
  (state) => {
    const { core } = new Edge({ state }).flood(ACTOR_B, 3_000);
    expect([core.inboxSize, core.overload.mayPauseMerges]).toEqual([3_000, false]);
  },
);

test("an edge that is nearly stale does not pause its merges", () => {
  const { overload } = new Edge().core;
  expect(overload.mayPauseMerges).toBe(true);
  overload.isNearlyStale = true;
  expect(overload.mayPauseMerges).toBe(false);
});

/** A replica whose store merges nothing until `mergeAll` is called. */
class Edge {
  readonly core: ReplicaCore;
  #nowMs = 0;

  constructor({ isSaturated = true, state = "complete" as CompletenessState } = {}) {
    this.core = new ReplicaCore({
      self: { id: ACTOR_A, addr: "127.0.0.1:4001", ts: 16n, clusterId: 0, memberId: null },
      swim: lanPreset,
      broadcast: { ...BROADCAST_DEFAULTS, actorId: ACTOR_A, clusterId: 0 },
      brake: { ...BRAKE_DEFAULTS, isEnabled: false },
      syncClient: SYNC_CLIENT_LAN,
      syncServer: SYNC_SERVER_DEFAULTS,
      bookkeeping: new Map(),
      requestLoad: { cores: 1, isSaturated },
      prng: createPrng(1),
      hlc: new Hlc(),
      wallNtp64: () => TS,
    });
    Object.defineProperty(this.core.completeness, "state", { value: state });
  }

  /** Receives a broadcast, and returns whether it was queued. */
  accepts(changeset: FullChangeset, gossip: GossipOrigin | null = null): boolean {
    const { inboxSize } = this.core;
    this.core.handle(
      { kind: "broadcast", changeset, payload: null, gossip, clusterId: 0 },
      this.#nowMs,
    );
    return this.core.inboxSize > inboxSize;
  }

  flood(actorId: ActorId, versions: number, columns: Partial<ColumnChange> = {}): this {
    for (let version = 1; version <= versions; version++)
      this.accepts(changesetOf(actorId, version, columns));
    return this;
  }

  /** Lets time pass, and finishes the urgent batches, as a pausing store does. */
  idle(ms: number): this {
    this.#nowMs += ms;
    return this.mergeAll({ isUrgentOnly: true });
  }

  mergeAll({ isUrgentOnly = false } = {}): this {
    for (let outputs = this.core.drain(); outputs.length > 0; outputs = this.core.drain()) {
      for (const { batchId, changesets, isUrgent } of outputs.filter(
        (one) => one.kind === "apply",
      )) {
        if (isUrgentOnly && !isUrgent) continue;
        const outcomes = changesets.map(
          (changeset) => ({ kind: "applied", changeset, rowsChanged: 1 }) as const,
        );
        this.core.handle({ kind: "applied", batchId, outcomes }, this.#nowMs);
      }
    }
    return this;
  }
}

function changesetOf(
  actorId: ActorId,
  version: number,
  columns: Partial<ColumnChange> = {},
): FullChangeset {
  const update = {
    table: "machines",
    pk: KEY,
    cid: "region",
    val: "x",
    colVersion: 2,
    seq: 0,
    cl: 1,
  };
  const changes = [{ ...update, ...columns }];
  return {
    kind: "full",
    actorId,
    version,
    changes,
    seqs: { start: 0, end: 0 },
    lastSeq: 0,
    ts: TS,
  };
}

const QUIET = "cccccccc-cccc-4ccc-8ccc-cccccccccccc";
const KEY = Uint8Array.of(1, 0x0b, 1, 97);
const TS = 0x684ee18000000000n;
