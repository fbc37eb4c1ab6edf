/** Requests a snapshot from one peer, and unpacks it into a file while it arrives. */
import { PassThrough } from "node:stream";
import type { Progress } from "#base/progress.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { unpackCheckpoint, type ManifestSums } from "../checkpoints/checkpoint-file.ts";
import { damaged, type Manifest } from "../checkpoints/manifest.ts";
import type { BiStream } from "../types.ts";
import { JOB_LIMIT_MS } from "./snapshot-jobs.ts";
import { decodeResponse, encodeMessage, IDLE_MS } from "./snapshot-messages.ts";
import type { SnapshotRequest, SnapshotResponse } from "./snapshot-messages.ts";

interface DownloadOptions {
  readonly request: SnapshotRequest;
  readonly target: string;
  /** Called before anything is written. It can throw to reject the snapshot. */
  readonly accept: (manifest: Manifest) => void;
  /** Called with the number of unpacked bytes, and the total. Both are 0 before the transfer. */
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
    if (response === null || response.kind === "sent")
      throw new Error("the peer sent no valid response");
    if (response.kind === "busy") return response;
    if (response.kind === "declined") return { ...response, reason: visibleText(response.reason) };
    if (response.kind === "sending") {
      const manifest = await unpackCheckpoint({
        bytes: frames.allButLast(),
        name: "the snapshot",
        target,
        accept,
        progress: progressFor(onProgress),
        finalSums: () => sumsIn(frames.last),
      });
      return { ...response, manifest };
    }
    if (performance.now() > deadlineMs) throw new Error("the peer did not finish the snapshot");
    onProgress(0, 0);
  }
}

function progressFor(onProgress: DownloadOptions["onProgress"]): Progress {
  let done = 0;
  let total = 0;
  return {
    step: (_name, bytes) => onProgress(0, (total = bytes ?? 0)),
    add: (bytes) => onProgress((done += bytes), total),
  };
}

function sumsIn(frame: Uint8Array | null): ManifestSums {
  const response = frame && decodeResponse(frame);
  if (response?.kind !== "sent")
    throw damaged("the snapshot", "is truncated: its checksums are missing");
  return response;
}

/** Reads a stream's frames with backpressure and an idle timeout. Disposing of it aborts the stream. */
class Frames implements Disposable {
  /** The frame that `allButLast` has omitted. */
  last: Uint8Array | null = null;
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
    this.#stream = stream;
    this.#queue = queue;
    this.#frames = queue[Symbol.asyncIterator]();
  }

  /** Returns the next frame, or null at the end of the stream. */
  async next(): Promise<Uint8Array | null> {
    const timer = setTimeout(() => {
      this.#queue.destroy(new Error(`the peer sent nothing for ${IDLE_MS / 1000} s`));
    }, IDLE_MS);
    return (await this.#frames.next().finally(() => clearTimeout(timer))).value ?? null;
  }

  async *allButLast(): AsyncIterable<Uint8Array> {
    for (let frame = await this.next(); frame !== null; frame = await this.next()) {
      if (this.last !== null) yield this.last;
      this.last = frame;
    }
  }

  [Symbol.dispose](): void {
    this.#queue.destroy();
    this.#stream.abort();
  }
}
