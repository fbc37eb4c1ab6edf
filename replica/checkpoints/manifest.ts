/**
 * Defines a checkpoint's manifest and the header that stores it in front of the compressed
 * database.
 *
 * A checkpoint is a single file that plain `zstd -d` decompresses to the SQLite database. The
 * manifest is stored in a skippable frame, which every zstd decoder ignores. Integers are
 * little-endian.
 * - 4 bytes: 0x184D2A50, the magic number of a skippable frame
 * - 4 bytes: length of the rest of the frame
 * - 8 bytes: `PATINACP`
 * - 4 bytes: format version
 * - 32 bytes: SHA-256 of the JSON
 * - remainder: the manifest as JSON, padded with spaces
 *
 * One zstd frame follows the header. The manifest records its length and SHA-256, both compressed
 * and decompressed, so the entire checkpoint can be verified. Those values are known only after
 * compression, so the header is written twice, and `encodeHeader` can pad it to a fixed length.
 */
import { createHash } from "node:crypto";
import { z } from "zod";
import { checkpointError } from "./errors.ts";

export const partSum = z.strictObject({
  bytes: z.int().min(0),
  /** SHA-256 digest in hexadecimal. */
  sha256: z.string().regex(/^[0-9a-f]{64}$/),
});

const actorId = z.string().regex(/^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/);

const manifest = z.object({
  /** ID of the cluster that the rows belong to. */
  clusterId: z.int().min(0).max(0xffff),
  /** Time at which the checkpoint was taken, in ISO 8601 (UTC). */
  taken: z.iso.datetime(),
  /** Actor ID of the source replica, or null if its database had none. */
  actor: actorId.nullable(),
  /** SHA-256 of the statements that create the tables and indexes. */
  schemaHash: z.string().regex(/^[0-9a-f]{64}$/),
  /** Highest known version of each actor. */
  heads: z.record(actorId, z.int().min(0)),
  database: partSum,
  /** Size and digest of the compressed database. */
  compressed: partSum,
});

export type Manifest = z.infer<typeof manifest>;

/** Size and SHA-256 digest of a byte stream. */
export type PartSum = z.infer<typeof partSum>;

/** Encodes the header, padded to at least `bytesMin` bytes. */
export function encodeHeader(value: Manifest, bytesMin = 0): Buffer {
  const text = JSON.stringify(value);
  const room = Math.max(bytesMin - HEADER_BYTES, Buffer.byteLength(text));
  const json = Buffer.alloc(room, " ");
  json.write(text);
  const header = Buffer.alloc(HEADER_BYTES + room);
  header.writeUInt32LE(SKIPPABLE, 0);
  header.writeUInt32LE(header.length - FRAME_START, 4);
  header.write(TAG, FRAME_START, "latin1");
  header.writeUInt32LE(FORMAT, 16);
  createHash("sha256").update(json).digest().copy(header, 20);
  json.copy(header, HEADER_BYTES);
  return header;
}

/**
 * Returns the total length of the header, given its first `HEADER_BYTES` bytes. `name` is used in
 * error messages. Throws `CHECKPOINT_DAMAGED` if the bytes are not a checkpoint header, or
 * `CHECKPOINT_FORMAT` if the format is too new.
 */
export function headerLength(bytes: Buffer, name: string): number {
  const isOurs =
    bytes.length >= HEADER_BYTES &&
    bytes.readUInt32LE(0) === SKIPPABLE &&
    bytes.toString("latin1", FRAME_START, 16) === TAG;
  if (!isOurs) throw damaged(name, "is not a checkpoint, or its header is missing");
  const format = bytes.readUInt32LE(16);
  if (format > FORMAT) {
    throw checkpointError(
      "CHECKPOINT_FORMAT",
      `${name} has format ${format}, but this version of Patina only reads formats up to` +
        ` ${FORMAT}; use the version that wrote it, or a newer one`,
    );
  }
  const length = bytes.readUInt32LE(4) + FRAME_START;
  if (length < HEADER_BYTES || length > MANIFEST_BYTES_MAX) {
    throw damaged(name, `declares an invalid manifest size of ${length} bytes`);
  }
  return length;
}

/** Decodes the manifest from a complete header. Throws `CHECKPOINT_DAMAGED`. */
export function decodeHeader(header: Buffer, name: string): Manifest {
  const json = header.subarray(HEADER_BYTES);
  const sum = createHash("sha256").update(json).digest();
  if (!sum.equals(header.subarray(20, HEADER_BYTES))) {
    throw damaged(name, "is corrupt: the checksum of its manifest does not match");
  }
  const parsed = manifest.safeParse(JSON.parse(json.toString()));
  if (parsed.success) return parsed.data;
  throw damaged(name, `has an invalid manifest: ${z.prettifyError(parsed.error)}`);
}

/** Builds a `CHECKPOINT_DAMAGED` error for the named checkpoint. */
export function damaged(name: string, what: string, cause?: unknown): Error {
  return checkpointError("CHECKPOINT_DAMAGED", `${name} ${what}`, cause);
}

/** Size of the fixed part of the header, which precedes the JSON. */
export const HEADER_BYTES = 52;
const FRAME_START = 8;
const SKIPPABLE = 0x18_4d_2a_50;
const TAG = "PATINACP";
/**
 * Checkpoint format version. Format 1 is a SQLite file in one zstd frame. Readers reject a higher
 * version than their own.
 */
const FORMAT = 1;
/** Maximum size of the header, enough to list the highest version of 200,000 actors. */
const MANIFEST_BYTES_MAX = 16 * 1024 * 1024;
