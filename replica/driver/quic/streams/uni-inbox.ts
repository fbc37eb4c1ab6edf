/**
 * Receives the unidirectional streams of one connection. Collects each stream's frames and delivers
 * them together after FIN.
 *
 * Unfinished streams are limited in number, in size and in total size. A stream that exceeds a
 * limit is aborted with STOP_SENDING and counted. Other streams are not affected.
 */
import { READING, type EngineConnection } from "../backends/engine.ts";
import { FrameReader } from "./frame-reader.ts";
import type { TransportLimits } from "../options.ts";
import type { TransportStats } from "../stats.ts";

interface UniStream {
  readonly reader: FrameReader;
  readonly frames: Uint8Array[];
  receivedBytes: number;
}

/** Parameters for reading one stream. */
interface UniRead {
  /** Reusable buffer for one read. */
  readonly scratch: Buffer;
  readonly budgetBytes: number;
  readonly deliver: (frames: readonly Uint8Array[]) => void;
}

export class UniInbox {
  readonly #streams = new Map<number, UniStream>();
  readonly #limits: TransportLimits;
  readonly #stats: TransportStats;
  /** Bytes received on unfinished streams. */
  #bufferedBytes = 0;

  constructor(limits: TransportLimits, stats: TransportStats) {
    this.#limits = limits;
    this.#stats = stats;
  }

  /** Reads the available data of stream `id`. Returns the number of bytes read. */
  read(native: EngineConnection, id: number, request: UniRead): number {
    let total = 0;
    while (total < request.budgetBytes) {
      let part: [number, boolean] | null;
      try {
        part = native.streamRecv(id, request.scratch);
      } catch (thrown) {
        if (!(thrown instanceof Error)) throw thrown;
        this.#abort(id);
        break;
      }
      if (part === null) break;
      const [length, isEnd] = part;
      total += length;
      const stream = this.#take(id, request.scratch.subarray(0, length), isEnd);
      if (stream === null) {
        this.#abort(id);
        stopSending(native, id);
        break;
      }
      if (!isEnd) continue;
      this.#forget(id);
      for (const frame of stream.frames) this.#stats.uniBytesReceived += frame.length;
      request.deliver(stream.frames);
      break;
    }
    return total;
  }

  /** Appends data to a stream. Returns null if the stream must be aborted. */
  #take(id: number, bytes: Uint8Array, isEnd: boolean): UniStream | null {
    let stream = this.#streams.get(id);
    if (stream === undefined) {
      const { frameBytesMax, uniStreamBytesMax, uniUnfinishedMax } = this.#limits;
      if (this.#streams.size >= uniUnfinishedMax) return null;
      const reader = new FrameReader({ frameBytesMax, streamBytesMax: uniStreamBytesMax });
      stream = { reader, frames: [], receivedBytes: 0 };
      this.#stats.uniStreamsAccepted += 1;
      this.#streams.set(id, stream);
    }
    stream.receivedBytes += bytes.length;
    this.#bufferedBytes += bytes.length;
    if (this.#bufferedBytes > this.#limits.uniBytesMax) return null;
    // Empty frames use memory but have no payload, so also limit the size including length
    // prefixes.
    if (stream.receivedBytes > this.#limits.uniStreamBytesMax * 2) return null;
    if (!stream.reader.push(bytes, stream.frames).ok) return null;
    return isEnd && !stream.reader.end().ok ? null : stream;
  }

  #abort(id: number): void {
    this.#forget(id);
    this.#stats.streamsBroken += 1;
  }

  #forget(id: number): void {
    this.#bufferedBytes -= this.#streams.get(id)?.receivedBytes ?? 0;
    this.#streams.delete(id);
  }
}

function stopSending(native: EngineConnection, id: number): void {
  try {
    native.streamShutdown(id, READING, 0);
  } catch (thrown) {
    // The stream has already closed.
    if (!(thrown instanceof Error)) throw thrown;
  }
}
