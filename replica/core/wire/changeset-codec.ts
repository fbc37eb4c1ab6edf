/**
 * Encodes and decodes `ChangeV1`, the changeset format of broadcasts and sync responses (see
 * "Changesets" in docs/internals/wire-protocol.md).
 *
 *    ChangeV1   actorId(16) changeset
 *    changeset  0 Empty     start(8) end(8) ts(option, may be absent at the end of the input)
 *               1 Full      version(8) changes seqs(8 8) lastSeq(8) ts(8)
 *               2 EmptySet  ranges ts(8)                        legacy, decoded only
 *               3 FullV2    actorId(16) version(8) tables lastSeq(8) seqs(8 8) ts(8)
 *    tables     count(4) { name count(4) { key count(4) { cid value colVersion(8) seq(8) cl(8) } } }
 *    value      0 null | 1 i64 | 2 f64 | 3 text | 4 blob
 *
 * A changeset holds the changes of one transaction (version), or part of them, and `seq` is a
 * change's position in it. Integers are little-endian. Changeset tags, counts and the lengths of
 * strings and blobs are u32. All four variants are decoded into `Changeset`, but only FullV2 and
 * Empty are encoded. FullV2 groups changes by table and key. The decoder restores seq order and the
 * encoder groups in order of first appearance, so a message from Corrosion re-encodes to the same
 * bytes.
 *
 * A value, name or causal length that Patina cannot represent sets the reader's `flaw` instead of
 * failing the frame. The actor and version are still decoded, so the caller can skip only that
 * version.
 *
 * Decoded keys and blobs are views of the input. The store validates keys, tables and columns.
 */
import { areBytesEqual } from "#base/bytes/equal-bytes.ts";
import { assert } from "#base/errors.ts";
import { failure, success } from "#base/result.ts";
import { ByteReader } from "#base/bytes/byte-reader.ts";
import { bytesToText } from "#base/bytes/byte-text.ts";
import { ByteWriter } from "#base/bytes/byte-writer.ts";
import type {
  ActorId,
  Changeset,
  ColumnChange,
  EmptyChangeset,
  FullChangeset,
  SqlValue,
  VersionRange,
} from "../../types.ts";
import { ACTOR_ID_BYTES, actorIdToBytes, readActorId } from "./actor-id.ts";
import { estimateChangesetBytes } from "./chunker.ts";
import type { Decoded, SyncResponse } from "./types.ts";

/** Decodes a `ChangeV1` without an enclosing message, such as the output of decompression. */
export function decodeChange(bytes: Uint8Array): Decoded<readonly Changeset[]> {
  const reader = new ByteReader(bytes);
  const changesets = readChange(reader);
  const reason = reader.failure ?? reader.flaw;
  return reason === null ? success(changesets) : failure(reason);
}

/**
 * Decodes the `ChangeV1` of a sync response. If it contains a value that Patina cannot represent,
 * returns an `unreadable` result that identifies the version.
 */
export function decodeSyncResponse(bytes: Uint8Array): Decoded<SyncResponse> {
  const reader = new ByteReader(bytes);
  const answer = readSyncResponse(reader);
  return reader.failure === null ? success(answer) : failure(reader.failure);
}

/** Like `decodeSyncResponse`, but reads from `reader`. The result is invalid if the reader has failed. */
export function readSyncResponse(reader: ByteReader): SyncResponse {
  const changesets = readChange(reader);
  const [first] = changesets;
  if (reader.flaw === null || first?.kind !== "full") return { kind: "changesets", changesets };
  const { actorId, version, seqs, lastSeq } = first;
  return { kind: "unreadable", actorId, version, seqs, lastSeq, reason: reader.flaw };
}

/** Encodes a `ChangeV1` without an enclosing message. */
export function encodeChange(changeset: Changeset): Uint8Array {
  const writer = new ByteWriter(estimateChangesetBytes(changeset));
  writeChange(writer, changeset);
  return writer.finish();
}

/** Reads a `ChangeV1`. The result is invalid if the reader has a `failure` or a `flaw`. */
export function readChange(reader: ByteReader): readonly Changeset[] {
  const actorOffset = reader.offset;
  const actorId = readActorId(reader);
  const tag = reader.u32le();
  switch (tag) {
    case TAG_EMPTY:
      return [readEmpty(reader, actorId)];
    case TAG_FULL:
      return [readFull(reader, actorId, actorOffset)];
    case TAG_EMPTY_SET:
      return readEmptySet(reader, actorId);
    case TAG_FULL_V2:
      return [readFullV2(reader, actorId, actorOffset)];
    default:
      reader.fail("unknown-tag");
      return [];
  }
}

