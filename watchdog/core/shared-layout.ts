/**
 * Layout of beats (a loop's liveness counter) and breadcrumbs (records of its current work) in
 * shared memory, and the functions that the watchdog uses to read them.
 *
 * Each loop has one region, written by the thread that runs the loop (`loop-beat.ts`). The
 * reader may read at any time, even while the writer is stuck in the middle of a breadcrumb. Every
 * ring entry is therefore protected by a seqlock: its sequence number is odd during a write and has
 * changed afterwards. The reader skips a torn entry and never waits for it.
 *
 * | Bytes   | Content                                                                      |
 * |---------|------------------------------------------------------------------------------|
 * | 0..63   | Int32 slots, see `CELL`                                                      |
 * | 64..127 | Float64 vitals, see `VITAL`                                                  |
 * | 128..   | Ring of 16 breadcrumbs. Each has Int32 sequence, kind, length and truncation |
 * |         | flag, a Float64 value, and 512 bytes of data                                 |
 */
import { reloadSequence } from "#base/shared-memory/ordering.ts";
import type { BreadcrumbRecord, LoopPhase } from "../types.ts";

/**
 * Maximum size of a breadcrumb (a loop's record of its current work), enough for a change ID and a
 * primary key. Longer data is truncated.
 */
export const BREADCRUMB_BYTES_MAX = 512;

/** Number of breadcrumbs (records of recent work) retained per loop. */
export const BREADCRUMBS_KEPT = 16;

/** Interval between the beats of a resting loop, and thus the longest time for which it waits for events. */
export const RESTING_BEAT_MS = 1_000;

/** Loop phases, indexed by the number stored in shared memory. */
export const PHASES: readonly LoopPhase[] = ["boot", "load", "apply", "steady", "drain"];

/**
 * Indexes of an event loop's shared-memory Int32 slots. `beats` and `progress` wrap around, so
 * compare them only for equality.
 */
export const CELL = {
  /** 0 if never attached, 1 while watched, 2 after detaching. */
  watched: 0,
  beats: 1,
  phase: 2,
  progress: 3,
  /** Node's thread ID. The main thread is 0. */
  threadId: 4,
  /** The kernel's thread ID, or 0 if unknown. */
  nativeThreadId: 5,
  /** Total number of breadcrumbs written. The newest is at (cursor - 1) modulo the ring size. */
  cursor: 6,
  /** 1 while the most recently recorded work is in progress. */
  inProgress: 7,
  /** Counts finished units of startup work. It wraps around. */
  startupWork: 8,
  /** 1 while the loop rests (see `attach-loop.ts`). The watchdog resets it to wake the loop. */
  resting: 9,
  /** Number of polls that found the resting loop waiting for events. The watchdog writes it. */
  idlePolls: 10,
} as const;

/** Indexes of an event loop's shared-memory Float64 slots. */
export const VITAL = {
  heapUsed: 0,
  heapTotal: 1,
  external: 2,
  utilisation: 3,
  idleMs: 4,
  requestLoad: 5,
} as const;

/** Typed views of one loop's region of shared memory. */
export interface LoopRegion {
  readonly cells: Int32Array;
  readonly vitals: Float64Array;
  readonly ring: readonly RingEntry[];
}

/**
 * Typed views of one breadcrumb (record of a loop's work). `cells` holds the sequence number, kind,
 * length and truncation flag.
 */
export interface RingEntry {
  readonly cells: Int32Array;
  readonly value: Float64Array;
  readonly bytes: Uint8Array;
  /** Another view of `bytes`. */
  readonly words: DataView;
}

/** The values that the watchdog reads from a loop's shared memory on each poll. */
interface LoopCells {
  readonly isWatched: boolean;
  readonly beats: number;
  readonly phase: LoopPhase;
  readonly progress: number;
  /** Total idle time as of the last liveness signal. */
  readonly idleMs: number;
  readonly threadId: number;
  readonly nativeThreadId: number;
}

/** Creates zeroed shared memory for `loops` loops. */
export function allocateLoops(loops: number): SharedArrayBuffer {
  return new SharedArrayBuffer(Math.max(loops, 1) * REGION_BYTES);
}

