/** A snapshot on the sender's disk. It can be read while the child process is still compressing it. */
import { open } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { assert } from "#base/errors.ts";
import { encodeHeader, type Manifest } from "../checkpoints/manifest.ts";
import { encodeMessage } from "./snapshot-messages.ts";

/** Creates the file, calls `onStart` when it starts to grow, and resolves with its final manifest. */
type Create = (onStart: (provisional: Manifest) => void) => Promise<Manifest | null>;

export class OutgoingSnapshot {
  /** Resolves with the provisional manifest once the file may be sent. */
  readonly started: Promise<Manifest>;
  /** Settles when the child process has exited. */
  readonly finished: Promise<Manifest | null>;
  readonly #path: string;

  /** `makeDurable` is called after the database has been copied, and before any byte is sent. */
  constructor(path: string, create: Create, makeDurable: () => Promise<unknown>) {
    const { promise, resolve, reject } = Promise.withResolvers<Manifest>();
    this.#path = path;
    this.finished = create(resolve);
    this.finished.catch(reject);
    this.started = promise.then(async (provisional) => {
      await makeDurable();
      return provisional;
    });
  }

  /** Yields the provisional header, the compressed data, and a message with the checksums. */
  async *frames(signal: AbortSignal): AsyncIterable<Uint8Array> {
    // The header in the file is rewritten at the end, so reading it could return a mix of both versions.
    const header = encodeHeader(await this.started);
    for (let at = 0; at < header.length; at += CHUNK_BYTES)
      yield header.subarray(at, at + CHUNK_BYTES);
    await using file = await open(this.#path);
    let isFinished = false;
    for (let at = header.length; ;) {
      const { buffer, bytesRead } = await file.read(Buffer.allocUnsafe(CHUNK_BYTES), {
        position: at,
      });
      at += bytesRead;
      if (bytesRead > 0) yield buffer.subarray(0, bytesRead);
      else if (isFinished) break;
      else
        isFinished = await Promise.race([
          this.finished.then(() => true),
          sleep(POLL_MS, false, { signal }),
        ]);
    }
    const manifest = await this.finished;
    assert(manifest !== null, "the job has created no snapshot");
    yield encodeMessage({
      kind: "sent",
      database: manifest.database,
      compressed: manifest.compressed,
    });
  }
}

/** Small enough not to delay broadcasts on the same connection. */
const CHUNK_BYTES = 64 * 1024;
const POLL_MS = 50;
