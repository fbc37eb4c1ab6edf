/**
 * HPACK decoder (RFC 7541). Converts the header blocks of one connection to HTTP/1.1 header lines.
 *
 * A literal is decoded directly into the output buffer and validated there. If it is added to the
 * dynamic table, the line is stored with its validation result, so a repeated field costs only a
 * copy.
 */
import { COLON, IS_TCHAR, IS_VALUE, isBlank } from "../../../http/core/bytes.ts";
import { copyBytes, skipPlainWords } from "../../../sockets/core/word-views.ts";
import { FieldBlock, LINE_ADDED_BYTES, putColon, putLineEnd } from "./field-block.ts";
import {
  BAD_NAME,
  BAD_VALUE,
  FieldTable,
  FLAWS,
  LINE_START,
  NAME_LENGTH,
  VALUE_LENGTH,
} from "./field-table.ts";
import { decodedBytesMax, decodeHuffman } from "./huffman.ts";
import { LiteralCache } from "./literal-cache.ts";
import { STATIC_COUNT, STATIC_TABLE } from "./static-table.ts";

/** Default size of the dynamic table, which applies until SETTINGS changes it (RFC 9113). */
export const TABLE_BYTES_DEFAULT = 4096;

/** Decodes the header blocks of one connection. They must be passed in the order received. */
export class HpackDecoder {
  readonly #table: FieldTable;
  readonly #tableBytesMax: number;
  readonly #name = new StringLiteral();
  readonly #value = new StringLiteral();
  readonly #cache = new LiteralCache();
  /**
   * Scratch buffer for literals that may not fit into the output. It is released after each block.
   */
  #scratch: FieldBlock | null = null;
  /** Offset of the next byte to read. */
  #at = 0;

  /**
   * `tableBytesMax` is the SETTINGS_HEADER_TABLE_SIZE that this side advertises. The table is
   * allocated on the first insert, so an idle connection uses little memory.
   */
  constructor(tableBytesMax: number = TABLE_BYTES_DEFAULT) {
    this.#tableBytesMax = tableBytesMax;
    const capacity = Math.max(tableBytesMax, TABLE_BYTES_DEFAULT);
    this.#table = new FieldTable(capacity, TABLE_BYTES_DEFAULT);
  }