/** Returns views of a loop's region of shared memory. `loop` is its index in declaration order. */
export function loopRegion(buffer: SharedArrayBuffer, loop: number): LoopRegion {
  const start = loop * REGION_BYTES;
  const ring = Array.from({ length: BREADCRUMBS_KEPT }, (_unused, index) => {
    const at = start + HEAD_BYTES + index * ENTRY_BYTES;
    return {
      cells: new Int32Array(buffer, at, 4),
      value: new Float64Array(buffer, at + 16, 1),
      bytes: new Uint8Array(buffer, at + 24, BREADCRUMB_BYTES_MAX),
      words: new DataView(buffer, at + 24, BREADCRUMB_BYTES_MAX),
    };
  });
  return {
    cells: new Int32Array(buffer, start, 16),
    vitals: new Float64Array(buffer, start + 64, 8),
    ring,
  };
}

/** Returns views of every loop's region. */
export function allLoopRegions(buffer: SharedArrayBuffer): LoopRegion[] {
  const length = buffer.byteLength / REGION_BYTES;
  return Array.from({ length }, (_, loop) => loopRegion(buffer, loop));
}

/** Reads a loop's counters and phase. A poll that found it waiting for events is a beat and progress. */
export function readLoop({ cells, vitals }: LoopRegion): LoopCells {
  const idlePolls = Atomics.load(cells, CELL.idlePolls);
  return {
    isWatched: Atomics.load(cells, CELL.watched) === 1,
    beats: (Atomics.load(cells, CELL.beats) + idlePolls) | 0,
    phase: PHASES[Atomics.load(cells, CELL.phase)] ?? "steady",
    progress: (Atomics.load(cells, CELL.progress) + idlePolls) | 0,
    idleMs: vitals[VITAL.idleMs] ?? 0,
    threadId: Atomics.load(cells, CELL.threadId),
    nativeThreadId: Atomics.load(cells, CELL.nativeThreadId),
  };
}

/** Returns the record (breadcrumb) of the work in progress, or null if there is none. */
export function currentBreadcrumb(region: LoopRegion): BreadcrumbRecord | null {
  if (Atomics.load(region.cells, CELL.inProgress) !== 1) return null;
  return readEntry(region, Atomics.load(region.cells, CELL.cursor) - 1);
}

/**
 * Returns the most recent records of a loop's work (breadcrumbs), newest first. Skips entries that
 * are being written.
 */
export function lastBreadcrumbs(region: LoopRegion): readonly BreadcrumbRecord[] {
  const cursor = Atomics.load(region.cells, CELL.cursor);
  const records: BreadcrumbRecord[] = [];
  for (let back = 1; back <= BREADCRUMBS_KEPT; back++) {
    const record = readEntry(region, cursor - back);
    if (record !== null) records.push(record);
  }
  return records;
}

function readEntry(region: LoopRegion, position: number): BreadcrumbRecord | null {
  const entry = region.ring[position & (BREADCRUMBS_KEPT - 1)];
  if (entry === undefined) return null;
  const before = Atomics.load(entry.cells, 0);
  // Zero means never written, and an odd number means a write is in progress.
  if (before === 0 || (before & 1) === 1) return null;
  const kind = entry.cells[1] ?? 0;
  const length = Math.min(Math.max(entry.cells[2] ?? 0, 0), BREADCRUMB_BYTES_MAX);
  const isCut = entry.cells[3] === 1;
  const value = entry.value[0] ?? 0;
  const bytes = Uint8Array.from(entry.bytes.subarray(0, length));
  if (reloadSequence(entry.cells, 0) !== before) return null;
  return { kind, value, bytes, isCut };
}

const HEAD_BYTES = 128;
const ENTRY_BYTES = 24 + BREADCRUMB_BYTES_MAX;
/** A multiple of 64, so that no two loops share a cache line. */
const REGION_BYTES = Math.ceil((HEAD_BYTES + BREADCRUMBS_KEPT * ENTRY_BYTES) / 64) * 64;
