/**
 * Receives and parses request bodies. Small bodies are parsed on the calling thread, and large ones
 * on a worker thread.
 *
 * A large body is collected in one resizable buffer that is then transferred to the worker. Each
 * event-loop iteration therefore copies only one chunk, and the memory is returned to the operating
 * system promptly.
 */
import type { Readable } from "node:stream";
import type { ApiMessage } from "../server/http-exchange.ts";
import { HttpProblem } from "../server/http-problem.ts";
import { BodyTasks, type BodyByKind, type BodyTask } from "./body-tasks.ts";
import { BodyThreads } from "./body-threads.ts";

/** Reads request bodies of up to `bytesMax` bytes. */
export class BodyReader {
  readonly #bytesMax: number;
  readonly #tasks = new BodyTasks();
  readonly #threads = new BodyThreads();
  readonly #buffered = new WeakMap<ApiMessage, Promise<Buffer>>();

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /**
   * Reads and parses a request body. Rejects with status 415 for a wrong content type, 413 for a
   * body over the limit, 400 for invalid JSON and 422 for JSON of the wrong shape.
   */
  async read<Kind extends BodyTask["kind"]>(
    message: ApiMessage,
    task: Extract<BodyTask, { kind: Kind }>,
  ): Promise<BodyByKind[Kind]> {
    const type = message.headers["content-type"] ?? "";
    if (!/^application\/(?:json|[^;]+\+json)\s*(?:;|$)/i.test(type)) {
      throw new HttpProblem(415, "Expected request with `Content-Type: application/json`");
    }
    const bytesMax = bytesMaxOf(task) ?? this.#bytesMax;
    const buffered = this.#buffered.get(message);
    const body = buffered
      ? copyBody(await buffered, bytesMax)
      : await collectBody(message, bytesMax);
    // The casts are safe because each task returns the result type of its kind.
    if (Buffer.isBuffer(body)) return (await this.#tasks.run(task, body)) as BodyByKind[Kind];
    return (await this.#threads.read(task, body)) as BodyByKind[Kind];
  }

  /** Receives a body of at most 16 MiB without parsing it. `read` can then be called any number of times. */
  async buffer(message: ApiMessage): Promise<Buffer> {
    return await this.#buffered.getOrInsertComputed(message, async () => {
      const body = await collectBody(message, Math.min(this.#bytesMax, BUFFERED_BYTES_MAX));
      return Buffer.isBuffer(body) ? body : Buffer.from(new Uint8Array(body));
    });
  }

  /** Terminates the worker threads. */
  close(): void {
    this.#threads.close();
  }
}

/** Returns the size limit for a body of a known maximum size, which is far above what it needs. */
function bytesMaxOf(task: BodyTask): number | undefined {
  if (task.kind === "module") return task.bytesMax;
  if (task.kind === "json") return task.bytesMax ?? SMALL_BYTES_MAX;
  return task.kind === "tables" ? TABLES_BYTES_MAX : undefined;
}

/**
 * Collects a request body. Uses stream events because setting up an async iterator takes longer
 * than parsing a small body.
 */
function collectBody(message: ApiMessage, bytesMax: number): Promise<Buffer | ArrayBuffer> {
  if (Number(message.headers["content-length"] ?? 0) > bytesMax) throw bodyTooLong(bytesMax);
  const stream: Readable = message;
  if (stream.destroyed) throw prematureCloseError();
  const { promise, resolve, reject } = Promise.withResolvers<Buffer | ArrayBuffer>();
  const body = new GrowingBody(bytesMax);
  const onData = (part: Buffer): void => {
    try {
      body.add(part);
    } catch (error) {
      // Pause the stream instead of destroying it, so that the error response can still be sent.
      stream.off("data", onData).off("end", onEnd).pause();
      reject(error);
    }
  };
  const onEnd = (): void => resolve(body.whole());
  stream.on("data", onData).on("end", onEnd).on("error", reject);
  stream.on("close", () => {
    if (!stream.readableEnded) reject(prematureCloseError());
  });
  return promise;
}

/** Returns a buffered body in the form of `collectBody`. A worker thread takes ownership of a large one. */
function copyBody(bytes: Buffer, bytesMax: number): Buffer | ArrayBuffer {
  const body = new GrowingBody(bytesMax);
  body.add(bytes);
  return body.whole();
}

/** Accumulates a body's chunks. A large body goes into a buffer that is resized in place. */
class GrowingBody {
  readonly #bytesMax: number;
  readonly #parts: Buffer[] = [];
  #large: ArrayBuffer | null = null;
  #length = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  add(part: Buffer): void {
    this.#length += part.length;
    if (this.#length > this.#bytesMax) throw bodyTooLong(this.#bytesMax);
    this.#parts.push(part);
    if (this.#length <= SMALL_BYTES_MAX) return;
    const large = (this.#large ??= new ArrayBuffer(0, { maxByteLength: this.#bytesMax }));
    for (const one of this.#parts.splice(0)) {
      const start = large.byteLength;
      large.resize(start + one.length);
      new Uint8Array(large, start).set(one);
    }
  }

  /** Returns a small body as a `Buffer` and a large body as a transferable `ArrayBuffer`. */
  whole(): Buffer | ArrayBuffer {
    const parts = this.#parts;
    return this.#large ?? (parts.length === 1 ? (parts[0] as Buffer) : Buffer.concat(parts));
  }
}

/**
 * Creates the 413 error. It closes the connection, because the client's next request would
 * otherwise have to wait until the rest of this body is uploaded.
 */
function bodyTooLong(bytesMax: number): HttpProblem {
  return new HttpProblem(413, `the request body exceeds the limit of ${bytesMax} bytes`, {
    connection: "close",
  });
}

/** Creates an error with the code that Node's streams use for a premature close. */
function prematureCloseError(): Error {
  return Object.assign(new Error("the request body is incomplete"), {
    code: "ERR_STREAM_PREMATURE_CLOSE",
  });
}

/**
 * Largest body parsed on the calling thread. Parsing it takes 1 to 2 ms, about as long as sending
 * it to a worker.
 */
const SMALL_BYTES_MAX = 64 * 1024;
/** The size of the longest block list. */
const BUFFERED_BYTES_MAX = 16 * 1024 * 1024;
const TABLES_BYTES_MAX = 1024 * 1024;
