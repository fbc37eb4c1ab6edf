/**
 * Reads and writes QUIC frames (RFC 9000, section 19, and RFC 9221 for datagrams).
 *
 *     PADDING 00 · PING 01 · IMMEDIATE_ACK 1f · HANDSHAKE_DONE 1e          type only
 *     ACK 02, 03    largest | delay | rangeCount | firstRange | (gap | range)* [03: | ECN counts x3]
 *     RESET_STREAM 04   id | code | finalSize        STOP_SENDING 05   id | code
 *     CRYPTO 06         offset | length | bytes      NEW_TOKEN 07      length | bytes
 *     STREAM 08-0f      id | [04: offset] | [02: length] | bytes       01: FIN
 *     MAX_DATA 10 max · MAX_STREAM_DATA 11 id | max · MAX_STREAMS 12, 13 max
 *     DATA_BLOCKED 14 limit · STREAM_DATA_BLOCKED 15 id | limit · STREAMS_BLOCKED 16, 17 limit
 *     NEW_CONNECTION_ID 18   sequence | retirePriorTo | length u8 | id | resetToken (16)
 *     RETIRE_CONNECTION_ID 19 sequence · PATH_CHALLENGE 1a, PATH_RESPONSE 1b   8 bytes
 *     CONNECTION_CLOSE 1c code | frameType | length | reason · 1d code | length | reason
 *     DATAGRAM 30, 31   [01: length] | bytes
 *
 * Integers are varints unless marked `u8`. One `FrameCursor` is reused for all packets. It exposes
 * the current frame's fields, with byte strings given as offsets into the packet. IMMEDIATE_ACK
 * comes from the ACK frequency draft, which Corrosion nodes use with each other.
 */
import { CONNECTION_ID_BYTES_MAX } from "./packet.ts";
import { FRAME_ENCODING_ERROR, NO_ERROR, PROTOCOL_VIOLATION } from "./transport-error.ts";
import { UNBOUNDED, varintBytes, WireReader, type WireWriter } from "./wire.ts";

/** Frame types. */
export const FRAME = {
  padding: 0x00,
  ping: 0x01,
  ack: 0x02,
  ackEcn: 0x03,
  resetStream: 0x04,
  stopSending: 0x05,
  cryptoData: 0x06,
  newToken: 0x07,
  stream: 0x08,
  streamLast: 0x0f,
  maxData: 0x10,
  maxStreamData: 0x11,
  maxStreamsBidi: 0x12,
  maxStreamsUni: 0x13,
  dataBlocked: 0x14,
  streamDataBlocked: 0x15,
  streamsBlockedBidi: 0x16,
  streamsBlockedUni: 0x17,
  newConnectionId: 0x18,
  retireConnectionId: 0x19,
  pathChallenge: 0x1a,
  pathResponse: 0x1b,
  connectionClose: 0x1c,
  applicationClose: 0x1d,
  handshakeDone: 0x1e,
  immediateAck: 0x1f,
  datagram: 0x30,
  datagramWithLength: 0x31,
} as const;

/** Iterates over the frames of a packet. A field is only valid if the current frame type has it. */
export class FrameCursor {
  type = 0;
  streamId = 0;
  /** Offset of the data in a STREAM or CRYPTO frame. */
  offset = 0;
  /** Start of the frame's data, token, connection ID, path challenge or close reason. */
  dataStart = 0;
  dataEnd = 0;
  isFin = false;
  errorCode = 0;
  finalSize = 0;
  /** The limit in a MAX_* or *_BLOCKED frame. */
  maximum = 0;
  sequence = 0;
  retirePriorTo = 0;
  resetTokenStart = 0;
  /** The type of the frame that caused a transport-level CONNECTION_CLOSE. */
  closedFrameType = 0;
  /** Acknowledged packet numbers as flat (smallest, largest) pairs, highest range first. */
  readonly ackRanges: number[] = [];
  /** The raw ACK delay, before scaling by the peer's `ack_delay_exponent`. */
  ackDelay = 0;
  /** The ECN-CE count of an ACK frame with ECN counts. */
  ecnCongested = 0;
  /** The transport error code if parsing failed, otherwise `NO_ERROR`. */
  failure = NO_ERROR;
  readonly #reader = new WireReader();

