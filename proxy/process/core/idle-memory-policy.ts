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
 *
 * A collection also takes compiled code whose objects are all gone, and the next 10,000 requests or so cost
 * a fifth more. So a thread that is busy again soon after a round waits longer after its next bursts.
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
  /** What that is set back to when the thread is busy. */
  #idleSamplesAfterBurst = IDLE_SAMPLES_MIN;
  /** Since a round began; null = it is known what came of the last one. */
  #samplesSinceRound: number | null = null;
  #hasHadRound = false;
  #leastBytes = 0;

  next({ utilisation, processLoad, heapBytes }: ThreadSample): MemoryStep {
    this.#judgeLastRound(utilisation);
    if (utilisation > BUSY || processLoad > PROCESS_BUSY) {
      this.#steps = [];
      this.#idleSamples = 0;
      this.#idleSamplesMin = this.#idleSamplesAfterBurst;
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
    this.#idleSamplesMin = longer(this.#idleSamplesMin);
    // The first one is for what the start has left, which is worth it whatever follows.
    if (this.#hasHadRound) this.#samplesSinceRound = 0;
    this.#hasHadRound = true;
    this.#steps = ["trim", "shrink"];
    return "shrink";
  }

  #judgeLastRound(utilisation: number): void {
    if (this.#samplesSinceRound === null) return;
    this.#samplesSinceRound += 1;
    if (utilisation > BUSY) this.#idleSamplesAfterBurst = longer(this.#idleSamplesAfterBurst);
    else if (this.#samplesSinceRound >= SOON_SAMPLES)
      this.#idleSamplesAfterBurst = IDLE_SAMPLES_MIN;
    else return;
    this.#samplesSinceRound = null;
  }
}

function longer(samples: number): number {
  return Math.min(4 * samples, IDLE_SAMPLES_MAX);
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
/** A minute. */
const SOON_SAMPLES = 30;
/** Less is not worth two collections. */
const GROWTH_BYTES_MIN = 3 * 2 ** 20;
