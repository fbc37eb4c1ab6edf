/**
 * Reads and writes the routing table snapshot, a file next to the database. An edge starts from it
 * before reading SQLite.
 *
 * ```
 * {"format":"patina-table","version":4,"watermarks":[{"databaseId":"...","dbVersion":812}],
 *  "savedMs":1767225600000,"layout":-8123,"lengths":[212,0,8,96],"machines":3}    one line
 * the parts of the table's memory, see `routing/table/memory/table-image.ts`
 * CRC-32 of all bytes above, in eight hexadecimal digits
 * ```
 *
 * The snapshot is a copy of the routing table in use, not of the database, so it never contains a
 * change that stalls the table. Following each change stream from its saved position (watermark)
 * brings it up to date.
 *
 * The file is written under a temporary name, fsynced and renamed. A file that is truncated,
 * corrupt or in a newer format is renamed to `.damaged`, which only slows down startup.
 * A file in an older format is ignored but kept, because it also marks the edge as having been ready.
 *
 * A delta file (see `table-delta.ts`) can hold later changes. Its header replaces the snapshot's, and names
 * that snapshot in `base`.
 */
import { closeSync, fstatSync, openSync, readFileSync, readSync } from "node:fs";
import { type FileHandle, open, readFile, rm, stat } from "node:fs/promises";
import { crc32 } from "node:zlib";
import { writeAtomically } from "#base/atomic-file.ts";
import { errorText, fallbackOn } from "#base/errors.ts";
import { type Result, failure, success } from "#base/result.ts";
import type { Watermark } from "#replica/types.ts";
import type { SharedTablePlan } from "#routing/table/shared-table.ts";
import {
  ImageLoad,
  type ImageMetadata,
  type TableImage,
} from "#routing/table/memory/table-image.ts";
import { applyDifferences, decodeDelta, encodeDelta, findDifferences } from "./table-delta.ts";
import type { Tightened } from "./tightened-rows.ts";

/** The metadata of a snapshot. It is plain data that can be sent to any thread. */
export interface SavedTable {
  /** The position from which to resume each change stream. */
  readonly watermarks: readonly Watermark[];
  /** Time of writing, in milliseconds since the Unix epoch. */
  readonly savedMs: number;
  /** The `guardsKey` of the config with which the routing table was built. */
  readonly guards?: string | undefined;
  readonly tightened?: Tightened | undefined;
}

/** Returns the path of the routing table snapshot for a database. */
export function tableFileOf(databasePath: string): string {
  return `${databasePath}.table`;
}

/**
 * Writes a snapshot atomically. Calls `take` once the file is open, and writes nothing if it returns
 * null. The image must not change while the work passed to `whileFrozen` runs, which takes about 100 ms
 * for a million machines. Resolves with that duration in milliseconds. Rejects if the write fails,
 * leaving the previous snapshot in place.
 */
export async function saveTableImage(
  path: string,
  take: () => (SavedTable & { readonly image: TableImage }) | null,
  whileFrozen: <Value>(work: () => Promise<Value>) => Promise<Value> = (work) => work(),
): Promise<number> {
  let stillMs = 0;
  let isWritten = false;
  const write = async (file: FileHandle): Promise<boolean> => {
    const sinceMs = performance.now();
    const finish = await whileFrozen(async () => {
      const table = take();
      return table && (await startWriting(file, partsOf(table)));
    });
    stillMs = performance.now() - sinceMs;
    if (finish === null) return false;
    await finish();
    await file.sync();
    return (isWritten = true);
  };
  // The directory is not fsynced, because the previous snapshot is also valid after a power failure.
  await writeAtomically(path, write, { durable: false });
  if (isWritten) await rm(deltaFileOf(path), { force: true });
  return stillMs;
}

/**
 * Like `saveTableImage`, but writes only the differences from the existing snapshot. Returns null without
 * writing if they exceed `bytesMax`, or if the snapshot is missing or damaged.
 */