  /** Positions the cursor before the first frame of a payload. */
  reset(bytes: Uint8Array, at: number, end: number): void {
    this.#reader.reset(bytes, at, end);
    this.failure = NO_ERROR;
  }

  /** Offset of the next frame. */
  get at(): number {
    return this.#reader.at;
  }

  /**
   * Advances to the next frame. Returns false at the end of the payload or on a malformed frame.
   */
  next(): boolean {
    const reader = this.#reader;
    if (this.failure !== NO_ERROR || reader.remaining === 0) return false;
    const typeAt = reader.at;
    this.type = reader.varint();
    // A frame type must use its shortest encoding (RFC 9000, section 12.4).
    if (reader.at - typeAt !== varintBytes(this.type)) this.failure = PROTOCOL_VIOLATION;
    this.#readFields(reader);
    if (reader.isFailed && this.failure === NO_ERROR) this.failure = FRAME_ENCODING_ERROR;
    return this.failure === NO_ERROR;
  }

  #readFields(reader: WireReader): void {
    const { type } = this;
    if (type >= FRAME.stream && type <= FRAME.streamLast) return this.#readStream(reader);
    switch (type) {
      case FRAME.padding:
        return this.#readPadding(reader);
      case FRAME.ping:
      case FRAME.handshakeDone:
      case FRAME.immediateAck:
        return;
      case FRAME.ack:
      case FRAME.ackEcn:
        return this.#readAck(reader);
      case FRAME.cryptoData:
        this.offset = reader.varint();
        this.#readBytes(reader, reader.varint());
        if (!(this.offset + this.dataEnd - this.dataStart < UNBOUNDED)) this.#reject();
        return;
      case FRAME.newToken:
        this.#readBytes(reader, reader.varint());
        if (this.dataStart === this.dataEnd) this.#reject();
        return;
      case FRAME.maxData:
      case FRAME.dataBlocked:
        this.maximum = reader.varint();
        return;
      case FRAME.maxStreamsBidi:
      case FRAME.maxStreamsUni:
      case FRAME.streamsBlockedBidi:
      case FRAME.streamsBlockedUni:
        this.maximum = reader.varint();
        if (this.maximum > STREAMS_MAX) this.#reject();
        return;
      case FRAME.pathChallenge:
      case FRAME.pathResponse:
        return this.#readBytes(reader, PATH_DATA_BYTES);
      case FRAME.datagram:
        return this.#readBytes(reader, reader.remaining);
      case FRAME.datagramWithLength:
        return this.#readBytes(reader, reader.varint());
      default:
        return this.#readRareFields(reader);
    }
  }

  #readRareFields(reader: WireReader): void {
    switch (this.type) {
      case FRAME.resetStream:
        this.streamId = reader.varint();
        this.errorCode = reader.varint();
        this.finalSize = reader.varint();
        return;
      case FRAME.stopSending:
        this.streamId = reader.varint();
        this.errorCode = reader.varint();
        return;
      case FRAME.maxStreamData:
      case FRAME.streamDataBlocked:
        this.streamId = reader.varint();
        this.maximum = reader.varint();
        return;
      case FRAME.newConnectionId:
        return this.#readConnectionId(reader);
      case FRAME.retireConnectionId:
        this.sequence = reader.varint();
        return;
      case FRAME.connectionClose:
        this.errorCode = reader.varint();
        this.closedFrameType = reader.varint();
        return this.#readBytes(reader, reader.varint());
      case FRAME.applicationClose:
        this.errorCode = reader.varint();
        return this.#readBytes(reader, reader.varint());
      default:
        this.#reject();
    }
  }

  /** Reads consecutive one-byte PADDING frames as a single frame. */
  #readPadding(reader: WireReader): void {
    const { bytes, end } = reader;
    let { at } = reader;
    while (at < end && bytes[at] === 0) at += 1;
    reader.at = at;
  }

  #readStream(reader: WireReader): void {
    const { type } = this;
    this.streamId = reader.varint();
    this.offset = (type & STREAM_HAS_OFFSET) === 0 ? 0 : reader.varint();
    this.isFin = (type & STREAM_HAS_FIN) !== 0;
    this.#readBytes(reader, (type & STREAM_HAS_LENGTH) === 0 ? reader.remaining : reader.varint());
    if (!(this.offset + this.dataEnd - this.dataStart < UNBOUNDED)) this.#reject();
  }

  #readAck(reader: WireReader): void {
    const { ackRanges } = this;
    ackRanges.length = 0;
    let largest = reader.varint();
    this.ackDelay = reader.varint();
    let rest = reader.varint();
    for (;;) {
      const smallest = largest - reader.varint();
      // We never send a packet number above the safe integer range.
      if (reader.isFailed || smallest < 0 || largest >= UNBOUNDED) return this.#reject();
      ackRanges.push(smallest, largest);
      if (rest === 0) break;
      rest -= 1;
      largest = smallest - reader.varint() - 2;
    }
    if (this.type !== FRAME.ackEcn) return;
    reader.varint();
    reader.varint();
    this.ecnCongested = reader.varint();
  }

  #readConnectionId(reader: WireReader): void {
    this.sequence = reader.varint();
    this.retirePriorTo = reader.varint();
    const length = reader.u8();
    this.#readBytes(reader, length);
    this.resetTokenStart = reader.skip(RESET_TOKEN_BYTES);
    if (length < 1 || length > CONNECTION_ID_BYTES_MAX) this.#reject();
    if (this.retirePriorTo > this.sequence) this.#reject();
  }

  #readBytes(reader: WireReader, byteCount: number): void {
    this.dataStart = reader.skip(byteCount);
    this.dataEnd = reader.at;
  }

  #reject(): void {
    this.failure = FRAME_ENCODING_ERROR;
  }
}

