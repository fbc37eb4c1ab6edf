import { expect, test } from "vitest";
import { RangeSet } from "#base/range-set.ts";
import { Bookkeeping } from "../bookkeeping/bookkeeping.ts";
import { ACTOR_A } from "#tests/support/wire-fixtures.ts";
import { withhold, type ActorNeeds } from "./needs.ts";
import { RejectedVersions } from "./rejected-versions.ts";

const actorId = ACTOR_A;

test("backoff starts at the third rejection of a version and doubles up to 64 minutes", () => {
  const refused = new RejectedVersions(new Bookkeeping());
  const pauses: number[] = [];
  let nowMs = 0;
  for (let time = 0; time < 12; time += 1) {
    refused.add({ actorId, version: 5 }, nowMs);
    const askedAtMs = [0, 30, 60, 120, 240, 480, 960, 1920, 3840]
      .map((seconds) => nowMs + seconds * 1000)
      .find((atMs) => neededAt(refused, atMs).includes(5));
    pauses.push(((askedAtMs ?? Number.NaN) - nowMs) / 1000);
    nowMs = askedAtMs ?? Number.NaN;
  }
  expect(pauses).toEqual([0, 0, 30, 60, 120, 240, 480, 960, 1920, 3840, 3840, 3840]);
});

test("only the rejected version is omitted from sync requests, until it is applied", () => {
  const bookkeeping = new Bookkeeping();
  const refused = new RejectedVersions(bookkeeping);
  for (let time = 0; time < 3; time += 1) refused.add({ actorId, version: 5 }, 0);
  expect(neededAt(refused, 0)).toEqual([4, 6]);
  expect(refused.size).toBe(1);
  bookkeeping.recordComplete(actorId, { start: 5, end: 5 });
  neededAt(refused, 0);
  expect(refused.size).toBe(0);
});

test("at most 4,096 rejected versions are tracked, and the oldest are requested again", () => {
  const refused = new RejectedVersions(new Bookkeeping());
  for (let version = 1; version <= 10_000; version += 1) {
    for (let time = 0; time < 3; time += 1) refused.add({ actorId, version }, 0);
  }
  expect(refused.size).toBe(4_096);
  expect(neededAt(refused, 0)).toContain(5);
});

/**
 * Returns which of the versions 4 to 6 are requested. Version 5 is also needed as a partial
 * version.
 */
function neededAt(refused: RejectedVersions, nowMs: number): number[] {
  const needs = new Map<string, ActorNeeds>([
    [actorId, { full: RangeSet.from([{ start: 4, end: 6 }]), partial: new Map([[5, []]]) }],
  ]);
  withhold(needs, refused.backingOff(nowMs));
  const { full, partial } = needs.get(actorId) ?? { full: new RangeSet(), partial: new Map() };
  const whole = [4, 5, 6].filter((version) => full.contains(version));
  return [...new Set([...whole, ...partial.keys()])];
}
