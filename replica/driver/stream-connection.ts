/** Presents the frames of a QUIC stream as a byte stream, on which Node's HTTP/2 client and server can run. */
import { Duplex } from "node:stream";
import type { BiStream } from "../types.ts";

export class StreamConnection extends Duplex {
  readonly #stream: BiStream;
  /** QUIC needs up to 30 s to notice that a peer has died. */
  readonly #silence = setTimeout(() => this.destroy(), SILENCE_MS).unref();
  #resume: (() => void) | null = null;

  /** The caller must pass the stream's frames to `receive`. */
  constructor(stream: BiStream) {
    super({ allowHalfOpen: false });
    this.#stream = stream;
    stream.onBroken(() => this.destroy());
  }

  /** Returns a promise while the reader applies backpressure. */
  receive(frame: Uint8Array | null): void | Promise<void> {
    if (this.destroyed) return;
    this.#silence.refresh();
    // The transport reuses the memory of a frame.
    if (this.push(frame && Buffer.from(frame)) || frame === null) return;
    return new Promise((resolve) => (this.#resume = resolve));
  }

  override _read(): void {
    this.#resume?.();
    this.#resume = null;
  }

  override _writev(parts: { chunk: Buffer }[], acknowledge: () => void): void {
    const frame = Buffer.concat(parts.map(({ chunk }) => chunk));
    this.#stream.send(frame).then(acknowledge, () => this.destroy());
  }

  override _final(done: () => void): void {
    this.#stream.finish();
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    clearTimeout(this.#silence);
    // After FIN, a reset could overtake the last response.
    if (this.writableFinished) setTimeout(() => this.#stream.abort(), SILENCE_MS).unref();
    else this.#stream.abort();
    this._read();
    done(error);
  }
}

/** Time without a frame after which either end closes a connection. */
export const SILENCE_MS = 10_000;
