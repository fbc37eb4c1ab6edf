import * as fc from "fast-check";
import { describe, expect, test } from "vitest";

import type { ActorBookkeeping, ActorId, FullChangeset, SyncNeed } from "../../types.ts";
import { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import { type ActorNeeds, computeNeeds, countNeeds, RoundPlan } from "./needs.ts";
import { RangeSet } from "#base/range-set.ts";

describe("computeNeeds", () => {
  test("an unknown actor's versions are needed from 1 to the server's highest version", () => {
    const server = bookkeepingWith([[A, [1, 7]]]);
    expect(plain(needsOf(new Bookkeeping(), server))).toEqual([[A, [{ start: 1, end: 7 }], []]]);
  });

  test("our own versions above our highest one are needed only while we recover lost versions", () => {
    const server = bookkeepingWith([[US, [1, 7]]]);
    expect(needsOf(new Bookkeeping(), server).size).toBe(0);
    const [ours, theirs] = [new Bookkeeping().syncState(US), server.syncState(THEM)];
    expect(plain(computeNeeds(ours, theirs, 100))).toEqual([[US, [{ start: 1, end: 7 }], []]]);
    expect(plain(computeNeeds(ours, theirs, 5))).toEqual([[US, [{ start: 1, end: 5 }], []]]);
  });

  test("missing versions of our own are needed like any other missing versions", () => {
    const ours = bookkeepingWith([[US, [3, 5]]]);
    const server = bookkeepingWith([[US, [1, 7]]]);
    expect(plain(needsOf(ours, server))).toEqual([[US, [{ start: 1, end: 2 }], []]]);
  });

  test("missing versions are needed only where the server has them, and never above its highest version", () => {
    const ours = bookkeepingWith([[A, [20, 20]]]);
    const server = bookkeepingWith([
      [A, [1, 5]],
      [A, [9, 12]],
    ]);
    expect(plain(needsOf(ours, server))).toEqual([
      [
        A,
        [
          { start: 1, end: 5 },
          { start: 9, end: 12 },
        ],
        [],
      ],
    ]);
  });

  test("for a version that both sides have only in part, only the changes that the server has are needed", () => {
    const ours = new Bookkeeping();
    ours.recordPartial(chunk(1, [0, 3]));
    const server = new Bookkeeping();
    server.recordPartial(chunk(1, [2, 6]));
    expect(plain(needsOf(ours, server))).toEqual([[A, [], [[1, [{ start: 4, end: 6 }]]]]]);
  });

  test("nothing is needed from a server whose highest version is 0", () => {
    const theirs = { ...new Bookkeeping().syncState(THEM), heads: new Map([[A, 0]]) };
    expect(computeNeeds(new Bookkeeping().syncState(US), theirs).size).toBe(0);
  });

  test("huge or reversed ranges in a server's state are handled without iterating over them", () => {
    const head = Number.MAX_SAFE_INTEGER;
    const need = new Map([
      [
        A,
        [
          { start: 9, end: 3 },
          { start: 5, end: head },
        ],
      ],
    ]);
    const base = new Bookkeeping().syncState(THEM);
    const theirs = { ...base, heads: new Map([[A, head]]), need };
    const needs = computeNeeds(new Bookkeeping().syncState(US), theirs);
    expect(plain(needs)).toEqual([[A, [{ start: 1, end: 4 }], []]]);
  });

  test("property: every version that only the server has is needed, and none that we already have", async () => {
    await fc.assert(
      fc.property(anyBookkeeping, anyBookkeeping, (ours, server) => {
        const needs = needsOf(ours, server);
        for (let version = 1; version <= 40; version += 1) {
          const one = { start: version, end: version };
          const isOurs = ours.contains(A, one);
          const isTheirs = server.contains(A, one);
          const actorNeeds = needs.get(A);
          const isAsked = actorNeeds?.full.contains(version) || actorNeeds?.partial.has(version);
          if (!isOurs && isTheirs) expect(isAsked).toBe(true);
          if (isOurs) expect(isAsked ?? false).toBe(false);
          if (version > server.head(A)) expect(isAsked ?? false).toBe(false);
        }
      }),
    );
  });

  test("property: once all needs are served, nothing more is needed from that server", async () => {
    await fc.assert(
      fc.property(anyBookkeeping, anyBookkeeping, (ours, server) => {
        for (const [actorId, { full, partial }] of needsOf(ours, server)) {
          for (const range of full) serve(ours, server, { actorId, ...range });
          for (const version of partial.keys()) {
            serve(ours, server, { actorId, start: version, end: version });
          }
        }
        expect(countNeeds(needsOf(ours, server))).toBe(0);
      }),
    );
  });
});

describe("RoundPlan", () => {
  test("takeTurn() returns the newest versions first, within the limits on count and size", () => {
    const plan = new RoundPlan();
    plan.addServer(1, full(1, 100));
    expect(plan.takeTurn(1, { needsMax: 2, pieceVersions: 10, versionsMax: 1000 })).toEqual([
      {
        actorId: A,
        needs: [fullNeed(91, 100), fullNeed(81, 90)],
        versions: [
          { start: 91, end: 100 },
          { start: 81, end: 90 },
        ],
      },
    ]);
  });

  test("a version requested from one server is not requested from another until it is returned to the round's plan", () => {
    const plan = new RoundPlan();
    plan.addServer(1, full(1, 10));
    plan.addServer(2, full(1, 10));
    plan.takeTurn(1, { needsMax: 1, pieceVersions: 10, versionsMax: 10 });
    expect(plan.hasNeeds(2)).toBe(false);
    plan.removeServer(1);
    plan.giveBack(A, [{ start: 3, end: 4 }]);
    const turn = plan.takeTurn(2, { needsMax: 1, pieceVersions: 10, versionsMax: 10 });
    expect(turn.map((request) => request.needs)).toEqual([[fullNeed(3, 4)]]);
  });

  test("property: each version is requested exactly once, whatever the order of servers", async () => {
    const turnOf = fc.tuple(fc.integer({ min: 1, max: 3 }), fc.integer({ min: 1, max: 30 }));
    await fc.assert(
      fc.property(fc.array(turnOf, { maxLength: 20 }), (turns) => {
        const plan = new RoundPlan();
        plan.addServer(1, full(1, 100));
        plan.addServer(2, full(20, 80));
        plan.addServer(3, full(50, 120));
        const asked = new Map<number, number>();
        const drainAll = [1, 2, 3].flatMap((id) => Array.from({ length: 40 }, () => [id, 30]));
        for (const [sessionId = 1, versionsMax = 1] of [...turns, ...drainAll]) {
          const limits = { needsMax: 3, pieceVersions: 7, versionsMax };
          for (const { versions } of plan.takeTurn(sessionId, limits)) {
            for (const { start, end } of versions) {
              for (let at = start; at <= end; at += 1) asked.set(at, (asked.get(at) ?? 0) + 1);
            }
          }
        }
        expect(asked.size).toBe(120);
        expect([...asked.values()].every((times) => times === 1)).toBe(true);
      }),
    );
  });

  test("a round inspects each of 1,000 actors a constant number of times", () => {
    let inspections = 0;
    const counted = (needs: ActorNeeds): ActorNeeds => ({
      partial: needs.partial,
      get full() {
        inspections += 1;
        return needs.full;
      },
    });
    const actors = Array.from({ length: 1_000 }, (_, at) => [...full(1, 10, `actor-${at}`)]).flat();
    const plan = new RoundPlan();
    plan.addServer(1, new Map(actors.map(([actorId, needs]) => [actorId, counted(needs)])));
    const limits = { needsMax: 1, pieceVersions: 10, versionsMax: 10 };
    let turns = 0;
    while (plan.takeTurn(1, limits).length > 0) turns += 1;
    for (let poll = 0; poll < 100; poll++) expect(plan.hasNeeds(1)).toBe(false);
    expect([turns, inspections]).toEqual([1_000, 2_000]);
  });

  test("successive batches of sync requests alternate between actors", () => {
    const plan = new RoundPlan();
    plan.addServer(1, new Map([...full(1, 100), ...full(1, 100, B)]));
    const limits = { needsMax: 1, pieceVersions: 10, versionsMax: 10 };
    const order = [1, 2, 3, 4].flatMap(() => plan.takeTurn(1, limits).map((r) => r.actorId));
    expect(order).toEqual([A, B, A, B]);
  });
});

const A = "aaaaaaaa-0000-4000-8000-000000000000";
const B = "bbbbbbbb-0000-4000-8000-000000000000";
const US = "11111111-0000-4000-8000-000000000000";
const THEM = "22222222-0000-4000-8000-000000000000";
const LAST_SEQ = 9;

const anyRecord = fc.record({
  version: fc.integer({ min: 1, max: 30 }),
  width: fc.nat({ max: 5 }),
  seqs: fc.option(fc.tuple(fc.nat({ max: 5 }), fc.nat({ max: 4 }))),
});
const anyBookkeeping = fc.array(anyRecord, { maxLength: 12 }).map((records) => {
  const made = new Bookkeeping();
  for (const { version, width, seqs } of records) {
    if (seqs === null) {
      made.recordComplete(A, { start: version, end: version + width });
      continue;
    }
    const part = chunk(version, [seqs[0], seqs[0] + seqs[1]]);
    // As the store does, record a version as complete once all its changes have arrived.
    if (made.classify(part).startsWith("complete")) {
      made.recordComplete(A, { start: version, end: version });
    } else made.recordPartial(part);
  }
  return made;
});

function needsOf(ours: Bookkeeping, server: Bookkeeping): Map<ActorId, ActorNeeds> {
  return computeNeeds(ours.syncState(US), server.syncState(THEM));
}

/** Records in `ours` everything that the server would send for a range of versions. */
function serve(
  ours: Bookkeeping,
  server: Bookkeeping,
  asked: { actorId: ActorId; start: number; end: number },
): void {
  for (let version = asked.start; version <= asked.end; version += 1) {
    const one = { start: version, end: version };
    const partial = server.partial(asked.actorId, version);
    if (server.contains(asked.actorId, one)) ours.recordComplete(asked.actorId, one);
    for (const seqs of partial?.seqs ?? []) {
      const part = chunk(version, [seqs.start, seqs.end]);
      const isWhole = ours.classify(part) === "completes";
      if (isWhole) ours.recordComplete(asked.actorId, one);
      else ours.recordPartial(part);
    }
  }
}

function bookkeepingWith(
  known: readonly (readonly [ActorId, readonly [number, number]])[],
): Bookkeeping {
  const made = new Bookkeeping(new Map<ActorId, ActorBookkeeping>());
  for (const [actorId, [start, end]] of known) made.recordComplete(actorId, { start, end });
  return made;
}

function full(start: number, end: number, actorId = A): Map<ActorId, ActorNeeds> {
  return new Map([[actorId, { full: RangeSet.from([{ start, end }]), partial: new Map() }]]);
}

function fullNeed(start: number, end: number): SyncNeed {
  return { kind: "full", versions: { start, end } };
}

function plain(needs: Map<ActorId, ActorNeeds>): unknown[] {
  return [...needs].map(([actorId, each]) => [actorId, each.full.ranges, [...each.partial]]);
}

function chunk(version: number, [start, end]: readonly [number, number]): FullChangeset {
  const lastSeq = LAST_SEQ;
  return {
    kind: "full",
    actorId: A,
    version,
    changes: [],
    seqs: { start, end },
    lastSeq,
    ts: 1n,
  };
}
