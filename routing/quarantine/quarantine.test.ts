import * as fc from "fast-check";
import { expect, test } from "vitest";
import {
  heldChangesets,
  NO_QUARANTINE,
  Quarantine,
  type ChangeName,
  type Suspect,
} from "./quarantine.ts";
import { readImages, readState, readSuspect } from "./quarantine-state.ts";

const HOUR = 3_600_000;
const FIRST: ChangeName = {
  actorId: "actor-1",
  version: 7,
  table: "machines",
  key: "m1",
  app: "shop",
};

test("a change that caused a stall is quarantined for the configured time, and its expiry is reported", () => {
  const quarantine = create();
  quarantine.blame({ stallId: "1", stalledMs: 1000, suspect: row(FIRST) });
  expect(quarantine.state.holds).toMatchObject([
    { id: "c1", change: FIRST, isDown: false, previous: { id: "m1" }, expiresMs: 1000 + HOUR },
  ]);
  expect(quarantine.drain()).toMatchObject([{ kind: "held" }]);
  expect(quarantine.deadlineMs).toBe(1000 + HOUR);
  quarantine.expire(999 + HOUR);
  expect(quarantine.state.holds).toHaveLength(1);
  quarantine.expire(1000 + HOUR);
  expect(quarantine.state.holds).toEqual([]);
  const ended = { kind: "ended", id: "c1", why: "expired", isOfTable: true };
  expect(quarantine.drain()).toEqual([ended]);
});

test("a quarantine from before the clock was set back lasts for the configured time, and does not count against its writer", () => {
  const quarantine = create();
  quarantine.blame({ stallId: "1", stalledMs: 9_000 * HOUR, suspect: row(FIRST) });
  quarantine.expire(0);
  expect(quarantine.deadlineMs).toBe(HOUR);
  quarantine.expire(HOUR);
  expect(quarantine.state.holds).toEqual([]);
  quarantine.blame({ stallId: "2", stalledMs: HOUR, suspect: row({ ...FIRST, version: 8 }) });
  expect(quarantine.state.origins).toEqual([]);
});

test("each stall report is processed only once, even if it is submitted again", () => {
  const quarantine = create();
  quarantine.blame({ stallId: "2", stalledMs: 1000, suspect: row(FIRST) });
  quarantine.release("c1");
  quarantine.blame({ stallId: "2", stalledMs: 1000, suspect: row(FIRST) });
  expect(quarantine.state.holds).toEqual([]);
  // After the clock is set back, a report whose ID sorts earlier is still treated as a new stall.
  quarantine.blame({ stallId: "1", stalledMs: 900, suspect: row(FIRST) });
  expect(quarantine.state.holds).toMatchObject([{ stalls: 2 }]);
  quarantine.pruneProcessedReports(["1"]);
  expect(quarantine.state.processedStalls).toEqual(["1"]);
});

test("a change that stalls the edge again is quarantined twice as long, but the replica that wrote it is not quarantined", () => {
  const quarantine = create();
  quarantine.blame({ stallId: "1", stalledMs: 0, suspect: row(FIRST) });
  quarantine.expire(HOUR);
  quarantine.blame({ stallId: "2", stalledMs: HOUR, suspect: row(FIRST) });
  expect(quarantine.state.holds).toMatchObject([{ stalls: 2, expiresMs: HOUR + 2 * HOUR }]);
  expect(quarantine.state.origins).toEqual([]);
});

test("a second stalling change from the same replica quarantines that replica, but one from another replica does not", () => {
  const quarantine = create();
  quarantine.blame({ stallId: "1", stalledMs: 0, suspect: row(FIRST) });
  const foreign = { ...FIRST, actorId: "actor-2", key: "m2" };
  quarantine.blame({ stallId: "2", stalledMs: 10, suspect: row(foreign) });
  expect(quarantine.state.origins).toEqual([]);
  // A newer version of the same row was admitted and also caused a stall.
  quarantine.blame({ stallId: "3", stalledMs: 20, suspect: row({ ...FIRST, version: 8 }) });
  expect(quarantine.state.origins).toMatchObject([{ actorId: "actor-1", expiresMs: 20 + HOUR }]);
  expect(quarantine.state.holds.map(({ change }) => [change.key, change.version])).toEqual([
    ["m2", 7],
    ["m1", 8],
  ]);
});

test("two stalls further apart than the quarantine time do not quarantine the replica that wrote the changes", () => {
  const quarantine = create();
  quarantine.blame({ stallId: "1", stalledMs: 0, suspect: row(FIRST) });
  const later = row({ ...FIRST, key: "m9" });
  quarantine.blame({ stallId: "2", stalledMs: HOUR + 1, suspect: later });
  expect(quarantine.state.origins).toEqual([]);
});

test("after a stall in a batch, rows are applied one at a time, and the row blamed for the next stall is quarantined", () => {
  const quarantine = create();
  const batch = { kind: "batch", untilVersion: 90 } as const;
  const before = { what: "row", actor: "a", version: 7, table: "machines", key: "m1" };
  const crumbs = [{ what: "batch" }, { ...before, previous: { id: "m1", region: "exact" } }];
  quarantine.blame({ stallId: "1", stalledMs: 0, suspect: batch, images: readImages(crumbs) });
  expect(quarantine.state).toMatchObject({ cautiousUntil: 90, holds: [] });
  // The routing table that stalled had a previous value for the row, but the table built after the
  // restart did not.
  const named = { ...row(FIRST), previous: null };
  quarantine.blame({ stallId: "2", stalledMs: 1, suspect: named });
  expect(quarantine.state.holds).toMatchObject([{ previous: { region: "exact" } }]);
  quarantine.cautionEnded();
  expect(quarantine.state).toMatchObject({ cautiousUntil: null, images: [] });
});

