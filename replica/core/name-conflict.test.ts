import { expect, test } from "vitest";
import { NameConflict, namesakeOf } from "./name-conflict.ts";
import type { Actor } from "./swim/actor.ts";

const SELF = actor("11111111-1111-4111-8111-111111111111", "192.0.2.1:8787");
const COPY = actor("22222222-2222-4222-8222-222222222222", "192.0.2.2:8787");
const OTHER = { actorId: COPY.id, address: COPY.addr };
const MINUTE_MS = 60_000;

test("namesakeOf returns only a live member at a different address", () => {
  const found = (member: Actor, state: "alive" | "suspect" | "down") =>
    namesakeOf(SELF, { actor: member, incarnation: 0, state });
  expect(found(COPY, "alive")).toEqual(OTHER);
  expect([found(COPY, "suspect"), found(COPY, "down")]).toEqual([null, null]);
  expect(found(SELF, "alive")).toBeNull();
  // This host had a different actor ID before it was restored.
  expect(found({ ...COPY, addr: SELF.addr }, "alive")).toBeNull();
  expect(namesakeOf(SELF, undefined)).toBeNull();
});

test("a node name conflict is reported when another host overwrites this host's row in nodes again, then at growing intervals", () => {
  const conflict = new NameConflict();
  const reported: number[] = [];
  for (let minute = 0; minute <= 120; minute += 1) {
    const event = conflict.observe(OTHER, minute * MINUTE_MS);
    if (event) reported.push(minute);
    if (event) expect(event).toEqual({ kind: "conflict", other: OTHER });
  }
  expect(reported).toEqual([1, 11, 111]);
  expect(conflict.other).toEqual(OTHER);
});

test("a previous replica of this host that still appears alive is not reported as a conflict", () => {
  const conflict = new NameConflict();
  expect(conflict.observe(OTHER, 0)).toBeNull();
  // The first sync delivers the old row, which wins over the one written to the empty database.
  expect(conflict.observe(OTHER, 5_000)).toBeNull();
  for (let minute = 1; minute < 10; minute += 1) {
    expect(conflict.observe(null, minute * MINUTE_MS)).toBeNull();
  }
  expect(conflict.other).toBeNull();
  expect(conflict.observe(OTHER, 11 * MINUTE_MS)).toBeNull();
});

test("a node name conflict ends only after the other host has not written this host's row for three minutes", () => {
  const conflict = new NameConflict();
  conflict.observe(OTHER, 0);
  expect(conflict.observe(OTHER, MINUTE_MS)).toMatchObject({ kind: "conflict" });
  expect(conflict.observe(null, MINUTE_MS + 5_000)).toBeNull();
  expect(conflict.observe(OTHER, 2 * MINUTE_MS)).toBeNull();
  expect(conflict.observe(null, 4 * MINUTE_MS)).toBeNull();
  expect(conflict.other).toEqual(OTHER);
  expect(conflict.observe(null, 5 * MINUTE_MS)).toEqual({ kind: "over", other: OTHER });
  expect(conflict.other).toBeNull();
});

function actor(id: string, addr: string): Actor {
  return { id, addr, ts: 1n, clusterId: 0, memberId: null };
}
