/**
 * Encodes and decodes Patina's extensions of the sync protocol for tombstone collection (see
 * "Tombstone collection" in docs/internals/wire-protocol.md).
 *
 *    Stamp    "PTC1" epoch(4) digest(8) mode(1) flags(1) [snapshot(1)]    follows a SyncStart or a State
 *    Message  0 GetOffer | 1 (unused)
 *             | 2 Queries count(4) { table pk witnesses(Versions) }
 *             | 3 Reports count(4) { cl(8) witnesses(4) isFragment(1) fingerprint(4) }
 *             | 4 Offer horizon origins horizon origins
 *             | 5 GetTimes from(8) | 6 Times count(4) { version(8) ts(8) }
 *             | 7 AuditRequest | 8 AuditResponse                    see `audit-messages.ts`
 *    Origins  count(4) { actorId(16) }
 *    Versions count(4) { actorId(16) version(8) }
 *    Horizon  epoch(4) floorEpoch(4) forgottenEpoch(4) members(4)
 *             count(4) { actorId(16) firstEpoch(4) lastEpoch(4) count(4) { range } }
 *
 * Corrosion ignores the stamp, and messages are sent only to peers that have sent one.
 */
import type { ByteReader } from "#base/bytes/byte-reader.ts";
import type { ByteWriter } from "#base/bytes/byte-writer.ts";
import { RangeSet } from "#base/range-set.ts";
import { EPOCH_MAX } from "../collection/causal-length.ts";
import { ORIGINS_MAX, originsOf, type Horizon } from "../collection/horizon.ts";
import type {
  CollectionMessage,
  CollectionStamp,
  RowQuery,
  RowReport,
} from "../collection/messages.ts";
import { readActorId } from "./actor-id.ts";
import {
  readAuditRequest,
  readAuditResponse,
  writeAuditRequest,
  writeAuditResponse,
} from "./audit-messages.ts";
import { readText, readVersionRange, writeText } from "./changeset-codec.ts";
import {
  readKey,
  readList,
  readVersions,
  writeKey,
  writeList,
  writeVersions,
} from "./list-codec.ts";
import { readBool, writeActorId } from "./plumtree-codec.ts";

export function writeStamp(writer: ByteWriter, stamp: CollectionStamp | undefined): void {
  if (stamp === undefined) return;
  writer.u32le(STAMP_MAGIC);
  writer.u32le(stamp.epoch);
  writer.u64le(stamp.digest);
  writer.u8(MODES.indexOf(stamp.mode));
  const incomplete = 8 * INCOMPLETE_STATES.indexOf(stamp.incomplete);
  writer.u8((stamp.isWithholding ? 2 : 0) + (stamp.isJoining ? 4 : 0) + incomplete);
  if (stamp.snapshot !== undefined) writer.u8(SNAPSHOT_STATES.indexOf(stamp.snapshot));
}

/** Reads the stamp at the end of a frame. Other trailing bytes are ignored, as in Corrosion. */
export function readStamp(reader: ByteReader): { readonly collection?: CollectionStamp } {
  if (reader.remaining < STAMP_BYTES || reader.u32le() !== STAMP_MAGIC) return {};
  const epoch = readEpoch(reader);
  const digest = reader.u64le();
  const stamp = { epoch, digest, mode: MODES[reader.u8()] ?? "off" };
  const extension = reader.u8();
  const isWithholding = (extension & 2) !== 0;
  const isJoining = (extension & 4) !== 0;
  const flags = {
    ...(isWithholding && { isWithholding }),
    ...(isJoining && { isJoining }),
  };
  const snapshot = reader.remaining > 0 ? SNAPSHOT_STATES[reader.u8()] : undefined;
  const incomplete = INCOMPLETE_STATES[(extension >> 3) & 3];
  const states = { ...(incomplete && { incomplete }), ...(snapshot && { snapshot }) };
  return { collection: { ...stamp, ...flags, ...states } };
}

export function writeCollectionMessage(writer: ByteWriter, message: CollectionMessage): void {
  writer.u32le(KINDS.indexOf(message.kind));
  if (message.kind === "offer") {
    writeHorizon(writer, message.horizon);
    writeHorizon(writer, message.base);
  } else if (message.kind === "auditRequest") {
    writeAuditRequest(writer, message.request);
  } else if (message.kind === "auditResponse") {
    writeAuditResponse(writer, message.response);
  } else if (message.kind === "getTimes") {
    writer.u53le(message.from);
  } else if (message.kind === "times") {
    writeList(writer, message.times, ({ version, ts }) => {
      writer.u53le(version);
      writer.u64le(ts);
    });
  } else if (message.kind === "queries") {
    writeList(writer, message.queries, ({ table, pk, witnesses }) => {
      writeText(writer, table);
      writeKey(writer, pk);
      writeVersions(writer, witnesses);
    });
  } else if (message.kind === "reports") {
    writeList(writer, message.reports, ({ cl, witnesses, isFragment, fingerprint }) => {
      writer.u53le(cl);
      writer.u32le(witnesses);
      writer.u8(isFragment ? 1 : 0);
      writer.u32le(fingerprint);
    });
  }
}

