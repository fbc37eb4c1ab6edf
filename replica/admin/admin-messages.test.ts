import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { AdminFrames, encodeMessage, parseRequest, timeParts } from "./admin-messages.ts";

const ID = "0d7adbf7-be2c-4813-9af3-338cd19ba9c3";

describe("parseRequest", () => {
  test.each([
    ["Ping", { kind: "ping" }],
    ["Reload", { kind: "reload" }],
    ["ReloadDicts", { kind: "reloadDicts" }],
    [{ Sync: "Generate" }, { kind: "syncGenerate" }],
    [{ Sync: "ReconcileGaps" }, { kind: "reconcileGaps" }],
    [{ Sync: "CheckBookieConsistency" }, { kind: "checkBookieConsistency" }],
    [
      { Sync: { ProcessBufferedChanges: { actor_id: ID, version: 7, chunk_size: 100 } } },
      { kind: "processBufferedChanges", actorId: ID, version: 7 },
    ],
    [{ Cluster: "Rejoin" }, { kind: "rejoin" }],
    [{ Cluster: "Members" }, { kind: "members" }],
    [{ Cluster: "MembershipStates" }, { kind: "membershipStates" }],
    [{ Cluster: { SetId: 65_535 } }, { kind: "setClusterId", clusterId: 65_535 }],
    [
      { Actor: { Version: { actor_id: ID.toUpperCase(), version: 1 } } },
      { kind: "actorVersion", actorId: ID, version: 1 },
    ],
    [{ Subs: "List" }, { kind: "subsList" }],
    [{ Subs: { Info: { hash: null, id: ID } } }, { kind: "subsInfo", hash: null, id: ID }],
    [{ Log: { Set: { filter: "debug" } } }, { kind: "logSet", filter: "debug" }],
    [{ Log: "Reset" }, { kind: "logReset" }],
    [{ Plumtree: "Stats" }, { kind: "plumtreeStats" }],
    [{ Edge: { Routes: { limit: 10 } } }, { kind: "edgeRoutes", limit: 10 }],
    [
      { Edge: { Routes: { limit: 10, after: "a.b" } } },
      { kind: "edgeRoutes", limit: 10, after: "a.b" },
    ],
    [{ Edge: { Explain: { host: "a.b" } } }, { kind: "edgeExplain", host: "a.b" }],
  ])("parses %j", (message, request) => {
    expect(parse(message)).toEqual({ ok: true, value: request });
  });

  test.each([
    ["Pong"],
    [null],
    [{ Cluster: { SetId: 65_536 } }],
    [{ Cluster: { SetId: "1" } }],
    [{ Cluster: "Members", Sync: "Generate" }],
    [{ Actor: { Version: { actor_id: "nobody", version: 1 } } }],
    [{ Actor: { Version: { actor_id: ID, version: 1.5 } } }],
    [{ Log: { Set: null } }],
    [{ Subs: { Info: null } }],
    [{ Edge: { Routes: { limit: 1e9 } } }],
  ])("rejects %j as an unknown request", (message) => {
    expect(parse(message)).toMatchObject({ ok: false, error: expect.stringMatching(/unknown/) });
  });

  test("does not throw on arbitrary bytes", async () => {
    await fc.assert(
      fc.property(fc.oneof(fc.uint8Array(), fc.json().map(bytesOf)), (bytes) => {
        expect(typeof parseRequest(bytes).ok).toBe("boolean");
      }),
    );
  });
});

test.each([
  ["2026-12-20T15:04:05.678Z", [2026, 354, 15, 4, 5, 678_000_000, 0, 0, 0]],
  ["2028-12-31T23:59:59.999Z", [2028, 366, 23, 59, 59, 999_000_000, 0, 0, 0]],
  ["2027-01-01T00:00:00Z", [2027, 1, 0, 0, 0, 0, 0, 0, 0]],
])("timeParts converts %s to the format that Corrosion's CLI reads", (text, parts) => {
  expect(timeParts(Date.parse(text))).toEqual(parts);
});

describe("AdminFrames", () => {
  test("reassembles frames regardless of how the stream is split", async () => {
    await fc.assert(
      fc.property(fc.array(fc.json(), { maxLength: 5 }), fc.iterator(fc.nat(9)), (all, cuts) => {
        const bytes = Buffer.concat(all.map(encodeMessage));
        const frames = new AdminFrames(1_000);
        const found: unknown[] = [];
        for (let at = 0; at < bytes.length;) {
          const end = at + 1 + (cuts.next().value ?? 0);
          frames.push(bytes.subarray(at, end));
          at = end;
          for (let next = frames.next(); next.ok && next.value !== null; next = frames.next()) {
            found.push(JSON.parse(Buffer.from(next.value).toString()));
          }
        }
        expect(found).toEqual(all);
      }),
    );
  });

  test("rejects an oversized frame as soon as its length prefix arrives", () => {
    const frames = new AdminFrames(10);
    frames.push(Uint8Array.of(0xff, 0xff, 0xff, 0xff));
    expect(frames.next()).toMatchObject({
      ok: false,
      error: expect.stringContaining("4294967295"),
    });
  });
});

function parse(message: unknown): unknown {
  return parseRequest(encodeMessage(message).subarray(4));
}

function bytesOf(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}
