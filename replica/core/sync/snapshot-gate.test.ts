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

test("a new replica does not sync with a server that awaits its snapshot, but another replica does", () => {
  const gate = new SnapshotGate();
  const awaited = { ...PLAIN, snapshot: "awaited" } as const;
  expect(gate.inspect("peer", awaited, false)).toBeNull();
  gate.phase = "eligible";
  expect([gate.inspect("peer", awaited, false), gate.phase]).toEqual(["snapshot", "eligible"]);
});

test("an audit uses a relative by snapshot only if no other member is left", () => {
  expect(preferUnrelated(["source", "other"], ["source"])).toEqual(["other"]);
  expect(preferUnrelated(["source"], ["source"])).toEqual(["source"]);
});
