/**
 * Writes one event loop's beats, phase, progress and breadcrumbs to shared memory. A beat is a
 * counter increment that shows the loop is running. A breadcrumb records the work that the loop is
 * about to do.
 *
 * Exactly one thread writes each region. A beat costs about 10 ns and a 40-character breadcrumb
 * about 100 ns, so one breadcrumb per change or request is affordable. Nothing here allocates or
 * blocks.
 */
import type { LoopBeatPlan, LoopPhase } from "../types.ts";
import { BREADCRUMBS_KEPT, BREADCRUMB_BYTES_MAX, CELL, VITAL } from "./shared-layout.ts";
import {
  type LoopRegion,
  type RingEntry,
  PHASES,
  allocateLoops,
  loopRegion,
} from "./shared-layout.ts";

/** A loop's memory usage and utilization, written about once a second. */
interface LoopVitals {
  readonly heapUsedBytes: number;
  readonly heapTotalBytes: number;
  readonly externalBytes: number;
  /** Event-loop utilization since the last report, from 0 to 1. */
  readonly utilisation: number;
}

/** Identifies the thread that runs the loop. */
interface LoopThread {
  /** Node's thread ID. The main thread is 0. */
  readonly threadId: number;
  /** The kernel's thread ID, or 0 if unknown. */
  readonly nativeThreadId: number;
}

export class LoopBeat {
  readonly #region: LoopRegion;
  /** Continues from a replaced thread's count, so that a reader never sees an old value again. */
  #beats: number;
  #progress: number;
  #cursor: number;
  /** Calls of `startLoading` that have not finished. */
  #loads = 0;

  private constructor(region: LoopRegion) {
    this.#region = region;
    this.#beats = Atomics.load(region.cells, CELL.beats);
    this.#progress = Atomics.load(region.cells, CELL.progress);
    this.#cursor = Atomics.load(region.cells, CELL.cursor);
  }

  /** Starts monitoring the loop, in phase `boot`. Call it on the thread that runs the loop. */
  static attach(plan: LoopBeatPlan, thread: LoopThread): LoopBeat {
    const region = loopRegion(plan.buffer, plan.loop);
    const beat = new LoopBeat(region);
    Atomics.store(region.cells, CELL.threadId, thread.threadId);
    Atomics.store(region.cells, CELL.nativeThreadId, thread.nativeThreadId);
    Atomics.store(region.cells, CELL.inProgress, 0);
    Atomics.store(region.cells, CELL.resting, 0);
    beat.enter("boot");
    Atomics.store(region.cells, CELL.watched, 1);
    return beat;
  }

  /** Returns an instance whose records no watchdog reads. */
  static unwatched(): LoopBeat {
    return new LoopBeat(loopRegion(allocateLoops(1), 0));
  }

  /** Records that the loop is running (a beat) and the loop's total idle time. */
  turn(idleMs: number): void {
    this.#region.vitals[VITAL.idleMs] = idleMs;
    this.beat();
  }

  /** Records the utilization of a loop that serves requests since its previous beat, from 0 to 1. */
  requestLoad(utilisation: number): void {
    this.#region.vitals[VITAL.requestLoad] = utilisation;
  }