test("the quarantine of a permanently dropped change never expires, and is cleared only by a newer version of its row", () => {
  const quarantine = create();
  quarantine.blame({ stallId: "1", stalledMs: 0, suspect: row(FIRST) });
  expect(quarantine.drop("c1")).toBe(true);
  expect(quarantine.deadlineMs).toBe(Infinity);
  quarantine.expire(Number.MAX_SAFE_INTEGER);
  expect(quarantine.state.holds).toHaveLength(1);
  quarantine.superseded("c1");
  expect(quarantine.state.holds).toEqual([]);
  expect([quarantine.drop("c1"), quarantine.release("c1")]).toEqual([false, false]);
});

test("a changeset is quarantined from its second stall, for a time that doubles up to 16 times the initial time", () => {
  const quarantine = create();
  const stall = (stallId: string): number => {
    quarantine.blame({ stallId, stalledMs: 100, suspect: CHANGESET });
    return ((heldChangesets(quarantine.state)[0]?.expiresMs ?? Number.NaN) - 100) / HOUR;
  };
  expect(stall("1")).toBeNaN();
  expect(quarantine.drain()).toEqual([]);
  expect(["2", "3", "4", "5", "6", "7"].map(stall)).toEqual([1, 2, 4, 8, 16, 16]);
  expect(heldChangesets(quarantine.state)).toMatchObject([{ id: "s1", version: 7, stalls: 7 }]);
  // After its release from quarantine, a single further stall quarantines the changeset again.
  expect(quarantine.release("s1")).toBe(true);
  expect([heldChangesets(quarantine.state), quarantine.deadlineMs]).toEqual([[], Infinity]);
  expect(stall("8")).toBe(16);
  expect(quarantine.drain().at(-1)).toMatchObject({ kind: "changesetHeld" });
});

test("a changeset that caused a single stall is eventually forgotten, but a permanently dropped changeset is not", () => {
  const quarantine = create();
  quarantine.blame({ stallId: "1", stalledMs: 0, suspect: CHANGESET });
  expect([quarantine.drop("s1"), quarantine.release("s1")]).toEqual([false, false]);
  quarantine.expire(HOUR);
  expect([quarantine.state.changesets, quarantine.drain()]).toEqual([[], []]);
  for (const stallId of ["2", "3"]) {
    quarantine.blame({ stallId, stalledMs: HOUR, suspect: CHANGESET });
  }
  expect(quarantine.drop("s2")).toBe(true);
  quarantine.expire(Number.MAX_SAFE_INTEGER);
  expect(heldChangesets(quarantine.state)).toMatchObject([{ id: "s2", expiresMs: null }]);
});

test("the quarantine state stays bounded after any number of stalls", () => {
  const quarantine = create();
  for (let at = 0; at < 500; at++) {
    const change = { ...FIRST, actorId: `a${at >> 1}`, key: `m${at}` };
    quarantine.blame({ stallId: `s${1000 + at}`, stalledMs: at, suspect: row(change) });
  }
  const { holds, origins, blamed } = quarantine.state;
  expect([holds.length, origins.length, blamed.length]).toEqual([100, 100, 100]);
  expect(holds.at(-1)?.change.key).toBe("m499");
});

test("readState restores a saved state, rejects invalid values and never throws", async () => {
  const quarantine = create();
  quarantine.blame({ stallId: "1", stalledMs: 0, suspect: row(FIRST) });
  quarantine.blame({ stallId: "2", stalledMs: 1, suspect: row({ ...FIRST, key: "m2" }) });
  quarantine.blame({ stallId: "3", stalledMs: 1, suspect: CHANGESET });
  const kept: unknown = JSON.parse(JSON.stringify(quarantine.state));
  expect(readState(kept)).toEqual(quarantine.state);
  for (const key of Object.keys(quarantine.state)) {
    const broken = { ...quarantine.state, [key]: "?" };
    expect(readState(broken), key).toBe(null);
  }
  await fc.assert(
    fc.property(fc.jsonValue(), (value) => {
      readState(value);
      readSuspect(value);
    }),
  );
});

test("readSuspect returns null for a record of work in progress (breadcrumb) that is not a valid row, batch or changeset", () => {
  expect(readSuspect({ what: "request", line: "GET / HTTP/1.1" })).toBe(null);
  expect(readSuspect(null)).toBe(null);
  expect(readSuspect({ what: "changeset", actor: "a", version: -1 })).toBe(null);
  expect(readSuspect({ what: "row", actor: "a", version: 3, table: "t", key: "k" })).toEqual({
    kind: "row",
    change: { actorId: "a", version: 3, table: "t", key: "k", app: "" },
    isDown: false,
  });
});

const CHANGESET: Suspect = {
  kind: "changeset",
  changeset: { actorId: "a", version: 7, table: "machines" },
};

function create(): Quarantine {
  return new Quarantine(NO_QUARANTINE, { holdMs: HOUR });
}

function row(change: ChangeName): Suspect {
  return { kind: "row", change, isDown: false, previous: { id: change.key } };
}
