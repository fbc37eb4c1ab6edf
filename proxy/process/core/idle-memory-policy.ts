/**
 * When a thread gives memory back. V8 keeps what a start or a burst of work has made it take, a third of an
 * edge's memory, until more work comes.
 *
 * ```
 *              idle, and the heap has grown
 *  watching ---------------------------------> shrink --> shrink --> trim
 *      ^------------------------------------------------------------'
 * ```
 *
 * The second collection moves together what the first has left. A thread with a little steady work grows
 * again each time, so the rest between two rounds grows until the thread is busy.
 */

export interface ThreadSample {
  /** Share of the time since the last sample in which its event loop has worked. */
  readonly utilisation: number;
  /** Share of the process's cores that all its threads have used in that time. */
  readonly processLoad: number;
  /** Resident. */
  readonly heapBytes: number;
}

export type MemoryStep = "none" | "shrink" | "trim";

/** For one thread, which is sampled every few seconds. */
export class IdleMemoryPolicy {
  /** Of a round under way, the last first. */
  #steps: MemoryStep[] = [];
  #idleSamples = 0;
  #idleSamplesMin = IDLE_SAMPLES_MIN;
  #leastBytes = 0;

  next({ utilisation, processLoad, heapBytes }: ThreadSample): MemoryStep {
    if (utilisation > BUSY || processLoad > PROCESS_BUSY) {
      this.#steps = [];
      this.#idleSamples = 0;
      this.#idleSamplesMin = IDLE_SAMPLES_MIN;
      return "none";
    }
    // A collection is work itself, so a round needs no idle samples.
    const step = this.#steps.pop();
    if (step === "trim") this.#leastBytes = heapBytes;
    if (step !== undefined) return step;
    this.#idleSamples = utilisation > IDLE ? 0 : this.#idleSamples + 1;
    const hasGrown = heapBytes > this.#leastBytes + GROWTH_BYTES_MIN;
    if (this.#idleSamples < this.#idleSamplesMin || !hasGrown) return "none";
    this.#idleSamples = 0;
    this.#idleSamplesMin = Math.min(4 * this.#idleSamplesMin, IDLE_SAMPLES_MAX);
    this.#steps = ["trim", "shrink"];
    return "shrink";
  }
}

/** A few hundred requests a second. A collection holds up those that meet it for some milliseconds. */
const IDLE = 0.02;
const BUSY = 0.1;
/** A collection would take the core from a data plane, for up to 60 ms. All rounds together use less. */
const PROCESS_BUSY = 0.3;
/**
 * Longer than a pause between two bursts. V8 is slow to let a young generation grow again, which costs the
 * next 200,000 requests or so about 2 % of their CPU.
 */
const IDLE_SAMPLES_MIN = 4;
const IDLE_SAMPLES_MAX = 300;
/** Less is not worth two collections. */
const GROWTH_BYTES_MIN = 3 * 2 ** 20;
