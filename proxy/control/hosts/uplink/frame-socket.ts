/**
 * Sends and receives JSON messages on a socket, each after its length as a 32-bit big-endian integer.
 * The reader takes one message at a time, so a peer that sends faster is stopped by TCP's flow control.
 */
import type { Duplex } from "node:stream";

/** Enough for a machine with 100 services and several hundred checks. */
export const FRAME_BYTES_MAX = 128 * 1024;

export interface Frame {
  readonly value: unknown;
  readonly bytes: number;
}

export class FrameSocket<Sent> {
  readonly #socket: Duplex;
  /** The length of the message whose header has been read. */
  #length: number | null = null;

  /** `onReadable` is called when `read` may have a message. */
  constructor(socket: Duplex, onReadable: () => void) {
    this.#socket = socket;
    socket.on("readable", onReadable);
  }

  /** Returns the next message, or null if none is complete. A malformed message destroys the socket. */
  read(): Frame | null {
    if (this.#socket.destroyed) return null;
    this.#length ??= this.#take(4)?.readUInt32BE() ?? null;
    const bytes = this.#length;
    if (bytes === null) return null;
    if (bytes === 0 || bytes > FRAME_BYTES_MAX) return this.#fail(`a message has ${bytes} bytes`);
    const body = this.#take(bytes);
    if (body === null) return null;
    this.#length = null;
    try {
      return { value: JSON.parse(body.toString()), bytes };
    } catch (error) {
      if (error instanceof SyntaxError) return this.#fail("a message is not JSON");
      throw error;
    }
  }

  /** Returns false, and sends nothing, if the message is too large. */
  send(message: Sent): boolean {
    const frame = Buffer.from(`\0\0\0\0${JSON.stringify(message)}`);
    if (frame.length - 4 > FRAME_BYTES_MAX) return false;
    frame.writeUInt32BE(frame.length - 4);
    if (this.#socket.writableLength > UNSENT_BYTES_MAX) this.#fail("the peer does not read");
    else if (this.#socket.writable) this.#socket.write(frame);
    return true;
  }

  /** After the end of the stream, Node returns the remaining bytes even if they are too few. */
  #take(bytes: number): Buffer | null {
    const chunk = this.#socket.read(bytes) as Buffer | null;
    return chunk?.length === bytes ? chunk : null;
  }

  #fail(reason: string): null {
    this.#socket.destroy(new Error(reason));
    return null;
  }
}

const UNSENT_BYTES_MAX = 1024 * 1024;
