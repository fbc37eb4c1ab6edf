/** Requests a snapshot from one peer, and unpacks it into a file while it arrives. */
import { PassThrough } from "node:stream";
import { visibleText } from "#base/text/visible-text.ts";
import { unpackCheckpoint } from "../checkpoints/checkpoint-file.ts";
import type { Manifest } from "../checkpoints/manifest.ts";
import type { BiStream } from "../types.ts";
import { JOB_LIMIT_MS } from "./snapshot-jobs.ts";
import { decodeResponse, encodeMessage, IDLE_MS } from "./snapshot-messages.ts";
import type { SnapshotRequest, SnapshotResponse } from "./snapshot-messages.ts";

interface DownloadOptions {
  readonly request: SnapshotRequest;
  readonly target: string;
  /** Called before anything is written. It can throw to reject the snapshot. */
  readonly accept: (manifest: Manifest) => void;
  /** Called with the number of bytes that have arrived, and the total. Both are 0 before the transfer. */
  readonly onProgress: (bytes: number, total: number) => void;
  readonly signal: AbortSignal;
}

export type Download =
  | Extract<SnapshotResponse, { kind: "busy" | "declined" }>
  | (Extract<SnapshotResponse, { kind: "sending" }> & { readonly manifest: Manifest });

/** Rejects if the transfer is interrupted or damaged, in which case the caller must delete the target. */
export async function download(stream: BiStream, options: DownloadOptions): Promise<Download> {
  const { request, target, accept, onProgress, signal } = options;
  using frames = new Frames(stream, signal);
  await stream.send(encodeMessage(request));
  stream.finish();
  const deadlineMs = performance.now() + JOB_LIMIT_MS + IDLE_MS;
  for (;;) {
    const frame = await frames.next();
    const response = frame && decodeResponse(frame);
    if (response === null) throw new Error("the peer sent no valid response");
    if (response.kind === "busy") return response;
    if (response.kind === "declined") return { ...response, reason: visibleText(response.reason) };
    if (response.kind === "sending") {
      const bytes = frames.rest(response.bytes, onProgress);
      const manifest = await unpackCheckpoint({ bytes, name: "the snapshot", target, accept });
      return { ...response, manifest };
    }
    if (performance.now() > deadlineMs) throw new Error("the peer did not finish the snapshot");
    onProgress(0, 0);
  }
}

/** Reads a stream's frames with backpressure and an idle timeout. Disposing of it aborts the stream. */
class Frames implements Disposable {
  readonly #stream: BiStream;
  readonly #queue: PassThrough;
  readonly #frames: AsyncIterator<Uint8Array, undefined>;

  constructor(stream: BiStream, signal: AbortSignal) {
    const queue = new PassThrough({ objectMode: true, signal });
    // `next` reports the error.
    queue.on("error", () => stream.abort());
    stream.onBroken((error) => queue.destroy(error));
    stream.onFrame((frame) => {
      if (frame === null) return void queue.end();
      if (queue.destroyed || queue.write(frame)) return;
      return new Promise((resolve) => queue.once("drain", resolve));
    });
    [this.#stream, this.#queue, this.#frames] = [stream, queue, queue[Symbol.asyncIterator]()];
  }

  /** Returns the next frame, or null at the end of the stream. */
  async next(): Promise<Uint8Array | null> {
    const timer = setTimeout(() => {
      this.#queue.destroy(new Error(`the peer sent nothing for ${IDLE_MS / 1000} s`));
    }, IDLE_MS);
    return (await this.#frames.next().finally(() => clearTimeout(timer))).value ?? null;
  }

  async *rest(total: number, onProgress: DownloadOptions["onProgress"]): AsyncIterable<Uint8Array> {
    let bytes = 0;
    for (let frame = await this.next(); frame !== null; frame = await this.next()) {
      bytes += frame.length;
      if (bytes > total) throw new Error("the peer sent more bytes than it had announced");
      onProgress(bytes, total);
      yield frame;
    }
  }

  [Symbol.dispose](): void {
    this.#queue.destroy();
    this.#stream.abort();
  }
}