export async function saveTableDelta(
  path: string,
  take: Parameters<typeof saveTableImage>[1],
  whileFrozen: <Value>(work: () => Promise<Value>) => Promise<Value>,
  bytesMax: number,
): Promise<{ readonly bytes: number; readonly stillMs: number } | null> {
  await using file = await open(path, "r").catch(nullIfMissing);
  const base = file && (await readBase(file));
  if (base === null) return null;
  const sinceMs = performance.now();
  const delta = await whileFrozen(async () => {
    const table = take();
    const records = table && (await findDifferences(base, table.image.parts, bytesMax));
    return table && records && encodeDelta({ ...headOf(table), base: base.id }, records);
  });
  const stillMs = performance.now() - sinceMs;
  if (delta === null) return null;
  // Both files contain the apps' settings, so they have the same permissions.
  const options = { durable: true, mode: (await base.file.stat()).mode & 0o777 };
  await writeAtomically(deltaFileOf(path), (target) => target.writeFile(delta), options);
  return { bytes: delta.length, stillMs };
}

/** Verifies a snapshot, which also brings it into the page cache before the routing table is frozen. */
async function readBase(file: FileHandle) {
  const { end, sum } = await readSum(file);
  if (sum !== sumText(await sumOf(file, end))) return null;
  const { start, head } = await readHead(file);
  return { file, start, lengths: head.lengths, id: baseIdOf(head, sum) };
}

/** Returns a string that changes with each save. */
export async function savedFingerprintOf(path: string): Promise<string> {
  const files = await Array.fromAsync([path, deltaFileOf(path)], (one) =>
    stat(one).catch(nullIfMissing),
  );
  return files.map((one) => one && `${one.ino}:${one.size}:${one.mtimeMs}`).join(" ");
}

/**
 * Reads the header of the latest save without blocking the thread. If the table is compatible and fits into
 * `plan.memory`, it also loads the table's rows there. Returns null if there is no snapshot, and rejects if
 * it is damaged.
 */
export async function readSavedTable(
  path: string,
  plan: SharedTablePlan,
): Promise<(SavedTable & { readonly isLoaded: boolean }) | null> {
  // In this order, a delta that does not match is older than the snapshot.
  const deltaBytes = await readFile(deltaFileOf(path)).catch(nullIfMissing);
  await using file = await open(path, "r").catch(nullIfMissing);
  if (file === null) return null;
  const { end, sum } = await readSum(file);
  const { start, head: base } = await readHead(file);
  const found =
    deltaBytes && (decodeDelta(deltaBytes) as { head: FileHead; records: Buffer } | null);
  if (deltaBytes !== null && found === null) throw new Error(DELTA_DAMAGED);
  const delta = found?.head.base === baseIdOf(base, sum) ? found : null;
  const head = delta?.head ?? base;
  const load = head.version === VERSION ? ImageLoad.begin(plan, head) : null;
  if (load?.ok !== true) return { ...head, isLoaded: false };
  const bytes = await readRange(file, 0, end);
  if (sumText(crc32(bytes)) !== sum) throw new Error("the checksum does not match");
  // Only the first part has rows. A delta can have changed its length.
  bytes.copy(load.value.parts[0] as Uint8Array, 0, start, start + (base.lengths[0] ?? 0));
  if (delta !== null) applyDifferences(delta.records, load.value.parts);
  return { ...head, isLoaded: true };
}

/** Returns a snapshot's checksum, and the position at which it is stored. */
async function readSum(file: FileHandle): Promise<{ end: number; sum: string }> {
  const end = Math.max(0, (await file.stat()).size - SUM_BYTES);
  return { end, sum: (await readRange(file, end, SUM_BYTES)).toString("latin1") };
}

/** Returns a snapshot's header, and the position after it. Rejects if there is none. */
async function readHead(file: FileHandle): Promise<{ start: number; head: FileHead }> {
  for (let size = FIRST_LINE_BYTES; ; size *= 4) {
    const bytes = await readRange(file, 0, size);
    const start = bytes.indexOf(NEWLINE) + 1;
    if (start > 0) return { start, head: JSON.parse(bytes.toString("utf8", 0, start)) as FileHead };
    if (bytes.length < size) throw new Error("the file is truncated");
  }
}

async function readRange(file: FileHandle, position: number, length: number): Promise<Buffer> {
  const { buffer, bytesRead } = await file.read(Buffer.alloc(length), 0, length, position);
  return buffer.subarray(0, bytesRead);
}

function baseIdOf({ savedMs }: FileHead, sum: string): string {
  return `${savedMs}-${sum}`;
}

function deltaFileOf(path: string): string {
  return `${path}.delta`;
}

const nullIfMissing = fallbackOn("ENOENT", null);