/** Writes a `ChangeV1`: FullV2 for a full changeset, Empty for an empty one. */
export function writeChange(writer: ByteWriter, changeset: Changeset): void {
  const actorBytes = actorIdToBytes(changeset.actorId);
  assert(actorBytes !== null, "the actor ID must be a UUID");
  writer.raw(actorBytes);
  if (changeset.kind === "empty") {
    writer.u32le(TAG_EMPTY);
    writer.u53le(changeset.versions.start);
    writer.u53le(changeset.versions.end);
    writeOptionalTs(writer, changeset.ts);
    return;
  }
  writer.u32le(TAG_FULL_V2);
  writer.raw(actorBytes);
  writer.u53le(changeset.version);
  writeTables(writer, changeset.changes);
  writer.u53le(changeset.lastSeq);
  writer.u53le(changeset.seqs.start);
  writer.u53le(changeset.seqs.end);
  writer.u64le(changeset.ts);
}

/** Reads an inclusive range of two u64 values. Fails the reader if the end is before the start. */
export function readRange(reader: ByteReader): { readonly start: number; readonly end: number } {
  const start = reader.u53le();
  const end = reader.u53le();
  if (end < start) reader.fail("range-backwards");
  return { start, end };
}

/** Reads a range of versions. Versions start at 1. */
export function readVersionRange(reader: ByteReader): VersionRange {
  const range = readRange(reader);
  if (range.start === 0) reader.fail("version-zero");
  return range;
}

/**
 * Reads an optional timestamp. Returns null if it is missing or truncated at the end of the input.
 */
export function readOptionalTs(reader: ByteReader): bigint | null {
  if (reader.remaining === 0) return null;
  const tag = reader.u8();
  if (tag > 1) reader.fail("unknown-tag");
  return tag === 1 && reader.remaining >= 8 ? reader.u64le() : null;
}

/** Writes the option byte, followed by the timestamp if there is one. */
export function writeOptionalTs(writer: ByteWriter, ts: bigint | null): void {
  writer.u8(ts === null ? 0 : 1);
  if (ts !== null) writer.u64le(ts);
}

// ---------------------------------------------------------------- reading

function readEmpty(reader: ByteReader, actorId: ActorId): EmptyChangeset {
  const versions = readVersionRange(reader);
  return { kind: "empty", actorId, versions, ts: readOptionalTs(reader) };
}

function readEmptySet(reader: ByteReader, actorId: ActorId): EmptyChangeset[] {
  const ranges: VersionRange[] = [];
  const count = reader.countU32le(16);
  if (count > EMPTY_RANGES_MAX) reader.fail("count-too-large");
  for (let index = 0; index < count && reader.failure === null; index += 1) {
    ranges.push(readVersionRange(reader));
  }
  const ts = reader.u64le();
  return ranges.map((versions) => ({ kind: "empty", actorId, versions, ts }));
}

function readFull(reader: ByteReader, actorId: ActorId, actorOffset: number): FullChangeset {
  const version = reader.u53le();
  const changes: ColumnChange[] = [];
  const count = reader.countU32le(FULL_CHANGE_BYTES_MIN);
  for (let index = 0; index < count && reader.failure === null; index += 1) {
    const table = reader.textOrFlaw(reader.u32le());
    const pk = reader.view(reader.u32le());
    const cid = reader.textOrFlaw(reader.u32le());
    const val = readValue(reader);
    const colVersion = reader.u53leOrFlaw();
    if (reader.u53le() !== version) reader.fail("version-differs");
    const seq = reader.u53le();
    requireActor(reader, actorOffset);
    changes.push({ table, pk, cid, val, colVersion, seq, cl: reader.u53leOrFlaw() });
  }
  const seqs = readRange(reader);
  const lastSeq = reader.u53le();
  const ts = reader.u64le();
  return finishFull(reader, { kind: "full", actorId, version, changes, seqs, lastSeq, ts });
}

function readFullV2(reader: ByteReader, actorId: ActorId, actorOffset: number): FullChangeset {
  requireActor(reader, actorOffset);
  const version = reader.u53le();
  const changes: ColumnChange[] = [];
  const tableCount = reader.countU32le(8);
  for (let index = 0; index < tableCount && reader.failure === null; index += 1) {
    readTable(reader, changes);
  }
  const lastSeq = reader.u53le();
  const seqs = readRange(reader);
  const ts = reader.u64le();
  return finishFull(reader, { kind: "full", actorId, version, changes, seqs, lastSeq, ts });
}

function readTable(reader: ByteReader, changes: ColumnChange[]): void {
  const table = reader.textOrFlaw(reader.u32le());
  const keyCount = reader.countU32le(8);
  for (let index = 0; index < keyCount && reader.failure === null; index += 1) {
    const pk = reader.view(reader.u32le());
    const columnCount = reader.countU32le(COLUMN_BYTES_MIN);
    for (let column = 0; column < columnCount && reader.failure === null; column += 1) {
      const cid = reader.textOrFlaw(reader.u32le());
      const val = readValue(reader);
      const colVersion = reader.u53leOrFlaw();
      const seq = reader.u53le();
      changes.push({ table, pk, cid, val, colVersion, seq, cl: reader.u53leOrFlaw() });
    }
  }
}