export function readCollectionMessage(reader: ByteReader): CollectionMessage {
  const kind = KINDS[reader.u32le()];
  switch (kind) {
    case "offer":
      return { kind, horizon: readHorizon(reader), base: readHorizon(reader) };
    case "getTimes":
      return { kind, from: reader.u53le() };
    case "times": {
      const times = readList(reader, 16, () => ({ version: reader.u53le(), ts: reader.u64le() }));
      if (times.length > TIMES_MAX) reader.fail("too-large");
      return { kind, times };
    }
    case "queries": {
      const queries = readList(reader, 12, () => readQuery(reader));
      if (queries.length > QUERIES_MAX) reader.fail("too-large");
      return { kind, queries };
    }
    case "reports": {
      const report = (): RowReport => {
        return {
          cl: reader.u53le(),
          witnesses: reader.u32le(),
          isFragment: readBool(reader),
          fingerprint: reader.u32le(),
        };
      };
      return { kind, reports: readList(reader, 17, report) };
    }
    case "auditRequest":
      return { kind, request: readAuditRequest(reader) };
    case "auditResponse":
      return { kind, response: readAuditResponse(reader) };
    case "getOffer":
      return { kind };
    case undefined:
      break;
  }
  reader.fail("unknown-tag");
  return { kind: "getOffer" };
}

function readQuery(reader: ByteReader): RowQuery {
  return { table: readText(reader), pk: readKey(reader), witnesses: readVersions(reader) };
}

function writeHorizon(writer: ByteWriter, horizon: Horizon): void {
  const { epoch, floorEpoch, forgottenEpoch, members } = horizon;
  for (const number of [epoch, floorEpoch, forgottenEpoch, members]) writer.u32le(number);
  writeList(writer, [...horizon.writers], ([actorId, { firstEpoch, lastEpoch, versions }]) => {
    writeActorId(writer, actorId);
    writer.u32le(firstEpoch);
    writer.u32le(lastEpoch);
    writeList(writer, versions, ({ start, end }) => {
      writer.u53le(start);
      writer.u53le(end);
    });
  });
  writeList(writer, originsOf(horizon), (id) => writeActorId(writer, id));
}

function readHorizon(reader: ByteReader): Horizon {
  const epoch = readEpoch(reader);
  const floorEpoch = readEpoch(reader, epoch);
  const forgottenEpoch = readEpoch(reader, floorEpoch);
  const members = reader.u32le();
  const writers = readList(reader, 28, () => {
    const actorId = readActorId(reader);
    const [firstEpoch, lastEpoch] = [readEpoch(reader, floorEpoch), readEpoch(reader, floorEpoch)];
    const ranges = readList(reader, 16, () => readVersionRange(reader));
    return [actorId, { firstEpoch, lastEpoch, versions: RangeSet.from(ranges).ranges }] as const;
  });
  const origins = readList(reader, 16, () => readActorId(reader));
  if (origins.length > ORIGINS_MAX) reader.fail("too-large");
  return { epoch, floorEpoch, forgottenEpoch, members, writers: new Map(writers), origins };
}

function readEpoch(reader: ByteReader, max = EPOCH_MAX): number {
  const epoch = reader.u32le();
  return epoch > max ? reader.fail("number-too-large") : epoch;
}

/** Maximum number of rows in one message. Reading them takes about one time slice of the store. */
export const QUERIES_MAX = 500;
/** Maximum number of timestamps in one message, which take a few milliseconds to read. */
export const TIMES_MAX = 4_096;
const KINDS = [
  "getOffer",
  undefined,
  "queries",
  "reports",
  "offer",
  "getTimes",
  "times",
  "auditRequest",
  "auditResponse",
] as const;
const INCOMPLETE_STATES = [undefined, "founding", "waiting", "lacking"] as const;
const SNAPSHOT_STATES = [undefined, "offered", "awaited"] as const;
const MODES = ["new", "existing", "off"] as const;
/** "PTC1" in little-endian order. */
const STAMP_MAGIC = 0x31435450;
const STAMP_BYTES = 18;