  /** Records that the loop is running. */
  beat(): void {
    this.#beats = (this.#beats + 1) | 0;
    Atomics.store(this.#region.cells, CELL.beats, this.#beats);
  }

  /**
   * Changes the phase. This counts as a beat and as progress, so the new phase starts with its full
   * time limit.
   */
  enter(phase: LoopPhase): void {
    Atomics.store(this.#region.cells, CELL.phase, PHASES.indexOf(phase));
    this.progress();
    this.beat();
  }

  /**
   * Gives a `steady` loop the blocking time limit of phase `load` until the returned function is
   * called.
   */
  startLoading(): () => void {
    if (this.#loads === 0 && this.phase !== "steady") return () => undefined;
    if (this.#loads++ === 0) this.enter("load");
    return () => {
      if (--this.#loads === 0 && this.phase === "load") this.enter("steady");
    };
  }

  /** The current phase. */
  get phase(): LoopPhase {
    return PHASES[Atomics.load(this.#region.cells, CELL.phase)] ?? "steady";
  }

  /**
   * Records useful work, such as transferring bytes, accepting a connection or finishing a request.
   */
  progress(): void {
    this.#progress = (this.#progress + 1) | 0;
    // A plain store is enough: this runs several times per request, and nothing depends on its
    // ordering.
    this.#region.cells[CELL.progress] = this.#progress;
  }

  /** Records the end of a costly step, such as a handshake, so that many in one iteration are not a stall. */
  finishStep(): void {
    this.beat();
    this.progress();
  }

  /**
   * Records that a part of the startup has finished, such as loading a batch of rows. This restarts the
   * loop's time limit and the timeout of an upgrade, so call it only for work that has an end.
   */
  advanceStartup(): void {
    Atomics.add(this.#region.cells, CELL.startupWork, 1);
    this.beat();
  }

  /**
   * Records the work that is about to start: a `kind` from 1 to 255, a number, and text or bytes
   * (truncated to 512 bytes). It remains the work in progress until `done` or the next breadcrumb.
   */
  breadcrumb(kind: number, value: number, note: string | Uint8Array): void {
    const entry = this.#beginEntry(kind, value);
    if (typeof note === "string") {
      const { read, written } = ENCODER.encodeInto(note, entry.bytes);
      this.#endEntry(entry, written, read < note.length);
    } else {
      const length = Math.min(note.length, BREADCRUMB_BYTES_MAX);
      entry.bytes.set(length === note.length ? note : note.subarray(0, length));
      this.#endEntry(entry, length, length < note.length);
    }
  }

  /** Like `breadcrumb`, for a range of `source` and the number 0. It allocates nothing. */
  rangeBreadcrumb(kind: number, source: DataView, start: number, end: number): void {
    const entry = this.#beginEntry(kind, 0);
    const { words } = entry;
    const length = Math.min(end - start, BREADCRUMB_BYTES_MAX);
    let at = 0;
    for (; at + 4 <= length; at += 4) words.setInt32(at, source.getInt32(start + at, true), true);
    for (; at < length; at += 1) words.setUint8(at, source.getUint8(start + at));
    this.#endEntry(entry, length, length < end - start);
  }

  /** Marks the work of the last breadcrumb as finished. */
  done(): void {
    this.#region.cells[CELL.inProgress] = 0;
  }

  #beginEntry(kind: number, value: number): RingEntry {
    const entry = this.#region.ring[this.#cursor & (BREADCRUMBS_KEPT - 1)] as RingEntry;
    // A read-modify-write, unlike a store, keeps the following writes from being reordered before it.
    Atomics.add(entry.cells, 0, 1);
    entry.cells[1] = kind;
    entry.value[0] = value;
    return entry;
  }

  #endEntry(entry: RingEntry, length: number, isCut: boolean): void {
    const { cells } = this.#region;
    entry.cells[2] = length;
    entry.cells[3] = isCut ? 1 : 0;
    Atomics.store(entry.cells, 0, ((entry.cells[0] as number) + 1) | 0);
    // Plain stores are enough, because the sequence number protects the entry. The reader relies on
    // these two words only once the loop has stalled, when its stores have long been visible.
    cells[CELL.cursor] = this.#cursor = (this.#cursor + 1) | 0;
    cells[CELL.inProgress] = 1;
  }

  /** Reports memory usage and utilization. */
  vitals(vitals: LoopVitals): void {
    const cells = this.#region.vitals;
    cells[VITAL.heapUsed] = vitals.heapUsedBytes;
    cells[VITAL.heapTotal] = vitals.heapTotalBytes;
    cells[VITAL.external] = vitals.externalBytes;
    cells[VITAL.utilisation] = vitals.utilisation;
  }

  /** Stops monitoring the loop before an intentional exit. */
  leave(): void {
    Atomics.store(this.#region.cells, CELL.watched, 2);
  }
}

const ENCODER = new TextEncoder();
