import { expect, test } from "vitest";
import { ACTOR_A, ACTOR_B } from "#tests/support/wire-fixtures.ts";
import { type RecentBroadcast, RecentBroadcasts } from "./recent-broadcasts.ts";

test.for([
  { replayMs: 2, replayBytesMax: 1_000 },
  { replayMs: 1_000, replayBytesMax: 30 },
])("RecentBroadcasts retains the last three entries of a long stream with %j", (limits) => {
  const recent = new RecentBroadcasts(limits);
  for (let latest = 1; latest <= 50; latest += 1) {
    recent.add(broadcastOf(latest));
    const expected = [latest - 2, latest - 1, latest].filter((version) => version > 0);
    expect(recent.list(latest).map(({ version }) => version)).toEqual(expected);
  }
  expect(recent.list(2_000)).toEqual([]);
});

test("RecentBroadcasts lists a promoted version first, but not another actor's equal version", () => {
  const recent = new RecentBroadcasts({ replayMs: 1_000, replayBytesMax: 1_000 });
  const others = [broadcastOf(1), { ...broadcastOf(2), origin: ACTOR_B }];
  for (const one of [...others, broadcastOf(2)]) recent.add(one);
  recent.promote(ACTOR_A, 2);
  expect(recent.list(2)).toEqual([{ ...broadcastOf(2), isUrgent: true }, ...others]);
});

function broadcastOf(version: number): RecentBroadcast {
  const traits = { isLocal: true, isFromTree: false, isUrgent: false };
  return { payload: new Uint8Array(10), origin: ACTOR_A, version, bornMs: version, ...traits };
}
