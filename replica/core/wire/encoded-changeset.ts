/**
 * A changeset (a transaction's changes, or a chunk of them) that stays in its wire encoding until
 * its changes are accessed.
 *
 * Sync responses pass through the replica thread between the network and the store. The state
 * machines on that thread only need the actor, version, seqs and number of changes. The encoded
 * form uses a third of the memory of decoded objects, and moves between threads without cloning
 * each value.
 *
 * The bytes have the format of `encodeChange`. `decodeSyncResponseLazily` skips over the changes to
 * reach the fields after them. The changes are only validated when the store decodes them, and
 * `problem` reports the outcome.
 */
import { failure, success } from "#base/result.ts";
import { ByteReader } from "#base/bytes/byte-reader.ts";
import type { ByteWriter } from "#base/bytes/byte-writer.ts";
import type { ActorId, Changeset, ColumnChange, FullChangeset, SeqRange } from "../../types.ts";
import { ACTOR_ID_BYTES, readActorId } from "./actor-id.ts";
import {
  COLUMN_BYTES_MIN,
  decodeSyncResponse,
  decodeChange,
  encodeChange,
  readRange,
  TAG_FULL_V2,
  writeChange,
} from "./changeset-codec.ts";
import { estimateChangesetBytes } from "./chunker.ts";
import type { Decoded, SyncResponse } from "./types.ts";

/** The fields of a changeset that are available without decoding its changes. */
interface ChangesetHeader {
  readonly actorId: ActorId;
  readonly version: number;
  readonly seqs: SeqRange;
  readonly lastSeq: number;
  readonly ts: bigint;
  /** Number of column changes. */
  readonly changeCount: number;
}

interface DecodedChanges {
  readonly changes: readonly ColumnChange[];
  readonly problem: string | null;
}

/** A full changeset that decodes its changes lazily. */
export class EncodedChangeset implements FullChangeset {
  readonly kind = "full";
  readonly actorId: ActorId;
  readonly version: number;
  readonly seqs: SeqRange;
  readonly lastSeq: number;
  readonly ts: bigint;
  readonly changeCount: number;
  #bytes: Uint8Array;
  #decoded: DecodedChanges | null = null;

  constructor(header: ChangesetHeader, bytes: Uint8Array) {
    this.actorId = header.actorId;
    this.version = header.version;
    this.seqs = header.seqs;
    this.lastSeq = header.lastSeq;
    this.ts = header.ts;
    this.changeCount = header.changeCount;
    this.#bytes = bytes;
  }

  /** Encodes `changeset`, or returns it unchanged if it is already encoded. */
  static of(changeset: FullChangeset): EncodedChangeset {
    if (changeset instanceof EncodedChangeset) return changeset;
    const { actorId, version, seqs, lastSeq, ts, changes } = changeset;
    const header = { actorId, version, seqs, lastSeq, ts, changeCount: changes.length };
    return new EncodedChangeset(header, encodeChange(changeset));
  }

  /** The changeset in the format of `encodeChange`. Empty after `release`. */
  get bytes(): Uint8Array {
    return this.#bytes;
  }

  /** The changes, decoded on first access. Empty if there is a `problem` or after `release`. */
  get changes(): readonly ColumnChange[] {
    return this.#decode().changes;
  }

  /** Why the changes failed to decode, as a stable kebab-case string. Null if they are valid. */
  get problem(): string | null {
    return this.#decode().problem;
  }

  /** Drops the reference to the bytes after they have been handed to a new owner. */
  release(): void {
    this.#bytes = NO_BYTES;
    this.#decoded = { changes: [], problem: null };
  }

  #decode(): DecodedChanges {
    if (this.#decoded !== null) return this.#decoded;
    const decoded = decodeChange(this.#bytes);
    const [first] = decoded.ok ? decoded.value : [];
    const changes = first?.kind === "full" ? first.changes : [];
    this.#decoded = { changes, problem: decoded.ok ? null : decoded.error };
    return this.#decoded;
  }
}

/** Returns the number of column changes in a changeset without decoding it. */
export function changeCountOf(changeset: FullChangeset): number {
  return changeset instanceof EncodedChangeset ? changeset.changeCount : changeset.changes.length;
}

/** Like `encodeChange`, but reuses the bytes of an `EncodedChangeset`. */
export function changeBytes(changeset: Changeset): Uint8Array {
  return changeset instanceof EncodedChangeset ? changeset.bytes : encodeChange(changeset);
}

/** Like `writeChange`, but reuses the bytes of an `EncodedChangeset`. */
export function writeChangeBytes(writer: ByteWriter, changeset: Changeset): void {
  if (changeset instanceof EncodedChangeset) writer.raw(changeset.bytes);
  else writeChange(writer, changeset);
}

/** Estimates the size of a changeset's frame without decoding it. */
export function wireBytes(changeset: Changeset): number {
  return changeset instanceof EncodedChangeset
    ? changeset.bytes.length + FRAME_BYTES
    : estimateChangesetBytes(changeset);
}

/**
 * Like `decodeSyncResponse`, but leaves a FullV2 changeset encoded. The result is a view of `bytes`, so
 * the caller must not modify them afterwards.
 */
export function decodeSyncResponseLazily(bytes: Uint8Array): Decoded<SyncResponse> {
  const reader = new ByteReader(bytes);
  const actorId = readActorId(reader);
  if (reader.u32le() !== TAG_FULL_V2) return decodeSyncResponse(bytes);
  reader.skip(ACTOR_ID_BYTES);
  const version = reader.u53le();
  if (version === 0) reader.fail("version-zero");
  const changeCount = skipTables(reader);
  const lastSeq = reader.u53le();
  const seqs = readRange(reader);
  const ts = reader.u64le();
  if (reader.failure !== null) return failure(reader.failure);
  const header = { actorId, version, seqs, lastSeq, ts, changeCount };
  const kept = new EncodedChangeset(header, bytes.subarray(0, reader.offset));
  return success({ kind: "changesets", changesets: [kept] });
}

/** Skips the tables of a FullV2 and returns the number of column changes in them. */
function skipTables(reader: ByteReader): number {
  let changes = 0;
  const tableCount = reader.countU32le(8);
  for (let table = 0; table < tableCount && reader.failure === null; table += 1) {
    reader.skip(reader.u32le());
    const keyCount = reader.countU32le(8);
    for (let key = 0; key < keyCount && reader.failure === null; key += 1) {
      reader.skip(reader.u32le());
      const columnCount = reader.countU32le(COLUMN_BYTES_MIN);
      for (let column = 0; column < columnCount && reader.failure === null; column += 1) {
        reader.skip(reader.u32le());
        skipValue(reader);
        reader.skip(NUMBERS_BYTES);
      }
      changes += columnCount;
    }
  }
  return changes;
}

export function skipValue(reader: ByteReader): void {
  const tag = reader.u8();
  if (tag === 1 || tag === 2) reader.skip(8);
  else if (tag === 3 || tag === 4) reader.skip(reader.u32le());
  else if (tag !== 0) reader.fail("unknown-tag");
}

/** Size of a frame's length prefix and tags. */
const FRAME_BYTES = 12;
/** Combined size of a change's column version, seq and causal length. */
const NUMBERS_BYTES = 24;
const NO_BYTES = new Uint8Array(0);
