/**
 * The receiving half of a stream or CRYPTO stream. Reassembles data in order and delivers each byte
 * once (RFC 9000, section 3.2).
 *
 * If data arrives twice, the first copy is kept even if the second differs. Data is stored as views
 * of the received packets, unless a view would retain a much larger buffer.
 */
import {
  FINAL_SIZE_ERROR,
  FLOW_CONTROL_ERROR,
  NO_ERROR,
  PROTOCOL_VIOLATION,
} from "./transport-error.ts";

interface Segment {
  readonly offset: number;
  readonly bytes: Uint8Array;
}

export class RecvStream {
  readonly id: number;
  /** Flow control limit: the offset up to which the peer may send. */
  maxData: number;
  /** Offset just past the highest byte received. */
  received = 0;
  /** Offset of the next byte to read. */
  readAt = 0;
  /** Final size of the stream, or -1 until it is known. */
  finalSize = -1;
  /** Error code from the peer's RESET_STREAM, or -1 if the stream was not reset. */
  resetCode = -1;
  /** True after `stop`. Further data counts towards flow control but is discarded. */
  isStopped = false;
  readonly #window: number;
  /** Buffered data in ascending order, without overlaps. */
  #segments: Segment[] = [];
  #head = 0;
  /** Bytes already read from the first segment. */
  #headRead = 0;
  #gaps = 0;

  constructor(id: number, window: number) {
    this.id = id;
    this.maxData = window;
    this.#window = window;
  }

  /** Whether a read would return data, the end of the stream or a reset. */
  get isReadable(): boolean {
    if (this.isStopped) return false;
    return this.resetCode >= 0 || this.isAtEnd || this.#firstOffset() === this.readAt;
  }

  /** Whether the entire stream has been read or discarded. */
  get isAtEnd(): boolean {
    return this.finalSize >= 0 && this.readAt === this.finalSize;
  }

  /** Whether the stream needs no more frames from the peer. */
  get isComplete(): boolean {
    return this.resetCode >= 0 || (this.finalSize >= 0 && (this.isStopped || this.isAtEnd));
  }

  /**
   * Adds received data, and may keep a view of it. Returns a transport error code or `NO_ERROR`.
   */
  add(offset: number, bytes: Uint8Array, isFin: boolean): number {
    const end = offset + bytes.length;
    if (end > this.maxData) return FLOW_CONTROL_ERROR;
    const error = this.#noteSize(end, isFin);
    if (error !== NO_ERROR) return error;
    this.received = Math.max(this.received, end);
    if (this.isStopped || this.resetCode >= 0) {
      this.readAt = this.received;
      return NO_ERROR;
    }
    if (bytes.length > 0) this.#insert(offset, bytes);
    const gapsMax = Math.min(GAPS_MAX, GAPS_MIN + this.#window / BYTES_PER_GAP);
    return this.#gaps > gapsMax ? PROTOCOL_VIOLATION : NO_ERROR;
  }

  /** Handles RESET_STREAM. Returns a transport error code or `NO_ERROR`. */
  reset(code: number, finalSize: number): number {
    if (finalSize > this.maxData) return FLOW_CONTROL_ERROR;
    // Ignore the reset if all data had already arrived (RFC 9000, section 3.2).
    const hasAllBytes = this.finalSize >= 0 && this.received === this.finalSize && this.#gaps === 0;
    const error = this.#noteSize(finalSize, true);
    if (error !== NO_ERROR) return error;
    this.received = finalSize;
    if (hasAllBytes || this.resetCode >= 0) return NO_ERROR;
    this.resetCode = code;
    this.#drop();
    return NO_ERROR;
  }

  /** Stops reading and discards buffered data. */
  stop(): void {
    this.isStopped = true;
    this.#drop();
  }

  /** Copies the next contiguous data into `out` and returns the number of bytes copied. */
  read(out: Uint8Array): number {
    let copied = 0;
    while (copied < out.length) {
      const segment = this.#segments[this.#head];
      if (segment === undefined || segment.offset + this.#headRead !== this.readAt) break;
      const rest = segment.bytes.length - this.#headRead;
      const take = Math.min(rest, out.length - copied);
      const from = this.#headRead;
      out.set(segment.bytes.subarray(from, from + take), copied);
      copied += take;
      this.readAt += take;
      this.#headRead += take;
      if (take === rest) this.#shift();
    }
    return copied;
  }

  /**
   * Raises the limit once half of the window is used. Returns whether MAX_STREAM_DATA must be sent.
   */
  grant(): boolean {
    if (this.finalSize >= 0 || this.isStopped) return false;
    if (this.maxData - this.readAt > this.#window / 2) return false;
    this.maxData = this.readAt + this.#window;
    return true;
  }

  #firstOffset(): number {
    const segment = this.#segments[this.#head];
    return segment === undefined ? -1 : segment.offset + this.#headRead;
  }

  #noteSize(end: number, isFin: boolean): number {
    if (this.finalSize >= 0) {
      const isSame = isFin ? end === this.finalSize : end <= this.finalSize;
      return isSame ? NO_ERROR : FINAL_SIZE_ERROR;
    }
    if (!isFin) return NO_ERROR;
    if (end < this.received) return FINAL_SIZE_ERROR;
    this.finalSize = end;
    return NO_ERROR;
  }

  #insert(offset: number, bytes: Uint8Array): void {
    const last = this.#segments.at(-1);
    const lastEnd = last === undefined ? this.readAt : last.offset + last.bytes.length;
    if (offset >= lastEnd && offset >= this.readAt) {
      if (offset > lastEnd) this.#gaps += 1;
      this.#segments.push({ offset, bytes: compact(bytes) });
      return;
    }
    this.#fillGaps(offset, bytes);
  }

