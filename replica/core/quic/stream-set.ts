/**
 * Manages all streams of a connection: their lifecycle, flow control and frames (RFC 9000, sections
 * 2 to 4).
 *
 * Flow control uses fixed windows, which limit the unread bytes per stream and per connection and
 * the number of unfinished peer streams. Writes are accepted only up to about one congestion
 * window. The owner queues and prioritizes the rest.
 *
 * In a stream ID, bit 0 is set for server-initiated streams and bit 1 for unidirectional ones.
 */
import { FRAME, streamFrameOverhead, writeIntegers, writeStreamHead } from "./frames.ts";
import { PeerStreams } from "./peer-streams.ts";
import { RecvStream } from "./recv-stream.ts";
import { SendStream } from "./send-stream.ts";
import {
  FLOW_CONTROL_ERROR,
  NO_ERROR,
  STREAM_LIMIT_ERROR,
  STREAM_STATE_ERROR,
} from "./transport-error.ts";
import type { TransportParameters } from "./transport-parameters.ts";
import type { WireWriter } from "./wire.ts";

/** A stream's two halves. A half is null if the stream type lacks it or it has finished. */
interface Stream {
  readonly id: number;
  send: SendStream | null;
  recv: RecvStream | null;
}

/** Returned by `write` for a reset, stopped or finished stream, and by `read` for a reset one. */
export const STREAM_BROKEN = -1;

export class StreamSet {
  /** Bytes that have been written but never sent. */
  unsentBytes = 0;
  /** Whether the last `read` reached the end of its stream. */
  readIsFin = false;
  readonly #isClient: boolean;
  readonly #local: TransportParameters;
  readonly #streams = new Map<number, Stream>();
  /** Peer-initiated streams: bidirectional, then unidirectional. */
  readonly #peerStreams: readonly [PeerStreams, PeerStreams];
  /** Cumulative number of streams that the peer allows us: bidirectional, then unidirectional. */
  readonly #creditStreams: [number, number] = [0, 0];
  readonly #openedStreams: [number, number] = [0, 0];
  #peer: TransportParameters | null = null;
  /** Connection-level receive limit. The next two fields count the bytes received and consumed. */
  #maxData: number;
  #received = 0;
  #consumed = 0;
  /** Connection-level send limit granted by the peer. */
  #peerMaxData = 0;
  #written = 0;
  readonly #readable = new Set<number>();
  #urgent: SendStream[] = [];
  #bulk: SendStream[] = [];
  /** Pending control frames. The stream ID is 0 for connection-level frames. */
  readonly #control = new Map<string, { readonly type: number; readonly id: number }>();