/** Validates a Full or FullV2 changeset and sorts its changes by seq. */
function finishFull(reader: ByteReader, changeset: FullChangeset): FullChangeset {
  if (reader.failure !== null) return changeset;
  if (changeset.version === 0) reader.fail("version-zero");
  const { changes, seqs } = changeset;
  let previous = 0;
  let isOrdered = true;
  for (const { seq } of changes) {
    if (seq < seqs.start || seq > seqs.end) reader.fail("seq-outside-range");
    if (seq < previous) isOrdered = false;
    previous = seq;
  }
  if (isOrdered) return changeset;
  // The sort is stable, so a change that creates or deletes a row stays before a column change with
  // the same seq.
  return { ...changeset, changes: changes.toSorted((left, right) => left.seq - right.seq) };
}

/** Reads an actor ID and fails the reader unless it equals the origin's ID at `actorOffset`. */
function requireActor(reader: ByteReader, actorOffset: number): void {
  const at = reader.offset;
  reader.skip(ACTOR_ID_BYTES);
  if (reader.failure !== null) return;
  for (let index = 0; index < ACTOR_ID_BYTES; index += 1) {
    if (reader.bytes[at + index] !== reader.bytes[actorOffset + index]) {
      reader.fail("actor-differs");
      return;
    }
  }
}

function readValue(reader: ByteReader): SqlValue {
  switch (reader.u8()) {
    case 0:
      return null;
    case 1:
      return reader.i64le();
    case 2:
      return readFloat(reader);
    case 3:
      return reader.textOrFlaw(reader.u32le());
    case 4:
      return reader.view(reader.u32le());
    default:
      reader.fail("unknown-tag");
      return null;
  }
}

/**
 * Reads a float. NaN is a flaw, because SQLite would store it as NULL and diverge from the sender.
 */
function readFloat(reader: ByteReader): number {
  const value = reader.f64le();
  return Number.isNaN(value) ? reader.recordFlaw("value-not-a-number") : value;
}

// ---------------------------------------------------------------- writing

function writeTables(writer: ByteWriter, changes: readonly ColumnChange[]): void {
  const tableCountAt = writer.u32le(0);
  const groups = groupByTable(changes);
  writer.patchU32le(tableCountAt, groups.size);
  for (const [table, rows] of groups) {
    writeText(writer, table);
    writer.u32le(rows.size);
    for (const row of rows.values()) {
      const pk = row[0]?.pk ?? NO_BYTES;
      writer.u32le(pk.length);
      writer.raw(pk);
      writer.u32le(row.length);
      for (const change of row) writeColumn(writer, change);
    }
  }
}

/**
 * Groups changes by table and then by primary key, in order of first appearance. A row's changes
 * are almost always adjacent, so the maps are only consulted when the key differs from the previous
 * one.
 */
function groupByTable(changes: readonly ColumnChange[]): Map<string, Map<string, ColumnChange[]>> {
  const groups = new Map<string, Map<string, ColumnChange[]>>();
  let last: ColumnChange | null = null;
  let row: ColumnChange[] = [];
  for (const change of changes) {
    if (last === null || last.table !== change.table || !areBytesEqual(last.pk, change.pk)) {
      const rows = groups.getOrInsertComputed(change.table, () => new Map());
      row = rows.getOrInsert(bytesToText(change.pk), []);
    }
    row.push(change);
    last = change;
  }
  return groups;
}

function writeColumn(writer: ByteWriter, change: ColumnChange): void {
  writeText(writer, change.cid);
  writeValue(writer, change.val);
  writer.u53le(change.colVersion);
  writer.u53le(change.seq);
  writer.u53le(change.cl);
}

function writeValue(writer: ByteWriter, value: SqlValue): void {
  if (value === null) {
    writer.u8(0);
  } else if (typeof value === "bigint") {
    writer.u8(1);
    writer.i64le(value);
  } else if (typeof value === "number") {
    writer.u8(2);
    writer.f64le(value);
  } else if (typeof value === "string") {
    writer.u8(3);
    writeText(writer, value);
  } else {
    writer.u8(4);
    writer.u32le(value.length);
    writer.raw(value);
  }
}

/** Writes a string as a u32 byte length followed by UTF-8. */
export function writeText(writer: ByteWriter, text: string): void {
  const lengthAt = writer.u32le(0);
  writer.patchU32le(lengthAt, writer.text(text));
}

/** Reads a string encoded as a u32 byte length followed by UTF-8. */
export function readText(reader: ByteReader): string {
  return reader.text(reader.u32le());
}

const TAG_EMPTY = 0;
const TAG_FULL = 1;
const TAG_EMPTY_SET = 2;
/** Tag of the FullV2 variant, which Patina uses for every non-empty changeset that it sends. */
export const TAG_FULL_V2 = 3;
/** Minimum size of a column change: empty cid (4), null (1), colVersion, seq and cl (8 each). */
export const COLUMN_BYTES_MIN = 29;
/**
 * Minimum size of a change in Full, which adds table (4), key (4), db_version (8) and site ID (16).
 */
const FULL_CHANGE_BYTES_MIN = COLUMN_BYTES_MIN + 32;
/**
 * Maximum ranges in a legacy EmptySet. Current peers never send one, and old ones were far smaller.
 */
const EMPTY_RANGES_MAX = 65_536;
const NO_BYTES = new Uint8Array(0);