/** Returns whether a frame of this type requires an acknowledgement (RFC 9002, section 2). */
export function isAckEliciting(type: number): boolean {
  const isSilent = type === FRAME.padding || type === FRAME.ack || type === FRAME.ackEcn;
  return !isSilent && type !== FRAME.connectionClose && type !== FRAME.applicationClose;
}

/** Returns the size of a STREAM frame's header, including its length field. */
export function streamFrameOverhead(streamId: number, offset: number, length: number): number {
  const offsetBytes = offset === 0 ? 0 : varintBytes(offset);
  return 1 + varintBytes(streamId) + offsetBytes + varintBytes(length);
}

/** The header fields of a STREAM frame. */
interface StreamFrameHead {
  readonly streamId: number;
  readonly offset: number;
  readonly length: number;
  readonly isFin: boolean;
}

/** Writes the header of a STREAM frame, always with a length field. */
export function writeStreamHead(writer: WireWriter, head: StreamFrameHead): void {
  const fin = head.isFin ? STREAM_HAS_FIN : 0;
  const offset = head.offset === 0 ? 0 : STREAM_HAS_OFFSET;
  writer.u8(FRAME.stream | STREAM_HAS_LENGTH | offset | fin);
  writer.varint(head.streamId);
  if (head.offset !== 0) writer.varint(head.offset);
  writer.varint(head.length);
}

/** Writes the header of a CRYPTO frame. */
export function writeCrypto(writer: WireWriter, offset: number, length: number): void {
  writer.u8(FRAME.cryptoData);
  writer.varint(offset);
  writer.varint(length);
}

/**
 * Writes a frame that consists of one to three integers: RESET_STREAM, STOP_SENDING, MAX_*,
 * *_BLOCKED or RETIRE_CONNECTION_ID.
 */
export function writeIntegers(
  writer: WireWriter,
  type: number,
  ...values: readonly number[]
): void {
  writer.u8(type);
  for (const value of values) writer.varint(value);
}

