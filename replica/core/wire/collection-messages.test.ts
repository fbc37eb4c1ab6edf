import { expect, test } from "vitest";
import { ROWS_MAX } from "../collection/audit-messages.ts";
import { NO_HORIZON, type Horizon } from "../collection/horizon.ts";
import type { CollectionMessage } from "../collection/messages.ts";
import { QUERIES_MAX } from "./collection-messages.ts";
import {
  decodeSyncMessage,
  decodeSyncStart,
  encodeSyncMessage,
  encodeSyncStart,
} from "./sync-messages.ts";

const actorId = "00000001-0000-4000-8000-000000000000";
const versions = [{ start: 1, end: 2 ** 40 }];
const horizon: Horizon = {
  epoch: 9,
  floorEpoch: 2,
  forgottenEpoch: 1,
  members: 3,
  writers: new Map([[actorId, { firstEpoch: 1, lastEpoch: 2, versions }]]),
};
const query = {
  table: "t",
  pk: new Uint8Array([1, 9, 1]),
  witnesses: [{ actorId, version: 7 }],
};
const { pk, witnesses: writes } = query;
const range = { table: "t", columns: ["a", "b"], after: null, last: pk };

test.each<CollectionMessage>([
  { kind: "getOffer" },
  {
    kind: "offer",
    horizon: { ...horizon, origins: [actorId] },
    base: { ...NO_HORIZON, origins: [] },
  },
  { kind: "auditRequest", request: { kind: "getRange", range, digest: 2 ** 32 - 1 } },
  {
    kind: "auditRequest",
    request: { kind: "getRows", table: "t", columns: ["a"], rows: [{ pk, writes }] },
  },
  { kind: "auditResponse", response: { kind: "sameRange" } },
  {
    kind: "auditResponse",
    response: { kind: "hashes", isComplete: false, rows: [{ pk, hash: 7 }] },
  },
  {
    kind: "auditResponse",
    response: { kind: "rows", horizon: 0n, rows: [{ checksum: 7, hasWrites: true, writes }] },
  },
  { kind: "auditResponse", response: { kind: "rows", horizon: null, rows: [] } },
  { kind: "getTimes", from: 2 ** 40 },
  { kind: "times", times: [{ version: 7, ts: 2n ** 63n + 1n }] },
  { kind: "queries", queries: [query] },
  {
    kind: "reports",
    reports: [{ cl: 2 ** 52 + 1, witnesses: 2, isFragment: true, fingerprint: 7 }],
  },
])("a $kind message survives encoding, and no prefix of it can be decoded", (message) => {
  const bytes = encodeSyncMessage({ kind: "collection", message });
  expect(decodeSyncMessage(bytes)).toEqual({ ok: true, value: { kind: "collection", message } });
  for (let length = 0; length < bytes.length; length += 1) {
    expect(decodeSyncMessage(bytes.subarray(0, length)).ok).toBe(false);
  }
});

test.each<CollectionMessage>([
  { kind: "offer", horizon: { ...horizon, epoch: 2 ** 21 }, base: horizon },
  { kind: "offer", horizon, base: { ...horizon, floorEpoch: 10 } },
  { kind: "queries", queries: Array.from({ length: QUERIES_MAX + 1 }, () => query) },
  {
    kind: "auditRequest",
    request: {
      ...range,
      kind: "getRows",
      rows: Array.from({ length: ROWS_MAX + 1 }, () => ({ pk, writes })),
    },
  },
])("a $kind message beyond the limits is rejected", (message) => {
  expect(decodeSyncMessage(encodeSyncMessage({ kind: "collection", message })).ok).toBe(false);
});

test("the stamp only appends bytes to Corrosion's SyncStart, and other trailing bytes are ignored", () => {
  const terms = { traceparent: null, tracestate: null, clusterId: 3, supportsCompression: true };
  const [plain, collection] = [
    { actorId, ...terms },
    { epoch: 4, digest: 5n, mode: "off" },
  ] as const;
  const [short, long] = [encodeSyncStart(plain), encodeSyncStart({ ...plain, collection })];
  expect(long.subarray(0, short.length)).toEqual(short);
  expect(decodeSyncStart(long)).toEqual({ ok: true, value: { ...plain, collection } });
  // Version 0.8 also sets the bits 1 and 128 in the last byte.
  expect(decodeSyncStart(long.with(long.length - 1, 129))).toEqual(decodeSyncStart(long));
  expect(decodeSyncStart(long.subarray(0, -1))).toEqual({ ok: true, value: plain });
  expect(decodeSyncStart(long.fill(7, short.length))).toEqual({ ok: true, value: plain });
});
