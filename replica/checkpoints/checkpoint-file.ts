/**
 * Compresses a database into a checkpoint file, and unpacks or verifies such a file.
 *
 * Each operation makes a single pass, hashing the bytes as they are read, compressed and written.
 * After a failure, the caller must delete the incomplete file.
 */
import { createHash } from "node:crypto";
import { createReadStream } from "node:fs";
import { open, stat, type FileHandle } from "node:fs/promises";
import { pipeline } from "node:stream/promises";
import { constants, createZstdCompress, createZstdDecompress } from "node:zlib";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Progress } from "#base/progress.ts";
import { adminError } from "../admin/errors.ts";
import {
  damaged,
  decodeHeader,
  encodeHeader,
  HEADER_BYTES,
  headerLength,
  type Manifest,
  type PartSum,
} from "./manifest.ts";

/** The contents of a checkpoint file as a stream of chunks. */
export type CheckpointBytes = AsyncIterable<Uint8Array>;

/** The manifest fields that are known before the database is compressed. */
type ManifestFacts = Omit<Manifest, "database" | "compressed">;

/** The manifest fields that are known only after the database has been compressed. */
export type ManifestSums = Pick<Manifest, "database" | "compressed">;

/** Packs the SQLite file at `database` into the new file `target`. Throws `BACKUP_TARGET`. */
export async function packCheckpoint(options: {
  readonly database: string;
  readonly target: string;
  readonly facts: ManifestFacts;
  readonly progress?: Progress | undefined;
  /** Called when compression starts, with the provisional manifest. The data follows its header. */
  readonly onStart?: ((provisional: Manifest) => void) | undefined;
}): Promise<Manifest> {
  const { database, target, facts, progress } = options;
  const raw = new Sum(progress);
  const packed = new Sum();
  try {
    const { size } = await stat(database);
    progress?.step("packing", size);
    await using file = await open(target, "wx");
    const sums = { database: { ...LONGEST_PART, bytes: size }, compressed: LONGEST_PART };
    const blank = encodeHeader({ ...facts, ...sums });
    await writeAll(file, blank, 0);
    options.onStart?.({ ...facts, ...sums });
    await pipeline(
      raw.of(createReadStream(database, { highWaterMark: CHUNK_BYTES })),
      createZstdCompress({
        chunkSize: CHUNK_BYTES,
        params: { [constants.ZSTD_c_compressionLevel]: LEVEL },
      }),
      async (chunks: CheckpointBytes) => {
        for await (const chunk of packed.of(chunks)) {
          await writeAll(file, chunk, blank.length + packed.bytes - chunk.length);
        }
      },
    );
    const manifest = { ...facts, database: raw.part(), compressed: packed.part() };
    await writeAll(file, encodeHeader(manifest, blank.length), 0);
    await file.sync();
    return manifest;
  } catch (error) {
    throw adminError("BACKUP_TARGET", `${target}: ${errorText(error)}`, error);
  }
}

/**
 * Reads only as much of a checkpoint as is needed to return its manifest. `name` is used in error
 * messages. Throws `CHECKPOINT_DAMAGED` or `CHECKPOINT_FORMAT`.
 */
export async function readManifest(bytes: CheckpointBytes, name: string): Promise<Manifest> {
  await using reader = new HeadReader(bytes, name);
  return reader.manifest();
}

/**
 * Unpacks a checkpoint into the new file `target`, or only verifies it if `target` is null.
 * `accept` is called with the manifest first and can throw to reject it. Also throws
 * `CHECKPOINT_DAMAGED`, `CHECKPOINT_FORMAT`, `BACKUP_TARGET`, and any error from the input stream.
 */
export async function unpackCheckpoint(options: {
  readonly bytes: CheckpointBytes;
  readonly name: string;
  readonly target: string | null;
  readonly accept?: (manifest: Manifest) => void;
  readonly progress?: Progress | undefined;
  /**
   * For a checkpoint with a provisional manifest, returns the real sums once `bytes` has ended. Progress
   * is then measured in decompressed bytes.
   */
  readonly finalSums?: () => ManifestSums;
}): Promise<Manifest> {
  const { bytes, name, target, accept, progress, finalSums } = options;
  await using reader = new HeadReader(bytes, name);
  const manifest = await reader.manifest();
  accept?.(manifest);
  const file = target === null ? null : await openNew(target);
  try {
    const { bytes: total } = finalSums === undefined ? manifest.compressed : manifest.database;
    progress?.step(target === null ? "checking" : "unpacking", total);
    await unpackBody({ reader, manifest, name, file, progress, finalSums });
    await file?.sync();
  } finally {
    await file?.close();
  }
  return manifest;
}

