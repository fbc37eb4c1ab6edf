/** Copies a response body into memory that it reserves in the store, as the body arrives. */
import type { BodyTap } from "../../exchange/filter.ts";
import type { CacheStore } from "./cache-store.ts";
import type { Partition } from "./entries.ts";
import type { StoredBody } from "./stored-response.ts";

export interface CollectorOptions {
  readonly store: CacheStore;
  readonly partition: Partition;
  readonly bytesMax: number;
  /** The body's `Content-Length`, or 0 if it has none. */
  readonly expectedBytes: number;
  /** Receives the complete body, or null as soon as it turns out not to fit. */
  readonly onEnd: (body: StoredBody | null) => void;
}

export class BodyCollector implements BodyTap {
  readonly bytesMax: number;
  readonly #options: CollectorOptions;
  #chunks: Buffer[] = [];
  #current: Buffer = NO_BYTES;
  #used = 0;
  #length = 0;
  #reservedBytes = 0;

  constructor(options: CollectorOptions) {
    this.bytesMax = options.bytesMax;
    this.#options = options;
  }

  write(bytes: Buffer, start: number, end: number): boolean {
    if (this.#length + end - start > this.bytesMax) return this.#giveUp();
    for (let at = start; at < end;) {
      if (this.#used === this.#current.length && !this.#grow(end - at)) return this.#giveUp();
      const copied = bytes.copy(this.#current, this.#used, at, end);
      this.#used += copied;
      this.#length += copied;
      at += copied;
    }
    return true;
  }

  end(): void {
    const { store, partition, onEnd } = this.#options;
    const chunks = this.#chunks;
    if (this.#used > 0) chunks.push(resized(this.#current, this.#used));
    const length = this.#length;
    this.discard();
    onEnd(store.createBody(partition.app, chunks, length));
  }

  /** Frees the memory. It may be called more than once. */
  discard(): void {
    this.#options.store.release(this.#options.partition, this.#reservedBytes);
    this.#reservedBytes = this.#used = 0;
    this.#chunks = [];
    this.#current = NO_BYTES;
  }

  #grow(neededBytes: number): boolean {
    const { store, partition, expectedBytes } = this.#options;
    if (this.#used === CHUNK_BYTES) {
      this.#chunks.push(this.#current);
      this.#current = NO_BYTES;
      this.#used = 0;
    }
    const moreBytes = Math.max(neededBytes, expectedBytes - this.#length);
    const size = Math.min(CHUNK_BYTES, Math.max(this.#used + moreBytes, this.#used * 2));
    if (!store.reserve(partition, size - this.#used)) return false;
    this.#reservedBytes += size - this.#used;
    this.#current = resized(this.#current, size);
    return true;
  }

  #giveUp(): false {
    this.discard();
    this.#options.onEnd(null);
    return false;
  }
}

/** Avoids Node's buffer pool, because a small entry would keep an entire pool alive. */
function resized(bytes: Buffer, length: number): Buffer {
  if (bytes.length === length) return bytes;
  const copy = Buffer.allocUnsafeSlow(length);
  bytes.copy(copy);
  return copy;
}

/** A body up to this size is sent in one write. It is also the most that a slow client has queued. */
export const CHUNK_BYTES = 131_072;
const NO_BYTES = Buffer.alloc(0);