/** Reads a snapshot's delta file. The value is null if there is none. */
function readDelta(path: string): Result<{ head: FileHead; records: Buffer } | null, string> {
  try {
    const delta = decodeDelta(readFileSync(deltaFileOf(path)));
    if (delta === null) return failure(DELTA_DAMAGED);
    return success({ ...delta, head: delta.head as FileHead });
  } catch (error) {
    const isMissing = (error as NodeJS.ErrnoException).code === "ENOENT";
    return isMissing ? success(null) : failure(errorText(error));
  }
}

/**
 * Loads a snapshot into the memory of a routing table that is not in use yet, without running any
 * per-row code. The value is null if the file is missing, has an older format, was saved with other
 * `machine_networks` or `owner_writes_only` settings, or has fewer than `machinesMin` machines. On
 * failure, returns the reason and leaves the table empty. Never throws.
 */
export function loadTableImage(
  path: string,
  plan: SharedTablePlan,
  { machinesMin = 0, guards }: { readonly machinesMin?: number } & Pick<SavedTable, "guards"> = {},
): Result<SavedTable | null, string> {
  // Another process may be saving. In this order, a delta that does not match is older than the snapshot.
  const found = readDelta(path);
  return withFile(path, (file) => {
    // Without its delta, the snapshot could have much older access rules than the database.
    if (!found.ok) return found;
    const delta = found.value?.head.base === baseIdOf(file.head, file.sum) ? found.value : null;
    const { head } = delta ?? file;
    if (head.machines < machinesMin) return success(null);
    // The table serves requests immediately, before any thread could remove rows that
    // `machine_networks` or `owner_writes_only` rejects.
    if (head.guards !== guards) return success(null);
    const load = ImageLoad.begin(plan, head);
    if (!load.ok) return load;
    if (!isIntact(file, load.value.parts)) {
      load.value.abandon();
      return failure("the checksum does not match");
    }
    if (delta !== null) applyDifferences(delta.records, load.value.parts);
    load.value.finish();
    const { savedMs, globalRows } = head;
    // Without its position, the global cluster's stream sends all rows again while the table serves.
    const watermarks = head.watermarks.slice(0, globalRows === GLOBAL_ROWS ? undefined : 1);
    return success({ watermarks, savedMs });
  });
}

/** An open snapshot file whose header line has been read. */
interface OpenFile {
  readonly fd: number;
  readonly firstLine: Uint8Array;
  readonly head: FileHead;
  /** The checksum at the end of the file. */
  readonly sum: string;
}

interface FileHead extends SavedTable, ImageMetadata {
  readonly format: string;
  readonly version: number;
  readonly globalRows?: number;
  /** In a delta, identifies the snapshot that it applies to. */
  readonly base?: string;
}

/** Returns the contents of a snapshot without its checksum. Most parts are views of the table's memory. */
function partsOf(table: SavedTable & { readonly image: TableImage }): Uint8Array[] {
  return [Buffer.from(`${JSON.stringify(headOf(table))}\n`), ...table.image.parts];
}

function headOf(table: SavedTable & { readonly image: TableImage }): FileHead {
  const { watermarks, savedMs, guards, tightened, image } = table;
  const { parts: _parts, ...facts } = image;
  const versions = { format: FORMAT, version: VERSION, globalRows: GLOBAL_ROWS };
  return { ...versions, watermarks, savedMs, guards, ...facts, tightened };
}

/**
 * Writes or copies `parts`, which may change afterwards. Returns a function that completes the file.
 * A small table is copied, because each file operation wakes two threads and delays changes.
 */
async function startWriting(
  file: FileHandle,
  parts: readonly Uint8Array[],
): Promise<() => Promise<void>> {
  const length = parts.reduce((sum, part) => sum + part.byteLength, 0);
  if (length > COPIED_BYTES_MAX) {
    for (const part of parts) await writeAll(file, part, CHUNK_BYTES);
    return async () => await file.appendFile(sumText(await sumOf(file)));
  }
  const copy = Buffer.concat(parts, length + SUM_BYTES);
  return () => {
    copy.write(sumText(crc32(copy.subarray(0, length))), length, "latin1");
    return writeAll(file, copy, copy.length);
  };
}

async function writeAll(file: FileHandle, bytes: Uint8Array, chunkBytes: number): Promise<void> {
  for (let at = 0; at < bytes.byteLength;) {
    const length = Math.min(chunkBytes, bytes.byteLength - at);
    at += (await file.write(bytes, at, length)).bytesWritten;
  }
}

/**
 * Returns the CRC-32 of the file's bytes before `end`. Reads asynchronously from the page cache, so
 * the thread is not blocked.
 */
