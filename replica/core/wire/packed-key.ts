/**
 * Packs and unpacks primary keys in the format of cr-sqlite's `crsql_pack_columns` (see "Primary
 * keys" in docs/internals/wire-protocol.md).
 *
 *    key     count(1) column...
 *    column  (n << 3 | type)(1), followed by:
 *            1 integer       the value as unsigned 64 bits, in the fewest big-endian bytes (n)
 *            2 float         8 bytes, big-endian
 *            3 text, 4 blob  the length in n big-endian bytes, then the data
 *            5 null          nothing
 *
 * cr-sqlite aborts the process on an empty key or a nine-byte integer. It also accepts trailing
 * bytes, zero columns and NULLs, which are not valid for any table. `unpackKey` rejects all of
 * these. It also rejects any non-canonical encoding, because two encodings of one key would be
 * separate keys in the clock tables. Every key from a peer is checked here before it reaches the
 * store.
 */
import { assert } from "#base/errors.ts";
import { failure, success } from "#base/result.ts";
import { ByteReader } from "#base/bytes/byte-reader.ts";
import { ByteWriter } from "#base/bytes/byte-writer.ts";
import type { SqlValue } from "../../types.ts";
import type { Decoded } from "./types.ts";

/** Packs 1 to 255 key values. A null value fails an assertion, because keys are never nullable. */
export function packKey(values: readonly SqlValue[]): Uint8Array {
  assert(values.length > 0 && values.length <= 255, "a key must have 1 to 255 columns");
  const writer = new ByteWriter(64);
  writer.u8(values.length);
  for (const value of values) packValue(writer, value);
  return writer.finish();
}

/**
 * Returns the key's values, or the reason why the key is unsafe to pass to cr-sqlite. Values are
 * never null. Blobs are views of `packed`.
 */
export function unpackKey(packed: Uint8Array): Decoded<readonly SqlValue[]> {
  const reader = new ByteReader(packed);
  const count = reader.u8();
  if (reader.failure !== null) return failure("key-empty");
  if (count === 0) return failure("key-without-columns");
  const values: SqlValue[] = [];
  for (let index = 0; index < count && reader.failure === null; index += 1) {
    values.push(unpackValue(reader));
  }
  if (reader.remaining > 0) reader.fail("key-trailing-bytes");
  return reader.failure === null ? success(values) : failure(reader.failure);
}

function packValue(writer: ByteWriter, value: SqlValue): void {
  assert(value !== null, "a key must not contain NULL");
  if (typeof value === "bigint") {
    const unsigned = BigInt.asUintN(64, value);
    packUnsigned(writer, TYPE_INTEGER, unsigned);
  } else if (typeof value === "number") {
    writer.u8(TYPE_FLOAT);
    writer.f64be(value);
  } else if (typeof value === "string") {
    const bytes = ENCODER.encode(value);
    packUnsigned(writer, TYPE_TEXT, BigInt(bytes.length));
    writer.raw(bytes);
  } else {
    packUnsigned(writer, TYPE_BLOB, BigInt(value.length));
    writer.raw(value);
  }
}

/** Writes the type byte, then the number in the fewest big-endian bytes. */
function packUnsigned(writer: ByteWriter, type: number, value: bigint): void {
  let byteCount = 0;
  while (value >> BigInt(8 * byteCount) > 0n) byteCount += 1;
  writer.u8((byteCount << 3) | type);
  for (let index = byteCount - 1; index >= 0; index -= 1) {
    writer.u8(Number((value >> BigInt(8 * index)) & 0xffn));
  }
}

function unpackValue(reader: ByteReader): SqlValue {
  const head = reader.u8();
  const byteCount = head >> 3;
  switch (head & 7) {
    case TYPE_INTEGER:
      if (byteCount > 8) return reject(reader, "key-integer-too-long");
      return BigInt.asIntN(64, unpackUnsigned(reader, byteCount));
    case TYPE_FLOAT:
      if (byteCount !== 0) return reject(reader, "key-not-canonical");
      return unpackFloat(reader);
    case TYPE_TEXT:
      return reader.text(unpackLength(reader, byteCount));
    case TYPE_BLOB:
      return reader.view(unpackLength(reader, byteCount));
    case TYPE_NULL:
      return reject(reader, "key-null");
    default:
      return reject(reader, "unknown-tag");
  }
}

function unpackUnsigned(reader: ByteReader, byteCount: number): bigint {
  let value = 0n;
  for (let index = 0; index < byteCount; index += 1) {
    const byte = reader.u8();
    if (index === 0 && byte === 0) reader.fail("key-not-canonical");
    value = (value << 8n) | BigInt(byte);
  }
  return value;
}

/** Reads a float. Rejects NaN, because SQLite converts it to NULL and a key cannot be NULL. */
function unpackFloat(reader: ByteReader): number {
  const value = reader.f64be();
  return Number.isNaN(value) ? reader.fail("key-null") : value;
}

/** Reads a length of at most 4 bytes, which is enough for any key that fits in a frame. */
function unpackLength(reader: ByteReader, byteCount: number): number {
  if (byteCount > 4) return reader.fail("key-length-too-long");
  let length = 0;
  for (let index = 0; index < byteCount; index += 1) {
    const byte = reader.u8();
    if (index === 0 && byte === 0) reader.fail("key-not-canonical");
    length = length * 256 + byte;
  }
  return length;
}

function reject(reader: ByteReader, reason: string): null {
  reader.fail(reason);
  return null;
}

const TYPE_INTEGER = 1;
const TYPE_FLOAT = 2;
const TYPE_TEXT = 3;
const TYPE_BLOB = 4;
const TYPE_NULL = 5;
const ENCODER = new TextEncoder();
