/**
 * Splits a version (one transaction) into changesets (messages) of bounded size (see "Chunking" in
 * docs/internals/wire-protocol.md).
 *
 * Sizes follow Corrosion's estimate. Each change counts its column name, a tag, its value and 24
 * bytes of integers, plus the table name and key if they differ from the previous change. As in
 * Corrosion, a chunk includes the change that reaches the limit, so it can exceed the limit by one
 * change. The chunks' seq ranges (positions within the version) cover the requested range without
 * gaps, even where changes have since been overwritten.
 */
import { areBytesEqual } from "#base/bytes/equal-bytes.ts";
import type {
  ActorId,
  Changeset,
  ColumnChange,
  FullChangeset,
  SeqRange,
  SqlValue,
} from "../../types.ts";

/** A transaction (version), or a range of its changes, to split into chunks. */
interface ChunkRequest {
  readonly actorId: ActorId;
  readonly version: number;
  /** Changes in ascending seq order, all within `seqs`. */
  readonly changes: readonly ColumnChange[];
  /** Seq range that the chunks must cover. Defaults to 0 through `lastSeq`. */
  readonly seqs?: SeqRange;
  readonly lastSeq: number;
  readonly ts: bigint;
  /** Estimated size in bytes at which a chunk ends. Defaults to 8 KiB. */
  readonly chunkBytesMax?: number;
}

/**
 * Splits a version into chunks in seq order. Returns at least one chunk, even if there are no
 * changes. Changes that share a seq stay in the same chunk.
 */
export function chunkVersion(request: ChunkRequest): FullChangeset[] {
  const { changes, lastSeq, chunkBytesMax = CHUNK_BYTES_DEFAULT } = request;
  const seqs = request.seqs ?? { start: 0, end: lastSeq };
  const chunks: FullChangeset[] = [];
  const base = { kind: "full", actorId: request.actorId, version: request.version } as const;
  let chunkStart = seqs.start;
  let first = 0;
  let chunkBytes = 0;
  let previous: ColumnChange | null = null;
  for (const [index, change] of changes.entries()) {
    if (previous !== null && chunkBytes >= chunkBytesMax && change.seq > previous.seq) {
      const chunkSeqs = { start: chunkStart, end: previous.seq };
      const chunkChanges = changes.slice(first, index);
      chunks.push({ ...base, changes: chunkChanges, seqs: chunkSeqs, lastSeq, ts: request.ts });
      chunkStart = previous.seq + 1;
      first = index;
      chunkBytes = 0;
      previous = null;
    }
    chunkBytes += estimateChangeBytes(change, previous);
    previous = change;
  }
  chunks.push({
    ...base,
    changes: changes.slice(first),
    seqs: { start: chunkStart, end: seqs.end },
    lastSeq,
    ts: request.ts,
  });
  return chunks;
}

/**
 * Estimates the encoded size of a change. `previous` is the preceding change in the chunk, or null
 * for the first. Only that change is compared, so a key that reappears later is counted again.
 */
export function estimateChangeBytes(change: ColumnChange, previous: ColumnChange | null): number {
  const column = change.cid.length + 1 + estimateValueBytes(change.val) + 24;
  if (previous === null || previous.table !== change.table) {
    return column + change.table.length + change.pk.length;
  }
  return areBytesEqual(previous.pk, change.pk) ? column : column + change.pk.length;
}

/**
 * Estimates the size of a changeset's frame, including header and counts. Only for sizing buffers.
 */
export function estimateChangesetBytes(changeset: Changeset): number {
  if (changeset.kind === "empty") return HEADER_BYTES;
  let bytes = HEADER_BYTES;
  let previous: ColumnChange | null = null;
  for (const change of changeset.changes) {
    bytes += estimateChangeBytes(change, previous) + COUNT_BYTES;
    previous = change;
  }
  return bytes;
}

function estimateValueBytes(value: SqlValue): number {
  if (value === null) return 0;
  if (typeof value === "string" || value instanceof Uint8Array) return 4 + value.length;
  return 8;
}

/** Default chunk size in bytes, the same as Corrosion's. */
export const CHUNK_BYTES_DEFAULT = 8192;
/** Allowance for the header. A frame that holds a FullV2 without tables is 114 bytes. */
const HEADER_BYTES = 128;
/** Allowance per change for the column name's length prefix and for table and key counts. */
const COUNT_BYTES = 8;