async function sumOf(file: FileHandle, end = Infinity): Promise<number> {
  const piece = new Uint8Array(CHUNK_BYTES);
  let sum = 0;
  for (let at = 0; ;) {
    const { bytesRead } = await file.read(piece, 0, Math.min(CHUNK_BYTES, end - at), at);
    if (bytesRead === 0) return sum;
    sum = crc32(piece.subarray(0, bytesRead), sum);
    at += bytesRead;
  }
}

/**
 * Opens a snapshot, validates its header and calls `use`. The value is null if the file is missing
 * or has an older format.
 */
function withFile<Value>(
  path: string,
  use: (file: OpenFile) => Result<Value, string>,
): Result<Value | null, string> {
  let fd: number;
  try {
    fd = openSync(path, "r");
  } catch (error) {
    const isMissing = (error as NodeJS.ErrnoException).code === "ENOENT";
    return isMissing ? success(null) : failure(errorText(error));
  }
  try {
    const firstLine = readFirstLine(fd);
    if (firstLine === null) return failure("the file is truncated");
    const head = JSON.parse(firstLine.toString("utf8")) as FileHead;
    if (head.format !== FORMAT) return failure("the file is not a routing table snapshot");
    if (head.version < VERSION) return success(null);
    if (head.version !== VERSION)
      return failure(`unsupported format version ${String(head.version)}`);
    const bytes = head.lengths.reduce((sum, length) => sum + length, firstLine.length + SUM_BYTES);
    if (fstatSync(fd).size !== bytes) return failure("the file is truncated");
    const sum = Buffer.alloc(SUM_BYTES);
    readAll(fd, sum, bytes - SUM_BYTES);
    return use({ fd, firstLine, head, sum: sum.toString("latin1") });
  } catch (error) {
    return failure(errorText(error));
  } finally {
    closeSync(fd);
  }
}

function readFirstLine(fd: number): Buffer | null {
  for (let size = FIRST_LINE_BYTES; ; size *= 4) {
    const bytes = Buffer.alloc(size);
    const length = readAll(fd, bytes, 0);
    const end = bytes.subarray(0, length).indexOf(NEWLINE);
    if (end >= 0) return bytes.subarray(0, end + 1);
    if (length < size) return null;
  }
}

/** Reads the file's body into `parts` and returns whether the checksum matches. */
function isIntact(
  { fd, firstLine, head, sum: written }: OpenFile,
  parts: readonly Uint8Array[],
): boolean {
  let from = firstLine.length;
  let sum = crc32(firstLine);
  for (const [index, target] of parts.entries()) {
    // A delta can have changed the length of a part.
    const length = head.lengths[index] ?? 0;
    const part = length > target.length ? new Uint8Array(length) : target.subarray(0, length);
    for (let at = 0; at < part.byteLength; at += CHUNK_BYTES) {
      const piece = part.subarray(at, at + CHUNK_BYTES);
      if (readAll(fd, piece, from + at) < piece.byteLength) return false;
      sum = crc32(piece, sum);
    }
    if (length > target.length) target.set(part.subarray(0, target.length));
    from += length;
  }
  return written === sumText(sum);
}

/** Reads until `bytes` is full or the file ends. Returns the number of bytes read. */
function readAll(fd: number, bytes: Uint8Array, position: number): number {
  let length = 0;
  while (length < bytes.byteLength) {
    const count = readSync(fd, bytes, length, bytes.byteLength - length, position + length);
    if (count === 0) break;
    length += count;
  }
  return length;
}

function sumText(sum: number): string {
  return sum.toString(16).padStart(SUM_BYTES, "0");
}

const DELTA_DAMAGED = "the checksum of its delta file does not match";
const FORMAT = "patina-table";
const VERSION = 4;
/** Version of the rows that `tableRowsOf` derives. Increase it when a global row yields further ones. */
const GLOBAL_ROWS = 2;
/** Length of the checksum, which has no trailing newline. */
const SUM_BYTES = 8;
/** Initial buffer size for the header line, which is normally far shorter. */
const FIRST_LINE_BYTES = 2 ** 16;
/**
 * Size of each read and write. A chunk is still in the CPU cache when it is checksummed, and larger
 * writes are up to four times slower.
 */
const CHUNK_BYTES = 2 ** 20;
/** Size of the largest snapshot that is copied. Copying and checksumming it takes a few milliseconds. */
const COPIED_BYTES_MAX = 4 * 2 ** 20;
const NEWLINE = 0x0a;