async function unpackBody(options: {
  readonly reader: HeadReader;
  readonly manifest: Manifest;
  readonly name: string;
  readonly file: FileHandle | null;
  readonly progress: Progress | undefined;
  readonly finalSums: (() => ManifestSums) | undefined;
}): Promise<void> {
  const { reader, manifest, name, file, progress, finalSums } = options;
  let { database, compressed } = manifest;
  const [raw, packed] =
    finalSums === undefined ? [new Sum(), new Sum(progress)] : [new Sum(progress), new Sum()];
  const save = async (chunks: CheckpointBytes): Promise<void> => {
    for await (const chunk of raw.of(chunks)) {
      if (raw.bytes > database.bytes)
        throw damaged(name, "decompresses to more bytes than its manifest declares");
      if (file !== null) await writeAll(file, chunk, raw.bytes - chunk.length);
    }
  };
  const checked = async function* (): CheckpointBytes {
    yield* packed.of(reader.rest());
    if (finalSums !== undefined) ({ database, compressed } = finalSums());
    const { bytes } = packed;
    if (bytes < compressed.bytes) {
      throw damaged(
        name,
        `is truncated: only ${bytes} of ${compressed.bytes} compressed bytes are present`,
      );
    }
    if (!packed.is(compressed))
      throw damaged(name, "is corrupt: the checksum of its compressed data does not match");
  };
  try {
    await pipeline(checked(), createZstdDecompress({ chunkSize: CHUNK_BYTES }), save);
  } catch (error) {
    if (error instanceof PatinaError) throw error;
    // A decompression error also indicates corruption, detected before the checksum could be
    // compared.
    throw damaged(name, `cannot be decompressed: ${errorText(error)}`, error);
  }
  if (!raw.is(database))
    throw damaged(name, "is corrupt: the checksum of its decompressed database does not match");
}

/** Reads the header from the start of a checkpoint stream, and then yields the rest. */
class HeadReader implements AsyncDisposable {
  readonly #bytes: AsyncIterator<Uint8Array>;
  readonly #name: string;
  #buffered = Buffer.alloc(0);

  constructor(bytes: CheckpointBytes, name: string) {
    this.#bytes = bytes[Symbol.asyncIterator]();
    this.#name = name;
  }

  async manifest(): Promise<Manifest> {
    await this.#fill(HEADER_BYTES);
    const length = headerLength(this.#buffered, this.#name);
    if (!(await this.#fill(length))) throw damaged(this.#name, "is truncated inside its manifest");
    const header = this.#buffered.subarray(0, length);
    this.#buffered = this.#buffered.subarray(length);
    return decodeHeader(header, this.#name);
  }

  async *rest(): CheckpointBytes {
    if (this.#buffered.length > 0) yield this.#buffered;
    for (;;) {
      const next = await this.#bytes.next();
      if (next.done === true) return;
      yield next.value;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#bytes.return?.();
  }

  /** Buffers at least `length` bytes. Returns false if the stream ends first. */
  async #fill(length: number): Promise<boolean> {
    const chunks = [this.#buffered];
    let bytes = this.#buffered.length;
    while (bytes < length) {
      const next = await this.#bytes.next();
      if (next.done === true) break;
      chunks.push(Buffer.from(next.value));
      bytes += next.value.length;
    }
    this.#buffered = Buffer.concat(chunks);
    return bytes >= length;
  }
}

/** Computes the size and SHA-256 of the chunks that pass through it. */
class Sum {
  readonly #hash = createHash("sha256");
  readonly #progress: Progress | undefined;
  bytes = 0;
  #digest: string | null = null;

  constructor(progress?: Progress) {
    this.#progress = progress;
  }

  async *of(chunks: CheckpointBytes): CheckpointBytes {
    for await (const chunk of chunks) {
      this.bytes += chunk.length;
      this.#hash.update(chunk);
      this.#progress?.add(chunk.length);
      yield chunk;
    }
  }

  /** Returns the size and digest. Call this only after the stream has ended. */
  part(): PartSum {
    this.#digest ??= this.#hash.digest("hex");
    return { bytes: this.bytes, sha256: this.#digest };
  }

  is(part: PartSum): boolean {
    const { bytes, sha256 } = this.part();
    return bytes === part.bytes && sha256 === part.sha256;
  }
}

async function openNew(path: string): Promise<FileHandle> {
  try {
    return await open(path, "wx");
  } catch (error) {
    throw adminError("BACKUP_TARGET", `${path}: ${errorText(error)}`, error);
  }
}

async function writeAll(file: FileHandle, chunk: Uint8Array, position: number): Promise<void> {
  try {
    for (let at = 0; at < chunk.length;) {
      at += (await file.write(chunk, at, chunk.length - at, position + at)).bytesWritten;
    }
  } catch (error) {
    throw adminError("BACKUP_TARGET", errorText(error), error);
  }
}

/**
 * Stream chunk size, large enough that per-chunk overhead is negligible compared with compression.
 */
const CHUNK_BYTES = 1024 * 1024;
/**
 * Compression level, which is zstd's default. Higher levels cost much more time than they save in
 * size.
 */
const LEVEL = 3;
/**
 * Placeholder that reserves header space until the real sizes and digests are known. No real value
 * is longer.
 */
const LONGEST_PART: PartSum = { bytes: Number.MAX_SAFE_INTEGER, sha256: "0".repeat(64) };