  /**
   * Decodes a complete header block and appends it to `into`. Returns false on a compression error.
   * The connection must then be closed, because the dynamic table is out of sync with the peer's.
   */
  decode(bytes: Uint8Array, start: number, end: number, into: FieldBlock): boolean {
    this.#at = start;
    this.#cache.startBlock();
    while (this.#at < end && ((bytes[this.#at] as number) & 0xe0) === SIZE_UPDATE) {
      const size = this.#integer(bytes, end, 0x1f);
      if (size < 0 || size > this.#tableBytesMax) return false;
      this.#table.resize(size);
    }
    while (this.#at < end) {
      const first = bytes[this.#at] as number;
      let isRight: boolean;
      if (first >= INDEXED) isRight = this.#indexed(bytes, end, into);
      else if (first >= ADDED) isRight = this.#literal(bytes, end, into, 0x3f);
      else isRight = first < SIZE_UPDATE && this.#literal(bytes, end, into, 0x0f);
      if (!isRight) return false;
    }
    this.#scratch = null;
    return true;
  }

  /** Evicts all entries, as the insertion of a field that is larger than the table does. */
  emptyTable(): void {
    this.#table.clear();
  }

  #indexed(bytes: Uint8Array, end: number, into: FieldBlock): boolean {
    const index = this.#integer(bytes, end, 0x7f);
    if (index <= 0) return false;
    const table = index <= STATIC_COUNT ? STATIC_TABLE : this.#table;
    const entry = table.entryOf(index <= STATIC_COUNT ? index : index - STATIC_COUNT);
    if (entry < 0) return false;
    const { entries } = table;
    into.append(
      table.bytes,
      entries[entry + LINE_START] as number,
      entries[entry + NAME_LENGTH] as number,
      entries[entry + VALUE_LENGTH] as number,
      entries[entry + FLAWS] !== 0,
    );
    return true;
  }

  /**
   * Decodes a literal field. If `indexMask` has six bits, the field is also added to the dynamic
   * table.
   */
  #literal(bytes: Uint8Array, end: number, into: FieldBlock, indexMask: number): boolean {
    // The sender marks a value as never indexed to keep it out of any state that later requests can probe.
    const isSensitive = ((bytes[this.#at] as number) & 0xf0) === NEVER_INDEXED;
    const index = this.#integer(bytes, end, indexMask);
    if (index < 0) return false;
    const table = index <= STATIC_COUNT ? STATIC_TABLE : this.#table;
    let entry = 0;
    let nameBytesMax: number;
    if (index === 0) {
      if (!this.#string(bytes, end, this.#name)) return false;
      nameBytesMax = this.#name.bytesMax;
    } else {
      entry = table.entryOf(index <= STATIC_COUNT ? index : index - STATIC_COUNT);
      if (entry < 0) return false;
      nameBytesMax = table.entries[entry + NAME_LENGTH] as number;
    }
    if (!this.#string(bytes, end, this.#value)) return false;

    const lengthMax = nameBytesMax + this.#value.bytesMax + LINE_ADDED_BYTES;
    const hasRoom = into.reserve(lengthMax);
    const block = hasRoom ? into : this.#reserveScratch(lengthMax);
    const target = block.bytes;
    const start = block.end;
    let nameEnd = start + nameBytesMax;
    let flaws = 0;
    if (index === 0) {
      nameEnd = this.#name.decode(bytes, target, start);
      if (nameEnd < 0) return false;
      if (!isName(target, start, nameEnd)) flaws = BAD_NAME;
    } else {
      const nameStart = table.entries[entry + LINE_START] as number;
      copyBytes(table.bytes, nameStart, nameStart + nameBytesMax, target, start);
      flaws = (table.entries[entry + FLAWS] as number) & BAD_NAME;
    }
    const valueStart = putColon(target, nameEnd);
    const valueEnd =
      this.#value.isHuffman && !isSensitive
        ? this.#cache.decode(bytes, this.#value, target, valueStart)
        : this.#value.decode(bytes, target, valueStart);
    if (valueEnd < 0) return false;
    if (!isValue(target, valueStart, valueEnd)) flaws |= BAD_VALUE;
    putLineEnd(target, valueEnd);

    const nameLength = nameEnd - start;
    const valueLength = valueEnd - valueStart;
    if (indexMask === 0x3f) {
      this.#table.insert(target, start, nameLength, valueLength, flaws);
    }
    if (hasRoom) into.keep(nameLength, valueLength, flaws !== 0);
    else into.append(target, start, nameLength, valueLength, flaws !== 0);
    return true;
  }

  #string(bytes: Uint8Array, end: number, literal: StringLiteral): boolean {
    if (this.#at >= end) return false;
    literal.isHuffman = (bytes[this.#at] as number) >= 0x80;
    const length = this.#integer(bytes, end, 0x7f);
    if (length < 0 || length > end - this.#at) return false;
    literal.start = this.#at;
    literal.end = this.#at + length;
    this.#at = literal.end;
    return true;
  }

  /**
   * Reads a prefixed integer. Returns -1 if it is truncated or has more than four continuation
   * bytes, since no valid value reaches 2^28.
   */
  #integer(bytes: Uint8Array, end: number, mask: number): number {
    let value = (bytes[this.#at] as number) & mask;
    this.#at += 1;
    if (value < mask) return value;
    for (let shift = 0; shift < 28 && this.#at < end; shift += 7) {
      const byte = bytes[this.#at] as number;
      this.#at += 1;
      value += (byte & 0x7f) << shift;
      if (byte < 0x80) return value;
    }
    return -1;
  }

  #reserveScratch(length: number): FieldBlock {
    this.#scratch ??= new FieldBlock({ bytesMax: SCRATCH_BYTES_MAX, linesMax: 1 });
    this.#scratch.reserve(length);
    return this.#scratch;
  }
}

/** The position of a string literal within its header block. */
class StringLiteral {
  start = 0;
  end = 0;
  isHuffman = false;

  get bytesMax(): number {
    const length = this.end - this.start;
    return this.isHuffman ? decodedBytesMax(length) : length;
  }

  /** Writes the decoded string and returns its end offset, or -1 if it is invalid. */
  decode(source: Uint8Array, target: Uint8Array, at: number): number {
    if (this.isHuffman) return decodeHuffman(source, this.start, this.end, target, at);
    copyBytes(source, this.start, this.end, target, at);
    return at + this.end - this.start;
  }
}

/** Returns true for a lower-case token, with an optional leading colon for pseudo-headers. */
function isName(bytes: Uint8Array, start: number, end: number): boolean {
  const first = bytes[start] === COLON ? start + 1 : start;
  if (first >= end) return false;
  for (let at = first; at < end; at += 1) {
    if (IS_LOWER_TCHAR[bytes[at] as number] === 0) return false;
  }
  return true;
}

function isValue(bytes: Uint8Array, start: number, end: number): boolean {
  if (start === end) return true;
  for (let at = skipPlainWords(bytes, start, end); at < end; at += 1) {
    if (IS_VALUE[bytes[at] as number] === 0) return false;
  }
  return !isBlank(bytes[start]) && !isBlank(bytes[end - 1]);
}

const IS_LOWER_TCHAR = IS_TCHAR.map((is, byte) => (byte >= 0x41 && byte <= 0x5a ? 0 : is));

/** Lowest value of the first byte for each kind of field representation. */
const INDEXED = 0x80;
const ADDED = 0x40;
const SIZE_UPDATE = 0x20;
const NEVER_INDEXED = 0x10;

/** Limit of the scratch buffer. It exceeds any name and value that a block can contain. */
const SCRATCH_BYTES_MAX = 2 ** 30 - 1;
