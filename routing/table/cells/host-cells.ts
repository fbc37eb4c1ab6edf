/**
 * Per-host state that all threads share: whether SWIM reports the host as down, and its distance,
 * which is the minimum of its recent RTT samples.
 *
 * Samples come from QUIC paths and TCP connects. A busy event loop or a delayed ACK can inflate a
 * sample, but nothing can shorten one, so the minimum is the best estimate. Only the last 20
 * samples are used, as in Corrosion, so that the estimate recovers when a path becomes slower.
 *
 * Each host has one slot (`cell`) with the layout `[is down | current distance | sample count |
 * distance that candidates are sorted by | recent samples]`. Slot 0 is a header: its first word is
 * the number of hosts that are down, and its second word is the highest allocated slot number.
 *
 * Once the window is full, the sample count cycles between one and two windows, so it never overflows.
 */

/** One thread's view of the shared-memory slots that hold each host's status and RTT samples. */
export class HostCells {
  readonly #words: Int32Array;
  readonly #floats: Float32Array;

  constructor(buffer: SharedArrayBuffer) {
    this.#words = new Int32Array(buffer);
    this.#floats = new Float32Array(buffer);
  }

  /** Allocates slots for `capacity` hosts. Unused slots consume no physical memory. */
  static allocate(capacity: number): SharedArrayBuffer {
    return new SharedArrayBuffer(capacity * STRIDE * 4);
  }

  /** Total number of slots. */
  get capacity(): number {
    return this.#words.length / STRIDE;
  }

  /** The highest slot number allocated so far. */
  get last(): number {
    return this.#words[1] as number;
  }

  set last(host: number) {
    this.#words[1] = host;
  }

  /**
   * Records an RTT sample and returns whether candidates need re-sorting. The distance must change
   * by more than 10% and more than 0.2 ms, so that noise on a short path does not reorder them.
   */
  sample(host: number, rttMs: number): boolean {
    if (host === 0 || !Number.isFinite(rttMs) || rttMs < 0) return false;
    const at = host * STRIDE;
    const earlier = Atomics.load(this.#words, at + 2);
    this.#floats[at + HEADER + (earlier % WINDOW)] = rttMs;
    const least = this.#least(at, Math.min(earlier + 1, WINDOW));
    const hasMoved = earlier === 0 || isNotable(this.#floats[at + 1] as number, least);
    if (hasMoved) this.#floats[at + 1] = least;
    // Count the sample last. Otherwise another thread could read a sample or distance that has not
    // been written yet as 0 ms. Of two concurrent samples, one may be lost, which is harmless.
    Atomics.compareExchange(this.#words, at + 2, earlier, reduced(earlier + 1));
    return hasMoved;
  }

  #least(at: number, samples: number): number {
    let least = Infinity;
    for (let index = 0; index < samples; index += 1) {
      least = Math.min(least, this.#floats[at + HEADER + index] as number);
    }
    return least;
  }

  /** Returns whether a sample is so far above the host's distance that it could raise it. */
  isSlowSample(host: number, rttMs: number): boolean {
    const distance = this.distance(host);
    return distance >= 0 && rttMs > distance && isNotable(distance, rttMs);
  }

  /** Returns the measured RTT in milliseconds, or -1 if there is no sample. */
  distance(host: number): number {
    const at = host * STRIDE;
    if (host === 0 || Atomics.load(this.#words, at + 2) === 0) return -1;
    return this.#floats[at + 1] as number;
  }

  /** Records the host's current RTT as the value that its candidates are sorted by. */
  placed(host: number): void {
    if (host !== 0) this.#floats[host * STRIDE + 3] = this.#floats[host * STRIDE + 1] as number;
  }

  /** Returns whether the host's RTT has changed since its candidates were last sorted. */
  isMisplaced(host: number): boolean {
    return host !== 0 && this.#floats[host * STRIDE + 3] !== this.#floats[host * STRIDE + 1];
  }

  /** Returns a copy of all allocated slots with their SWIM status cleared. */
  copy(): Int32Array {
    const words = this.#words.slice(0, (this.last + 1) * STRIDE);
    for (let at = 0; at < words.length; at += STRIDE) words[at] = 0;
    return words;
  }

  /**
   * Restores the slots that another process saved with `copy`. A file may be from a release whose sample
   * count overflowed, which left it negative or the distance infinite.
   */
  adopt(saved: Int32Array): void {
    const words = this.#words;
    words.set(saved);
    for (let at = STRIDE; at < saved.length; at += STRIDE) {
      const count = words[at + 2] as number;
      const isDamaged = count < 0 || !Number.isFinite(this.#floats[at + 1]);
      words[at + 2] = isDamaged ? WINDOW : reduced(count);
      if (isDamaged) this.#floats[at + 1] = this.#least(at, WINDOW);
    }
  }

  /** Clears a host's RTT samples and SWIM status. */
  forget(host: number): void {
    this.setDown(host, false);
    this.#words.fill(0, host * STRIDE, (host + 1) * STRIDE);
  }

  /** Records whether SWIM reports the host as down. */
  setDown(host: number, isDown: boolean): void {
    if (host === 0 || this.isDown(host) === isDown) return;
    Atomics.store(this.#words, host * STRIDE, isDown ? 1 : 0);
    Atomics.add(this.#words, 0, isDown ? 1 : -1);
  }

  /** Whether SWIM reports any host as down. */
  get isAnyDown(): boolean {
    return this.#words[0] !== 0;
  }

  /** Returns whether SWIM reports the host as down. */
  isDown(host: number): boolean {
    return host !== 0 && this.#words[host * STRIDE] === 1;
  }
}

/** Returns the lowest sample count with the same position in the window and as many valid samples. */
function reduced(count: number): number {
  return count < WINDOW ? count : WINDOW + (count % WINDOW);
}

function isNotable(before: number, after: number): boolean {
  const difference = Math.abs(after - before);
  return difference > 0.2 && difference > before / 10;
}

const WINDOW = 20;
const HEADER = 4;
const STRIDE = HEADER + WINDOW;
