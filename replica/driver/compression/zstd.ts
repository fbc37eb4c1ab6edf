/**
 * zstd compression of changes, compatible with Corrosion's (docs/internals/wire-protocol.md).
 * Outgoing changes are compressed if that makes them smaller. Compressed input is always accepted,
 * using the trained dictionaries in a directory.
 *
 * A frame identifies its dictionary by ID. If we lack that dictionary, the frame is counted and
 * dropped, and sync fetches the change later. The decompressed size is limited, so a small frame
 * cannot exhaust memory. Urgent changes are never compressed, to avoid delaying them.
 */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { constants, zstdCompressSync, zstdDecompressSync } from "node:zlib";
import { errorText } from "#base/errors.ts";
import { failure, success, type Result } from "#base/result.ts";
import { encodeBody, encodeCompressedBody } from "../../core/wire/uni-payload.ts";
import { decodeChange } from "../../core/wire/changeset-codec.ts";
import { changeBytes, decodeSyncResponseLazily } from "../../core/wire/encoded-changeset.ts";
import type { SyncResponse } from "../../core/wire/types.ts";
import type { Changeset, FullChangeset } from "../../types.ts";

export interface ZstdOptions {
  /** Whether outgoing changes are compressed. Compressed input is always accepted. */
  readonly isEnabled: boolean;
  /** Compression level, from 1 to 22. */
  readonly level: number;
  /** Directory of dictionaries for decompression. */
  readonly folder: string | null;
  /** Dictionary file for compression. */
  readonly file: string | null;
}

/** The channel that carries a change. */
type ZstdTraffic = "broadcast" | "sync";

/** Compression counters since startup, for one channel. Byte counts refer to encoded changes. */
export interface ZstdStats {
  /** Changes for which compression was attempted. `rawBytes` is their uncompressed size. */
  attempts: number;
  rawBytes: number;
  /** Changes that were sent compressed. `savedBytes` is the number of bytes that this saved. */
  used: number;
  savedBytes: number;
  /** Uncompressed size of the changes that compression did not shrink. */
  uselessBytes: number;
  /** Changes for which zstd returned an error. */
  failed: number;
  /** Number of bytes by which decompression expanded received changes. */
  extraBytes: number;
  /** Received changes that could not be decompressed or decoded. */
  undecodable: number;
  /** Received changes that needed a dictionary we lack. Also counted in `undecodable`. */
  unknownDictionaries: number;
}

export class Zstd {
  readonly stats: Readonly<Record<ZstdTraffic, ZstdStats>> = {
    broadcast: createZstdStats(),
    sync: createZstdStats(),
  };
  readonly #options: ZstdOptions;
  #dictionaryById = new Map<number, Buffer>();
  #own: Buffer | null = null;

  constructor(options: ZstdOptions) {
    this.#options = options;
  }

  /** Whether outgoing changes are compressed. */
  get isEnabled(): boolean {
    return this.#options.isEnabled;
  }

