import { expect, test } from "vitest";
import type { CollectionStamp } from "../collection/messages.ts";
import { preferUnrelated } from "../collection/lineage.ts";
import { SnapshotGate } from "./snapshot-gate.ts";

const PLAIN: CollectionStamp = { epoch: 0, digest: 0n, mode: "new" };

test("a new replica syncs with Corrosion and older peers until a peer offers a snapshot", () => {
  const gate = new SnapshotGate();
  gate.phase = "eligible";
  const stamps = [undefined, PLAIN, { ...PLAIN, snapshot: "offered" } as const, undefined];
  const ends = stamps.map((stamp, at) => gate.inspect(`peer${at}`, stamp, false));
  expect([ends, [...gate.sources]]).toEqual([[null, null, "snapshot", "snapshot"], ["peer2"]]);
});

test.each([
  ["eligible", false, "snapshot"],
  ["off", false, "server is joining"],
  ["off", true, null],
] as const)(
  "a server that awaits its snapshot cannot complete a first sync (phase %s, caught up: %s)",
  (phase, hasCaughtUp, end) => {
    const gate = new SnapshotGate();
    gate.phase = phase;
    expect(gate.inspect("peer", { ...PLAIN, snapshot: "awaited" }, hasCaughtUp)).toBe(end);
    expect(gate.phase).toBe(phase);
  },
);

test("an audit uses a relative by snapshot only if no other member is left", () => {
  expect(preferUnrelated(["source", "other"], ["source"])).toEqual(["other"]);
  expect(preferUnrelated(["source"], ["source"])).toEqual(["source"]);
});