  /** Inserts the parts of `bytes` that existing segments do not cover. */
  #fillGaps(offset: number, bytes: Uint8Array): void {
    const end = offset + bytes.length;
    let at = Math.max(offset, this.readAt);
    let index = this.#head;
    while (at < end) {
      let next = this.#segments[index];
      while (next !== undefined && next.offset + next.bytes.length <= at) {
        index += 1;
        next = this.#segments[index];
      }
      const to = Math.min(end, next?.offset ?? end);
      if (to > at) {
        const part = compact(bytes.subarray(at - offset, to - offset));
        this.#segments.splice(index, 0, { offset: at, bytes: part });
        index += 1;
      }
      if (next === undefined) break;
      at = Math.max(to, next.offset + next.bytes.length);
    }
    this.#countGaps();
  }

  #countGaps(): void {
    let gaps = 0;
    let end = this.readAt;
    for (let index = this.#head; index < this.#segments.length; index += 1) {
      const segment = this.#segments[index];
      if (segment === undefined) break;
      if (segment.offset > end) gaps += 1;
      end = segment.offset + segment.bytes.length;
    }
    this.#gaps = gaps;
  }

  #shift(): void {
    this.#segments[this.#head] = EMPTY_SEGMENT;
    this.#head += 1;
    this.#headRead = 0;
    if (this.#head === this.#segments.length) {
      this.#segments.length = 0;
      this.#head = 0;
      this.#gaps = 0;
    } else if (this.#head > COMPACT_SEGMENTS) {
      this.#segments.splice(0, this.#head);
      this.#head = 0;
    }
  }

  #drop(): void {
    this.#segments = [];
    this.#head = 0;
    this.#headRead = 0;
    this.#gaps = 0;
    this.readAt = this.received;
  }
}

/** Copies a view if it covers less than half of its buffer, so that the buffer can be freed. */
function compact(bytes: Uint8Array): Uint8Array {
  return bytes.length * 2 < bytes.buffer.byteLength ? bytes.slice() : bytes;
}

const EMPTY_SEGMENT: Segment = { offset: 0, bytes: new Uint8Array(0) };
/**
 * Maximum number of gaps in a stream, which bounds the overhead that a peer can cause by
 * fragmenting. The limit scales with the window, at one gap per 128 bytes. That is far more than
 * packet loss causes.
 */
const GAPS_MAX = 8_192;
const GAPS_MIN = 16;
const BYTES_PER_GAP = 128;
/** Number of consumed segments above which the array is compacted. Arbitrary. */
const COMPACT_SEGMENTS = 64;
