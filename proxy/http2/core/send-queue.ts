/**
 * Bodies on their way out: as far as the windows of stream and connection go, and the network takes them.
 * Streams that have more than that wait in line, and send a frame each in their turn, so that a large
 * download does not hold up a small one.
 */
import type { BodyRange, FrameOutput } from "./frame-output.ts";
import { FRAME_BYTES_MAX, WINDOW_BYTES, WINDOW_BYTES_LIMIT } from "./frames.ts";
import type { Stream } from "./stream.ts";

/** The sending side of one session. */
export class SendQueue {
  readonly #output: FrameOutput;
  /** Has `output` written, if the network takes it. */
  readonly #write: () => void;
  /** Of the connection. */
  #window = WINDOW_BYTES;
  /** Streams that wait for the connection; those that wait for their own window are not in it. */
  #line: Stream[] = [];
  /** Whose turn it is. */
  #served: Stream | null = null;
  /** How much it may send in it while others wait. */
  #turnBytes = 0;

  constructor(output: FrameOutput, write: () => void) {
    this.#output = output;
    this.#write = write;
  }

  /** Sends what there is room for, and answers where it stopped; the rest gets its turn later. */
  send(stream: Stream, { bytes, start, end }: BodyRange, isLast: boolean): number {
    const isServed = this.#served === stream;
    let at = start;
    const mayBegin = isServed || this.#line.length === 0;
    const stop = isServed && this.#line.length > 0 ? Math.min(end, start + this.#turnBytes) : end;
    while (mayBegin && at < stop) {
      const room = this.#isBehind() ? 0 : Math.min(stream.sendWindow, this.#window);
      const length = Math.min(FRAME_BYTES_MAX, room, stop - at);
      if (length <= 0) break;
      this.#output.data(
        stream.id,
        { bytes, start: at, end: at + length },
        isLast && at + length === end,
      );
      stream.sendWindow -= length;
      this.#window -= length;
      at += length;
    }
    if (isServed) this.#turnBytes -= at - start;
    if (start === end && isLast) this.#output.data(stream.id, { bytes, start, end }, true);
    if (at < end) this.#wait(stream);
    else stream.isWaiting = false;
    return at;
  }

  /** The stream's window grows, or shrinks; false = beyond what a window may be. */
  widen(stream: Stream, bytes: number): boolean {
    const wasShut = stream.sendWindow <= 0;
    stream.sendWindow += bytes;
    if (wasShut && stream.sendWindow > 0 && stream.isWaiting && !this.#line.includes(stream)) {
      this.#line.push(stream);
    }
    return stream.sendWindow <= WINDOW_BYTES_LIMIT;
  }

  /** The same for the connection. */
  widenAll(bytes: number): boolean {
    this.#window += bytes;
    return this.#window <= WINDOW_BYTES_LIMIT;
  }

  /** Lets streams go on in turn while there is room. */
  serve(): void {
    if (this.#served !== null) return;
    while (this.#line.length > 0 && this.#window > 0 && !this.#isBehind()) {
      const stream = this.#line.shift() as Stream;
      this.#served = stream;
      this.#turnBytes = FRAME_BYTES_MAX;
      stream.isWaiting = false;
      stream.receiver.mayGoOn();
      this.#served = null;
    }
  }

  remove(stream: Stream): void {
    if (!stream.isWaiting) return;
    stream.isWaiting = false;
    this.#line = this.#line.filter((other) => other !== stream);
  }

  /** The network has not taken what was written, and as much again waits. */
  #isBehind(): boolean {
    if (this.#output.isFull) this.#write();
    return this.#output.isFull;
  }

  #wait(stream: Stream): void {
    if (stream.isWaiting) return;
    stream.isWaiting = true;
    if (stream.sendWindow > 0) this.#line.push(stream);
  }
}