  constructor(isClient: boolean, local: TransportParameters) {
    this.#isClient = isClient;
    this.#local = local;
    this.#maxData = local.initialMaxData;
    this.#peerStreams = [
      new PeerStreams(local.initialMaxStreamsBidi),
      new PeerStreams(local.initialMaxStreamsUni),
    ];
  }

  /** Applies the limits in the peer's transport parameters. */
  start(peer: TransportParameters): void {
    this.#peer = peer;
    this.#peerMaxData = peer.initialMaxData;
    this.#creditStreams[0] = peer.initialMaxStreamsBidi;
    this.#creditStreams[1] = peer.initialMaxStreamsUni;
  }

  /**
   * Returns how many more streams may be opened. `kind` is 0 for bidirectional, 1 for
   * unidirectional.
   */
  left(kind: 0 | 1): number {
    return Math.max(0, this.#creditStreams[kind] - this.#openedStreams[kind]);
  }

  /** Opens a stream and returns its ID, or -1 if the peer's stream limit is reached. */
  open(kind: 0 | 1): number {
    if (this.#peer === null || this.left(kind) === 0) return -1;
    const id = this.#openedStreams[kind] * 4 + kind * UNI_BIT + (this.#isClient ? 0 : 1);
    this.#openedStreams[kind] += 1;
    this.#create(id);
    return id;
  }

  /** Returns the IDs of the readable streams, in the order in which they became readable. */
  readable(): IterableIterator<number> {
    return this.#readable.values();
  }

  /** Returns whether the given stream is readable or, without an ID, whether any stream is. */
  isReadable(id?: number): boolean {
    return id === undefined ? this.#readable.size > 0 : this.#readable.has(id);
  }

  /** Whether there are frames to send. */
  get hasPending(): boolean {
    return this.#urgent.length > 0 || this.#bulk.length > 0 || this.#control.size > 0;
  }

  /** Gives a stream priority over non-urgent streams. Call this before the first write. */
  markUrgent(id: number): void {
    const send = this.#streams.get(id)?.send;
    if (send) send.isUrgent = true;
  }

  /**
   * Writes as much of `bytes` as flow control and `budget` allow, and returns the number accepted.
   * FIN takes effect only if all bytes were accepted. The caller must not modify `bytes`
   * afterwards.
   */
  write(id: number, bytes: Uint8Array, end: { isFin: boolean; budget: number }): number {
    const send = this.#streams.get(id)?.send;
    if (!send || send.resetCode >= 0 || send.isEnded) return STREAM_BROKEN;
    const room = Math.min(
      send.maxData - send.written,
      this.#peerMaxData - this.#written,
      Math.max(0, end.budget - this.unsentBytes),
    );
    const taken = Math.min(bytes.length, room);
    if (taken > 0) {
      send.write(taken === bytes.length ? bytes : bytes.subarray(0, taken));
      this.#written += taken;
      this.unsentBytes += taken;
    }
    if (end.isFin && taken === bytes.length) send.finish();
    this.#enqueue(send);
    return taken;
  }

  /**
   * Copies a stream's next data into `out`, returns the number of bytes and sets `readIsFin`.
   * Returns `STREAM_BROKEN` once if the peer has reset the stream.
   */
  read(id: number, out: Uint8Array): number {
    this.readIsFin = false;
    const stream = this.#streams.get(id);
    const recv = stream?.recv;
    if (!stream || !recv) return 0;
    if (recv.resetCode >= 0) {
      stream.recv = null;
      this.#settle(stream);
      return STREAM_BROKEN;
    }
    const bytes = recv.read(out);
    this.#consume(bytes);
    this.readIsFin = recv.isAtEnd;
    if (recv.isAtEnd) stream.recv = null;
    else if (recv.grant()) this.#queueControlFrame(FRAME.maxStreamData, id);
    if (!recv.isReadable || recv.isAtEnd) this.#readable.delete(id);
    this.#settle(stream);
    return bytes;
  }

  /** Aborts sending and queues a RESET_STREAM frame. */
  reset(id: number, code: number): void {
    const send = this.#streams.get(id)?.send;
    if (!send?.reset(code)) return;
    this.unsentBytes -= send.written - send.sent;
    this.#queueControlFrame(FRAME.resetStream, id);
  }

  /** Aborts reading and queues a STOP_SENDING frame. */
  stop(id: number): void {
    const stream = this.#streams.get(id);
    const recv = stream?.recv;
    if (!stream || !recv || recv.isStopped) return;
    const before = recv.readAt;
    recv.stop();
    this.#consume(recv.readAt - before);
    this.#readable.delete(id);
    if (!recv.isComplete) this.#queueControlFrame(FRAME.stopSending, id);
    this.#settle(stream);
  }

  // ------------------------------------------------------------------ incoming frames

  /** Handles a STREAM frame. Returns a transport error code or `NO_ERROR`. */
  onStream(id: number, offset: number, frame: { bytes: Uint8Array; isFin: boolean }): number {
    const found = this.#receiving(id);
    if (typeof found === "number") return found;
    const recv = found.recv;
    if (recv === null) return NO_ERROR;
    const received = recv.received;
    const readAt = recv.readAt;
    const error = recv.add(offset, frame.bytes, frame.isFin);
    if (error !== NO_ERROR) return error;
    return this.#noteReceived(found, recv, { received, readAt });
  }

  onReset(id: number, code: number, finalSize: number): number {
    const found = this.#receiving(id);
    if (typeof found === "number") return found;
    const recv = found.recv;
    if (recv === null) return NO_ERROR;
    const received = recv.received;
    const readAt = recv.readAt;
    const error = recv.reset(code, finalSize);
    if (error !== NO_ERROR) return error;
    return this.#noteReceived(found, recv, { received, readAt });
  }

  /** Handles STOP_SENDING by resetting the stream, which discards its unsent data. */
  onStopSending(id: number, code: number): number {
    const found = this.#sending(id);
    if (typeof found === "number") return found;
    this.reset(id, code);
    return NO_ERROR;
  }

  onMaxStreamData(id: number, maximum: number): number {
    const found = this.#sending(id);
    if (typeof found === "number") return found;
    if (found.send) found.send.maxData = Math.max(found.send.maxData, maximum);
    return NO_ERROR;
  }

  /** Handles STREAM_DATA_BLOCKED, which only requires validating the stream ID. */
  onStreamDataBlocked(id: number): number {
    const found = this.#receiving(id);
    return typeof found === "number" ? found : NO_ERROR;
  }

  onMaxData(maximum: number): void {
    this.#peerMaxData = Math.max(this.#peerMaxData, maximum);
  }

  onMaxStreams(kind: 0 | 1, maximum: number): void {
    this.#creditStreams[kind] = Math.max(this.#creditStreams[kind], maximum);
  }

  // ------------------------------------------------------------------ outgoing frames

  /**
   * Writes pending frames up to offset `end`. Appends four numbers per frame to `frames`, which are
   * the arguments for a later call to `acked` or `lost`.
   */
  writeFrames(writer: WireWriter, end: number, frames: number[]): void {
    for (const [key, { type, id }] of this.#control) {
      if (end - writer.at < CONTROL_BYTES_MAX) return;
      this.#control.delete(key);
      if (this.#writeControl(writer, type, id)) frames.push(type, id, 0, 0);
    }
    this.#writeStreams(writer, end, frames);
  }

  /** Handles the acknowledgement of a frame that we sent. */
  acked(type: number, id: number, offset: number, length: number): void {
    const stream = this.#streams.get(id);
    const send = stream?.send;
    if (!stream || !send) return;
    if (type === FRAME.stream) send.acked(offset, length >> 1, (length & 1) === 1);
    else if (type === FRAME.resetStream) send.isResetAcked = true;
    if (!send.isDone) return;
    stream.send = null;
    this.#settle(stream);
  }

  /** Queues a lost frame for retransmission. */
  lost(type: number, id: number, offset: number, length: number): void {
    if (type !== FRAME.stream) {
      this.#queueControlFrame(type, id);
      return;
    }
    const send = this.#streams.get(id)?.send;
    if (!send) return;
    send.lost(offset, length >> 1, (length & 1) === 1);
    this.#enqueue(send);
  }

  #writeControl(writer: WireWriter, type: number, id: number): boolean {
    const stream = this.#streams.get(id);
    switch (type) {
      case FRAME.maxData:
        writeIntegers(writer, type, this.#maxData);
        return true;
      case FRAME.maxStreamsBidi:
      case FRAME.maxStreamsUni:
        writeIntegers(
          writer,
          type,
          this.#peerStreams[type === FRAME.maxStreamsUni ? 1 : 0].granted,
        );
        return true;
      case FRAME.maxStreamData:
        // A stream whose final size is known needs no more credit.
        if (!stream?.recv || stream.recv.finalSize >= 0) return false;
        writeIntegers(writer, type, id, stream.recv.maxData);
        return true;
      case FRAME.resetStream:
        if (!stream?.send || stream.send.resetCode < 0) return false;
        writeIntegers(writer, type, id, stream.send.resetCode, stream.send.sent);
        return true;
      default:
        if (!stream?.recv || stream.recv.isComplete) return false;
        writeIntegers(writer, FRAME.stopSending, id, 0);
        return true;
    }
  }

  #writeStreams(writer: WireWriter, end: number, frames: number[]): void {
    for (;;) {
      const queue = this.#urgent.length > 0 ? this.#urgent : this.#bulk;
      const send = queue[0];
      if (send === undefined) return;
      const room = end - writer.at - streamFrameOverhead(send.id, send.written, end - writer.at);
      if (room < STREAM_ROOM_MIN) return;
      queue.shift();
      send.isQueued = false;
      const sentBefore = send.sent;
      if (!send.take(room)) continue;
      this.unsentBytes -= send.sent - sentBefore;
      const { frameOffset, frameLength, frameIsFin } = send;
      const head = {
        streamId: send.id,
        offset: frameOffset,
        length: frameLength,
        isFin: frameIsFin,
      };
      writeStreamHead(writer, head);
      send.copyFrame(writer);
      frames.push(FRAME.stream, send.id, frameOffset, frameLength * 2 + (frameIsFin ? 1 : 0));
      this.#enqueue(send);
    }
  }

  // ------------------------------------------------------------------ bookkeeping

  #create(id: number): Stream {
    const peer = this.#peer;
    const isOurs = this.#isOurs(id);
    const isUni = (id & UNI_BIT) !== 0;
    let credit = 0;
    let window = 0;
    if (isUni) {
      credit = peer?.initialMaxStreamDataUni ?? 0;
      window = this.#local.initialMaxStreamDataUni;
    } else if (isOurs) {
      credit = peer?.initialMaxStreamDataBidiRemote ?? 0;
      window = this.#local.initialMaxStreamDataBidiLocal;
    } else {
      credit = peer?.initialMaxStreamDataBidiLocal ?? 0;
      window = this.#local.initialMaxStreamDataBidiRemote;
    }
    const stream: Stream = {
      id,
      send: isOurs || !isUni ? new SendStream(id, credit) : null,
      recv: !isOurs || !isUni ? new RecvStream(id, window) : null,
    };
    this.#streams.set(id, stream);
    return stream;
  }

  /**
   * Looks up the stream for a frame about incoming data. Returns the stream, an error code, or
   * `NO_ERROR` if the stream has closed.
   */
  #receiving(id: number): Stream | number {
    if ((id & UNI_BIT) !== 0 && this.#isOurs(id)) return STREAM_STATE_ERROR;
    return this.#find(id);
  }

  /** Like `#receiving`, but for a frame about outgoing data. */
  #sending(id: number): Stream | number {
    if ((id & UNI_BIT) !== 0 && !this.#isOurs(id)) return STREAM_STATE_ERROR;
    return this.#find(id);
  }

  #find(id: number): Stream | number {
    const stream = this.#streams.get(id);
    if (stream !== undefined) return stream;
    if (!Number.isSafeInteger(id)) return STREAM_LIMIT_ERROR;
    const kind = (id & UNI_BIT) === 0 ? 0 : 1;
    const index = Math.floor(id / 4);
    if (this.#isOurs(id)) {
      return index < this.#openedStreams[kind] ? NO_ERROR : STREAM_STATE_ERROR;
    }
    const arrival = this.#peerStreams[kind].arrive(index);
    if (arrival === "opens") return this.#create(id);
    return arrival === "over" ? NO_ERROR : STREAM_LIMIT_ERROR;
  }

  #noteReceived(
    stream: Stream,
    recv: RecvStream,
    before: { readonly received: number; readonly readAt: number },
  ): number {
    this.#received += recv.received - before.received;
    if (this.#received > this.#maxData) return FLOW_CONTROL_ERROR;
    this.#consume(recv.readAt - before.readAt);
    if (recv.isReadable) this.#readable.add(stream.id);
    this.#settle(stream);
    return NO_ERROR;
  }

  #consume(bytes: number): void {
    this.#consumed += bytes;
    const window = this.#local.initialMaxData;
    if (bytes === 0 || this.#maxData - this.#consumed > window / 2) return;
    this.#maxData = this.#consumed + window;
    this.#queueControlFrame(FRAME.maxData, 0);
  }

  /** Removes a stream once both of its halves have finished. */
  #settle(stream: Stream): void {
    const { id } = stream;
    if (stream.recv?.isStopped === true && stream.recv.isComplete) stream.recv = null;
    if (stream.recv === null) this.#readable.delete(id);
    if (stream.send !== null || stream.recv !== null) return;
    if (!this.#streams.delete(id) || this.#isOurs(id)) return;
    const kind = (id & UNI_BIT) === 0 ? 0 : 1;
    this.#peerStreams[kind].close();
    if (!this.#peerStreams[kind].grant()) return;
    this.#queueControlFrame(kind === 0 ? FRAME.maxStreamsBidi : FRAME.maxStreamsUni, 0);
  }

  #queueControlFrame(type: number, id: number): void {
    this.#control.set(`${type} ${id}`, { type, id });
  }

  #enqueue(send: SendStream): void {
    if (send.isQueued || !send.hasPending) return;
    send.isQueued = true;
    (send.isUrgent ? this.#urgent : this.#bulk).push(send);
  }

  #isOurs(id: number): boolean {
    return (id & 1) === (this.#isClient ? 0 : 1);
  }
}

const UNI_BIT = 2;
/** Maximum size of a stream control frame: a RESET_STREAM with 8-byte varints. */
const CONTROL_BYTES_MAX = 25;
/** Minimum free space in a packet for which another STREAM frame is worthwhile. */
const STREAM_ROOM_MIN = 16;
