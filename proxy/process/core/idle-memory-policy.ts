/**
 * Decides when an idle thread returns memory to the OS. Otherwise V8 keeps what it allocated during
 * startup or a burst, a third of an edge's memory, until there is more work.
 *
 * ```
 *              idle, and the heap has grown
 *  watching ---------------------------------> shrink --> shrink --> trim
 *      ^------------------------------------------------------------'
 * ```
 *
 * These three steps form a round. The second garbage collection compacts what the first left
 * behind. A thread with a little steady work grows again after each round, so the interval between
 * rounds increases until the thread becomes busy.
 *
 * A collection also discards optimized code whose objects have all been freed, which makes the next
 * 10,000 or so requests cost 20% more. If a thread becomes busy soon after a round, it therefore
 * waits longer after later bursts.
 */

interface ThreadSample {
  /** The thread's event loop utilization since the last sample, from 0 to 1. */
  readonly utilisation: number;
  /** The CPU use of the entire process in that period, as a fraction of its cores. */
  readonly processLoad: number;
  /** Resident size of the thread's heap. */
  readonly heapBytes: number;
}

/** A thread's regular work, which decides the utilization below which it counts as idle. */
export type ThreadWork = keyof typeof IDLE;

export type MemoryStep = "none" | "shrink" | "trim";

/** The policy for one thread, which is sampled every few seconds. */
export class IdleMemoryPolicy {
  /** The remaining steps of the current round of memory release, in reverse order. */
  #steps: MemoryStep[] = [];
  #idleSamples = 0;
  #idleSamplesMin = IDLE_SAMPLES_MIN;
  /** The value to which `#idleSamplesMin` is reset when the thread is busy. */
  #idleSamplesAfterBurst = IDLE_SAMPLES_MIN;
  /**
   * Samples since the last round of memory release began, or null once that round has been
   * evaluated.
   */
  #samplesSinceRound: number | null = null;
  #hasHadRound = false;
  #leastBytes = 0;
  readonly #idleMax: number;

  constructor(work: ThreadWork = "requests") {
    this.#idleMax = IDLE[work];
  }

  next({ utilisation, processLoad, heapBytes }: ThreadSample): MemoryStep {
    const isBusy = utilisation > (this.#steps.length > 0 ? BUSY_IN_ROUND : BUSY);
    this.#evaluateLastRound(isBusy);
    if (isBusy || processLoad > PROCESS_BUSY) {
      this.#steps = [];
      this.#idleSamples = 0;
      this.#idleSamplesMin = this.#idleSamplesAfterBurst;
      return "none";
    }
    // Garbage collection itself uses CPU, so a round in progress does not require idle samples.
    const step = this.#steps.pop();
    if (step === "trim") this.#leastBytes = heapBytes;
    if (step !== undefined) return step;
    this.#idleSamples = utilisation > this.#idleMax ? 0 : this.#idleSamples + 1;
    const hasGrown = heapBytes > this.#leastBytes + GROWTH_BYTES_MIN;
    if (this.#idleSamples < this.#idleSamplesMin || !hasGrown) return "none";
    this.#idleSamples = 0;
    this.#idleSamplesMin = longer(this.#idleSamplesMin);
    // The first round of memory release frees the garbage from startup, which is always worthwhile,
    // so it is not evaluated.
    if (this.#hasHadRound) this.#samplesSinceRound = 0;
    this.#hasHadRound = true;
    this.#steps = ["trim", "shrink"];
    return "shrink";
  }

  #evaluateLastRound(isBusy: boolean): void {
    if (this.#samplesSinceRound === null) return;
    this.#samplesSinceRound += 1;
    if (isBusy) this.#idleSamplesAfterBurst = longer(this.#idleSamplesAfterBurst);
    else if (this.#samplesSinceRound >= SOON_SAMPLES)
      this.#idleSamplesAfterBurst = IDLE_SAMPLES_MIN;
    else return;
    this.#samplesSinceRound = null;
  }
}

function longer(samples: number): number {
  return Math.min(4 * samples, IDLE_SAMPLES_MAX);
}

/** Utilization below which a thread is idle. */
const IDLE = {
  /** This is a few hundred requests per second. A collection delays concurrent ones by a few milliseconds. */
  requests: 0.02,
  /**
   * A steady stream of changes uses only 1 to 2% of a thread's time, and a memory cleanup would cost as much
   * as ten seconds of that work.
   */
  changes: 0.005,
  /** The health checks of a few hundred machines use 2 to 4%. They never end, and no visitor waits for them. */
  checks: 0.06,
} as const;
const BUSY = 0.1;
/**
 * Replaces `BUSY` after a collection, which can itself take a quarter of a second on a shared core. It would
 * otherwise abort its own round, and the thread would start new rounds indefinitely.
 */
const BUSY_IN_ROUND = 0.25;
/**
 * Process load above which no memory is released, because a garbage collection would take a core
 * from a proxy thread for up to 60 ms. The collections of all threads together stay below this
 * load.
 */
const PROCESS_BUSY = 0.3;
/**
 * Number of idle samples before memory is released, chosen to outlast a pause between bursts. V8
 * regrows a young generation slowly, which adds about 2% CPU to the next 200,000 or so requests.
 */
const IDLE_SAMPLES_MIN = 4;
const IDLE_SAMPLES_MAX = 300;
/** A burst within this many samples (one minute) means that memory was last released too early. */
const SOON_SAMPLES = 30;
/** Minimum heap growth that justifies two garbage collections. */
const GROWTH_BYTES_MIN = 3 * 2 ** 20;