  /**
   * Reloads the dictionaries. Unreadable or invalid files are skipped and reported in `problems`.
   * Previously loaded dictionaries are discarded only if there were no problems.
   */
  reload(): { readonly loaded: number; readonly problems: readonly string[] } {
    const { folder, file } = this.#options;
    const problems: string[] = [];
    const found = new Map<number, Buffer>();
    const files = folder === null ? [] : filesIn(folder, problems);
    for (const path of files) {
      const dictionary = readDictionary(path, problems);
      if (dictionary !== null) found.set(dictionaryIdOf(dictionary), dictionary);
    }
    const own = file === null ? null : readDictionary(file, problems);
    if (own !== null) found.set(dictionaryIdOf(own), own);
    if (problems.length > 0) for (const [id, one] of this.#dictionaryById) setNew(found, id, one);
    this.#dictionaryById = found;
    if (own !== null || file === null) this.#own = own;
    return { loaded: found.size, problems };
  }

  /** Returns a compressed `BroadcastV1` body, or null if compression is off or does not help. */
  compressBody(changeset: FullChangeset): Uint8Array | null {
    if (!this.isEnabled) return null;
    // Skip the 4-byte tag, which is all that precedes the change in a body.
    const plain = encodeBody(changeset).subarray(4);
    if (this.#own === null && plain.length < COMPRESSIBLE_BYTES_MIN) return null;
    const compressed = this.#compress(plain, "broadcast");
    return compressed === null ? null : encodeCompressedBody(compressed);
  }

  /** Compresses a change for a sync client that supports it. Returns null if that does not help. */
  compressChange(changeset: FullChangeset): Uint8Array | null {
    const plain = changeBytes(changeset);
    return plain.length < COMPRESSIBLE_BYTES_MIN ? null : this.#compress(plain, "sync");
  }

  /**
   * Decompresses and decodes a broadcast change. Invalid input returns an error and never throws.
   */
  decompress(compressed: Uint8Array): Result<readonly Changeset[], string> {
    return this.#decode(compressed, "broadcast", decodeChange);
  }

  /** Like `decompress`, but for a change in a sync response. See `decodeSyncResponseLazily`. */
  decompressSyncResponse(compressed: Uint8Array): Result<SyncResponse, string> {
    return this.#decode(compressed, "sync", decodeSyncResponseLazily);
  }

  #decode<Value>(
    compressed: Uint8Array,
    traffic: ZstdTraffic,
    decode: (bytes: Uint8Array) => Result<Value, string>,
  ): Result<Value, string> {
    const stats = this.stats[traffic];
    const id = frameDictionaryId(compressed);
    // Sync responses never use a dictionary, so a peer must not be able to select one.
    const isPlain = id === 0 || traffic === "sync";
    const dictionary = isPlain ? undefined : this.#dictionaryById.get(id);
    if (id !== 0 && dictionary === undefined) stats.unknownDictionaries += 1;
    const bytesMax = traffic === "sync" ? SYNC_BYTES_MAX : BROADCAST_BYTES_MAX;
    const bytes = decompress(compressed, { bytesMax, dictionary });
    if (bytes.ok) stats.extraBytes += Math.max(0, bytes.value.length - compressed.length);
    const decoded = bytes.ok ? decode(bytes.value) : bytes;
    if (!decoded.ok) stats.undecodable += 1;
    return decoded;
  }

  /** Compresses `plain`. Returns null unless that saves more than the length prefix costs. */
  #compress(plain: Uint8Array, traffic: ZstdTraffic): Uint8Array | null {
    const stats = this.stats[traffic];
    const dictionary = traffic === "broadcast" ? this.#own : null;
    stats.attempts += 1;
    stats.rawBytes += plain.length;
    const params = { [constants.ZSTD_c_compressionLevel]: this.#options.level };
    try {
      const given = dictionary === null ? {} : { dictionary };
      const compressed = zstdCompressSync(plain, { params, ...given });
      if (compressed.length + LENGTH_BYTES < plain.length) {
        stats.used += 1;
        stats.savedBytes += plain.length - compressed.length;
        return compressed;
      }
      stats.uselessBytes += plain.length;
    } catch (error) {
      // zstd can reject a dictionary. The change is then sent uncompressed.
      if (!(error instanceof Error)) throw error;
      stats.failed += 1;
    }
    return null;
  }
}

function createZstdStats(): ZstdStats {
  return {
    attempts: 0,
    rawBytes: 0,
    used: 0,
    savedBytes: 0,
    uselessBytes: 0,
    failed: 0,
    extraBytes: 0,
    undecodable: 0,
    unknownDictionaries: 0,
  };
}

/** Decompresses a zstd frame. An invalid or oversized frame returns an error and never throws. */
export function decompress(
  compressed: Uint8Array,
  options: { readonly bytesMax?: number; readonly dictionary?: Buffer | undefined } = {},
): Result<Uint8Array, string> {
  const { bytesMax: maxOutputLength = SYNC_BYTES_MAX, dictionary } = options;
  try {
    const given = dictionary ? { dictionary } : {};
    const { buffer, byteOffset, length } = zstdDecompressSync(compressed, {
      maxOutputLength,
      ...given,
    });
    // Return a plain `Uint8Array`, because keys and blobs become views of it and must not be
    // `Buffer`s.
    return success(new Uint8Array(buffer, byteOffset, length));
  } catch (error) {
    return failure(errorText(error));
  }
}

/**
 * Returns a zstd frame's dictionary ID (RFC 8878, 3.1.1.1), or 0 if it has none or is not a frame.
 */
export function frameDictionaryId(frame: Uint8Array): number {
  const descriptor = frame[4];
  if (descriptor === undefined || FRAME_MAGIC.some((byte, at) => frame[at] !== byte)) return 0;
  const bytes = [0, 1, 2, 4][descriptor & 3] ?? 0;
  // Unless the single-segment flag is set, a window descriptor byte precedes the ID.
  const start = 5 + ((descriptor & 0x20) === 0 ? 1 : 0);
  let id = 0;
  for (let at = bytes - 1; at >= 0; at -= 1) id = id * 256 + (frame[start + at] ?? 0);
  return id;
}

function filesIn(folder: string, problems: string[]): string[] {
  try {
    return readdirSync(folder)
      .toSorted()
      .map((name) => join(folder, name))
      .filter((path) => statSync(path).isFile());
  } catch (error) {
    problems.push(`${folder}: ${errorText(error)}`);
    return [];
  }
}

function readDictionary(path: string, problems: string[]): Buffer | null {
  try {
    if (statSync(path).size > DICTIONARY_BYTES_MAX) {
      problems.push(`${path}: larger than ${DICTIONARY_BYTES_MAX} bytes`);
      return null;
    }
    const bytes = readFileSync(path);
    if (bytes.length >= 8 && bytes.readUInt32LE(0) === DICTIONARY_MAGIC) return bytes;
    problems.push(`${path}: not a zstd dictionary`);
  } catch (error) {
    problems.push(`${path}: ${errorText(error)}`);
  }
  return null;
}

function dictionaryIdOf(dictionary: Buffer): number {
  return dictionary.readUInt32LE(4);
}

function setNew(target: Map<number, Buffer>, id: number, dictionary: Buffer): void {
  if (!target.has(id)) target.set(id, dictionary);
}

/** Size of the length prefix of a compressed change. */
const LENGTH_BYTES = 4;
/** Magic number at the start of a zstd frame. */
const FRAME_MAGIC = [0x28, 0xb5, 0x2f, 0xfd];
/**
 * Magic number of a trained dictionary (37 a4 30 ec, little-endian). The dictionary ID follows it.
 */
const DICTIONARY_MAGIC = 0xec_30_a4_37;
/** Maximum size of a dictionary file. A trained dictionary is typically about 100 KiB. */
const DICTIONARY_BYTES_MAX = 16 * 1024 * 1024;
/** Without a dictionary, input smaller than this rarely shrinks. */
const COMPRESSIBLE_BYTES_MIN = 256;
/** Maximum decompressed size of a broadcast, the most that Corrosion's broadcaster produces. */
const BROADCAST_BYTES_MAX = 10 * 1024 * 1024;
/** Maximum decompressed size of a sync message, the same as the limit for an uncompressed frame. */
const SYNC_BYTES_MAX = 100 * 1024 * 1024;
