/** Checks, on the watchdog thread, the event loops that beat rarely because they are idle. */
import { CELL, type LoopRegion, RESTING_BEAT_MS } from "../core/shared-layout.ts";
import { EventWaitProbe } from "./proc-facts.ts";

interface Loop {
  readonly cells: Int32Array;
  readonly probe: EventWaitProbe;
  /** The loop's own count of beats, and the time at which that value was first seen. */
  beats: number;
  beatAtMs: number;
}

export class RestingLoops {
  readonly #loops: readonly Loop[];

  constructor(regions: readonly LoopRegion[]) {
    this.#loops = regions.map(({ cells }) => {
      return { cells, probe: new EventWaitProbe(), beats: 0, beatAtMs: 0 };
    });
  }

  /**
   * Counts a beat for each resting loop that is waiting for events, and ends the rest of the others. Returns
   * whether all watched loops are still resting.
   */
  check(nowMs: number): boolean {
    let areAllResting = true;
    for (const loop of this.#loops) {
      const { cells } = loop;
      if (Atomics.load(cells, CELL.watched) !== 1) continue;
      const isResting = Atomics.load(cells, CELL.resting) === 1;
      if (isResting && isWaitingForEvents(loop, nowMs)) {
        Atomics.add(cells, CELL.idlePolls, 1);
        continue;
      }
      areAllResting = false;
      if (!isResting) continue;
      Atomics.store(cells, CELL.resting, 0);
      Atomics.notify(cells, CELL.resting);
    }
    return areAllResting;
  }
}

function isWaitingForEvents(loop: Loop, nowMs: number): boolean {
  const beats = Atomics.load(loop.cells, CELL.beats);
  if (beats !== loop.beats) loop.beatAtMs = nowMs;
  loop.beats = beats;
  // A thread that a debugger has stopped stays in its system call.
  if (nowMs - loop.beatAtMs > RESTING_BEAT_MS + TOLERANCE_MS) return false;
  // A longer wait ignores the loop's timers, as that for a synchronous child process does.
  return loop.probe.timeoutMs(Atomics.load(loop.cells, CELL.nativeThreadId)) <= RESTING_BEAT_MS;
}

const TOLERANCE_MS = 100;
