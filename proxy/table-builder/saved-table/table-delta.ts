/**
 * Encodes the bytes in which a routing table differs from its snapshot, as the contents of a delta file.
 *
 * ```
 * header line (JSON)
 * [part | offset | length] bytes     repeated, with 32-bit little-endian numbers
 * CRC-32 of all bytes above          32-bit little-endian
 * ```
 *
 * A delta has all differences since the snapshot, so there is only one, and it is replaced atomically.
 */
import type { FileHandle } from "node:fs/promises";
import { crc32 } from "node:zlib";

/** The position of an image's parts in a snapshot file. */
interface SavedParts {
  readonly file: FileHandle;
  readonly start: number;
  readonly lengths: readonly number[];
}

/** Returns the records of a delta, or null if they exceed `bytesMax`. `parts` must not change meanwhile. */
export async function findDifferences(
  saved: SavedParts,
  parts: readonly Uint8Array[],
  bytesMax: number,
): Promise<Buffer | null> {
  const records: Uint8Array[] = [];
  const buffer = Buffer.allocUnsafe(CHUNK_BYTES);
  let start = saved.start;
  let bytes = 0;
  for (const [index, part] of parts.entries()) {
    const savedLength = saved.lengths[index] ?? 0;
    for (let at = 0; at < part.length; at += CHUNK_BYTES) {
      const chunk = part.subarray(at, at + CHUNK_BYTES);
      const length = Math.max(0, Math.min(chunk.length, savedLength - at));
      const { bytesRead } = await saved.file.read(buffer, 0, length, start + at);
      const bounds = differingRanges(buffer.subarray(0, bytesRead), chunk);
      const encoded = encodeRanges(chunk, bounds, index, at);
      records.push(encoded);
      bytes += encoded.length;
      if (bytes > bytesMax) return null;
    }
    start += savedLength;
  }
  return Buffer.concat(records);
}

export function encodeDelta(head: object, records: Uint8Array): Buffer {
  const bytes = Buffer.concat([
    Buffer.from(`${JSON.stringify(head)}\n`),
    records,
    Buffer.alloc(SUM_BYTES),
  ]);
  bytes.writeUInt32LE(crc32(bytes.subarray(0, -SUM_BYTES)), bytes.length - SUM_BYTES);
  return bytes;
}

/** Returns null if the delta is truncated or corrupt. */
export function decodeDelta(
  bytes: Buffer,
): { readonly head: unknown; readonly records: Buffer } | null {
  const body = bytes.subarray(0, -SUM_BYTES);
  if (body.length === 0 || crc32(body) !== bytes.readUInt32LE(body.length)) return null;
  const end = body.indexOf("\n");
  return { head: JSON.parse(body.toString("utf8", 0, end)), records: body.subarray(end + 1) };
}

export function applyDifferences(records: Buffer, parts: readonly Uint8Array[]): void {
  for (let at = 0; at < records.length;) {
    const part = parts[records.readUInt32LE(at)] as Uint8Array;
    const end = at + RECORD_HEAD_BYTES + records.readUInt32LE(at + 8);
    part.set(records.subarray(at + RECORD_HEAD_BYTES, end), records.readUInt32LE(at + 4));
    at = end;
  }
}

/**
 * Returns the ranges in which a chunk differs, as alternating starts and ends. `before` may be shorter.
 * A native comparison only skips equal pages, because the call costs as much as comparing 100 words here.
 */
function differingRanges(before: Buffer, after: Uint8Array): number[] {
  const bounds: number[] = [];
  const [old, current] = [viewOf(before), viewOf(after)];
  const wordsEnd = before.length - (before.length % WORD_BYTES);
  for (let page = 0; page < wordsEnd; page += PAGE_BYTES) {
    const end = Math.min(page + PAGE_BYTES, wordsEnd);
    if (before.compare(after, page, end, page, end) === 0) continue;
    for (let at = page; at < end; at += WORD_BYTES) {
      if (old.getInt32(at, true) !== current.getInt32(at, true))
        addRange(bounds, at, at + WORD_BYTES);
    }
  }
  if (wordsEnd < after.length) addRange(bounds, wordsEnd, after.length);
  return bounds;
}

/** Extends the last range if the gap is no larger than another record's head. */
function addRange(bounds: number[], from: number, to: number): void {
  const last = bounds.length - 1;
  if (last > 0 && from - (bounds[last] as number) <= RECORD_HEAD_BYTES) bounds[last] = to;
  else bounds.push(from, to);
}

/** Encodes the ranges of a chunk that begins at `offset` in the part `index`. */
function encodeRanges(
  chunk: Uint8Array,
  bounds: readonly number[],
  index: number,
  offset: number,
): Buffer {
  let length = 0;
  for (let at = 0; at < bounds.length; at += 2)
    length += RECORD_HEAD_BYTES + (bounds[at + 1] as number) - (bounds[at] as number);
  const records = Buffer.allocUnsafe(length);
  for (let at = 0, written = 0; at < bounds.length; at += 2) {
    const from = bounds[at] as number;
    const to = bounds[at + 1] as number;
    written = records.writeUInt32LE(index, written);
    written = records.writeUInt32LE(offset + from, written);
    written = records.writeUInt32LE(to - from, written);
    if (to - from > LOOPED_BYTES_MAX) {
      records.set(chunk.subarray(from, to), written);
      written += to - from;
    } else {
      for (let byte = from; byte < to; byte += 1) records[written++] = chunk[byte] as number;
    }
  }
  return records;
}

function viewOf({ buffer, byteOffset, byteLength }: Uint8Array): DataView {
  return new DataView(buffer, byteOffset, byteLength);
}

/** The thread yields after comparing this many bytes. */
const CHUNK_BYTES = 2 ** 20;
const PAGE_BYTES = 4_096;
const WORD_BYTES = 4;
const RECORD_HEAD_BYTES = 12;
/** Most ranges are this short, and a loop copies them faster than a new view. */
const LOOPED_BYTES_MAX = 64;
const SUM_BYTES = 4;