/** Writes a PATH_CHALLENGE or PATH_RESPONSE frame with its 8 bytes of data. */
export function writePath(writer: WireWriter, type: number, data: Uint8Array): void {
  writer.u8(type);
  writer.copy(data);
}

/** Writes a DATAGRAM frame with a length field. */
export function writeDatagram(writer: WireWriter, bytes: Uint8Array): void {
  writer.u8(FRAME.datagramWithLength);
  writer.varint(bytes.length);
  writer.copy(bytes);
}

/** The fields of a NEW_CONNECTION_ID frame. */
export interface OfferedId {
  readonly sequence: number;
  readonly retirePriorTo: number;
  readonly id: Uint8Array;
  readonly resetToken: Uint8Array;
}

export function writeNewConnectionId(writer: WireWriter, offer: OfferedId): void {
  writer.u8(FRAME.newConnectionId);
  writer.varint(offer.sequence);
  writer.varint(offer.retirePriorTo);
  writer.u8(offer.id.length);
  writer.copy(offer.id);
  writer.copy(offer.resetToken);
}

/** The fields of a CONNECTION_CLOSE frame. */
export interface CloseFrame {
  /** True if `errorCode` is an application error code, false if it is a transport error code. */
  readonly isApplication: boolean;
  readonly errorCode: number;
  /** The type of the frame that caused a transport error, or 0 if unknown. */
  readonly frameType: number;
  readonly reason: Uint8Array;
}

/** Writes a transport or application CONNECTION_CLOSE frame. */
export function writeClose(writer: WireWriter, close: CloseFrame): void {
  writer.u8(close.isApplication ? FRAME.applicationClose : FRAME.connectionClose);
  writer.varint(close.errorCode);
  if (!close.isApplication) writer.varint(close.frameType);
  writer.varint(close.reason.length);
  writer.copy(close.reason);
}

/**
 * Writes an ACK frame with as many of the highest ranges as fit in `bytesMax`. `ranges` has the
 * layout of `FrameCursor.ackRanges`. Returns false and writes nothing if no range fits.
 */
export function writeAck(
  writer: WireWriter,
  ack: { readonly ranges: readonly number[]; readonly delay: number; readonly bytesMax: number },
): boolean {
  const { ranges } = ack;
  const smallest = ranges[0] ?? 0;
  let largest = ranges[1] ?? 0;
  const first = largest - smallest;
  let bytes = 3 + varintBytes(largest) + varintBytes(ack.delay) + varintBytes(first);
  if (bytes > ack.bytesMax) return false;
  let count = 1;
  let below = smallest;
  for (; count * 2 < ranges.length; count += 1) {
    const nextSmallest = ranges[count * 2] ?? 0;
    const nextLargest = ranges[count * 2 + 1] ?? 0;
    bytes += varintBytes(below - nextLargest - 2) + varintBytes(nextLargest - nextSmallest);
    if (bytes > ack.bytesMax) break;
    below = nextSmallest;
  }
  writer.u8(FRAME.ack);
  writer.varint(largest);
  writer.varint(ack.delay);
  writer.varint(count - 1);
  writer.varint(first);
  below = smallest;
  for (let index = 1; index < count; index += 1) {
    largest = ranges[index * 2 + 1] ?? 0;
    writer.varint(below - largest - 2);
    below = ranges[index * 2] ?? 0;
    writer.varint(largest - below);
  }
  return true;
}

/** Size of a stateless reset token (RFC 9000, section 10.3). */
export const RESET_TOKEN_BYTES = 16;
/** Size of the data in PATH_CHALLENGE and PATH_RESPONSE. */
const PATH_DATA_BYTES = 8;
const STREAM_HAS_FIN = 0x01;
const STREAM_HAS_LENGTH = 0x02;
const STREAM_HAS_OFFSET = 0x04;
/**
 * Maximum stream count. With more, stream IDs would not fit in a varint (RFC 9000, section 4.6).
 */
const STREAMS_MAX = 2 ** 60;
