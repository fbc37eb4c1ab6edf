/**
 * Stores the usage of rate limits in memory of a fixed size, which all threads of an edge share.
 *
 * Usage is measured in time, as in the generic cell rate algorithm (GCRA). With a limit of 10 requests per
 * second, each request adds 100 ms to its key's backlog, and the backlog drains as time passes. A request is
 * rejected if it would make the backlog exceed the key's capacity, which is the time that a full burst adds.
 *
 * A key hashes to a bucket of 16 slots, and one app can hold at most 4 of them. Beyond that, a new key
 * replaces the app's own least used key, so a flood of keys neither resets a client that is being throttled
 * nor affects another app. Only when at least four apps have filled a bucket does one of them lose a slot to
 * a further app, and then it is the app that holds the most.
 */
import type { Salt } from "#base/bytes/salted-hash.ts";

/** Identifies a key by two 64-bit hashes, each as two signed halves. They are the same on every edge. */
interface RateKey {
  readonly appLow: number;
  readonly appHigh: number;
  readonly low: number;
  readonly high: number;
  /** The largest backlog that the limit allows. */
  readonly capacityMs: number;
}

export interface RateCharge extends RateKey {
  /** The backlog that one request adds. */
  readonly costMs: number;
  /** Whether the other edges of the cluster share this key's usage. */
  readonly isShared: boolean;
}

/** The backlog that one edge has added to a key since it last reported that key. */
export interface RateReport extends RateKey {
  readonly usedMs: number;
}

export interface RateTablePlan {
  readonly buffer: SharedArrayBuffer;
  /** Keeps clients from choosing keys that fall into the bucket of another key. */
  readonly salt: Salt;
}

/** One thread's view of the table. All threads must pass times of the same clock. */
export class RateTable {
  /** Its only word becomes 1, with a notification, when shared usage is waiting to be reported. */
  readonly signal: Int32Array;
  /** Called when this thread replaces a key that still has a backlog. */
  onEviction = (): void => undefined;
  readonly #words: Int32Array;
  readonly #times: Float64Array;
  readonly #locks: Int32Array;
  /** Has a 1 for each bucket that may contain unreported usage. */
  readonly #unreported: Uint8Array;
  readonly #salt: Int32Array;

  constructor({ buffer, salt }: RateTablePlan) {
    const buckets = (buffer.byteLength - SIGNAL_BYTES) / BUCKET_BYTES;
    const slotBytes = buckets * SLOTS * SLOT_BYTES;
    this.#words = new Int32Array(buffer, 0, slotBytes / 4);
    this.#times = new Float64Array(buffer, 0, slotBytes / 8);
    this.#locks = new Int32Array(buffer, slotBytes, buckets);
    this.signal = new Int32Array(buffer, slotBytes + buckets * 4, 1);
    this.#unreported = new Uint8Array(buffer, slotBytes + buckets * 4 + SIGNAL_BYTES, buckets);
    this.#salt = Int32Array.from(salt);
  }

  /** Reserves 40 MiB by default, of which only used pages take memory. `buckets` is a power of two. */
  static allocate(salt: Salt, buckets = 65_536): RateTablePlan {
    return { buffer: new SharedArrayBuffer(buckets * BUCKET_BYTES + SIGNAL_BYTES), salt };
  }

  /** Counts a request and returns 0, or returns the whole milliseconds until the limit allows one. */
  take(charge: RateCharge, nowMs: number): number {
    const times = this.#times;
    const bucket = this.#lock(this.#bucketOf(charge));
    const at = this.#slotOf(bucket, charge, nowMs) * SLOT_TIMES;
    const backlogMs = Math.max((times[at + EMPTY_AT] as number) - nowMs, 0) + charge.costMs;
    const waitMs = waitMsOf(charge, backlogMs);
    if (waitMs === 0) {
      times[at + EMPTY_AT] = nowMs + backlogMs;
      if (charge.isShared) this.#addUnreported(at, charge.costMs);
    }
    this.#unlock(bucket);
    return waitMs;
  }

  /** Returns what the last of `count` calls of `take` would return, without counting a request. */
  peek(charge: RateCharge, nowMs: number, count: number): number {
    const bucket = this.#lock(this.#bucketOf(charge));
    const at = this.#find(bucket, charge) * SLOT_TIMES;
    const emptyAtMs = at < 0 ? nowMs : (this.#times[at + EMPTY_AT] as number);
    this.#unlock(bucket);
    return waitMsOf(charge, Math.max(emptyAtMs - nowMs, 0) + count * charge.costMs);
  }

  /** Reverts a successful `take`. */
  give(charge: RateCharge): void {
    const times = this.#times;
    const bucket = this.#lock(this.#bucketOf(charge));
    const at = this.#find(bucket, charge) * SLOT_TIMES;
    if (at >= 0) {
      times[at + EMPTY_AT] = (times[at + EMPTY_AT] as number) - charge.costMs;
      times[at + UNREPORTED] = Math.max((times[at + UNREPORTED] as number) - charge.costMs, 0);
    }
    this.#unlock(bucket);
  }

  /** Adds the usage of another edge. The backlog can then exceed the capacity. */
  addRemote(report: RateReport, nowMs: number): void {
    const times = this.#times;
    const bucket = this.#lock(this.#bucketOf(report));
    const at = this.#slotOf(bucket, report, nowMs) * SLOT_TIMES;
    times[at + EMPTY_AT] = Math.max(times[at + EMPTY_AT] as number, nowMs) + report.usedMs;
    this.#unlock(bucket);
  }

  /**
   * Visits each slot with unreported usage. `share` is that usage as a fraction of the key's capacity. The
   * usage stays unreported until `takeReport`, but only for as long as it is part of the key's backlog.
   */
  scanUnreported(visit: (slot: number, appLow: number, share: number) => void): void {
    this.#eachUnreportedBucket((bucket) => {
      for (let slot = bucket * SLOTS; slot < (bucket + 1) * SLOTS; slot += 1) {
        const usedMs = this.#times[slot * SLOT_TIMES + UNREPORTED] as number;
        if (usedMs === 0) continue;
        const capacityMs = this.#times[slot * SLOT_TIMES + CAPACITY] as number;
        visit(slot, this.#words[slot * SLOT_WORDS + APP_LOW] as number, usedMs / capacityMs);
      }
    });
  }

  /** Returns a slot's unreported usage, and marks it as reported. */
  takeReport(slot: number): RateReport {
    const bucket = this.#lock(Math.floor(slot / SLOTS));
    const word = (offset: number): number => this.#words[slot * SLOT_WORDS + offset] as number;
    const at = slot * SLOT_TIMES;
    const report = {
      appLow: word(APP_LOW),
      appHigh: word(APP_HIGH),
      low: word(LOW),
      high: word(HIGH),
      capacityMs: this.#times[at + CAPACITY] as number,
      usedMs: this.#times[at + UNREPORTED] as number,
    };
    this.#times[at + UNREPORTED] = 0;
    this.#unlock(bucket);
    return report;
  }

  /** Forgets unreported usage that has drained, which would throttle a client at other edges too late. */
  expireUnreported(nowMs: number): void {
    const times = this.#times;
    // Unlike a store, the exchange makes the flags of all earlier signals visible.
    Atomics.exchange(this.signal, 0, 0);
    this.#eachUnreportedBucket((bucket) => {
      this.#lock(bucket);
      this.#unreported[bucket] = 0;
      for (let slot = bucket * SLOTS; slot < (bucket + 1) * SLOTS; slot += 1) {
        const at = slot * SLOT_TIMES;
        const usedMs = times[at + UNREPORTED] as number;
        if (usedMs === 0) continue;
        times[at + UNREPORTED] = 0;
        const backlogMs = (times[at + EMPTY_AT] as number) - nowMs;
        if (backlogMs > 0) this.#addUnreported(at, Math.min(usedMs, backlogMs));
      }
      this.#unlock(bucket);
    });
  }

  #eachUnreportedBucket(visit: (bucket: number) => void): void {
    const flags = this.#unreported;
    for (let at = flags.indexOf(1); at >= 0; at = flags.indexOf(1, at + 1)) visit(at);
  }

  #addUnreported(at: number, usedMs: number): void {
    this.#times[at + UNREPORTED] = (this.#times[at + UNREPORTED] as number) + usedMs;
    const bucket = (at / (SLOTS * SLOT_TIMES)) | 0;
    if (this.#unreported[bucket] === 1) return;
    this.#unreported[bucket] = 1;
    if (Atomics.exchange(this.signal, 0, 1) === 0) Atomics.notify(this.signal, 0);
  }

  #bucketOf({ appLow, low, high }: RateKey): number {
    const salt = this.#salt;
    const one = Math.imul(low ^ appLow, ((salt[0] as number) ^ 0x9e37_79b1) | 1);
    const other = Math.imul(high, ((salt[1] as number) ^ 0x85eb_ca6b) | 1);
    return ((one + other) >>> 16) & (this.#locks.length - 1);
  }

  /** Returns the key's slot, or -1. */
  #find(bucket: number, key: RateKey): number {
    const words = this.#words;
    for (let slot = bucket * SLOTS; slot < (bucket + 1) * SLOTS; slot += 1) {
      const at = slot * SLOT_WORDS;
      if (words[at + LOW] !== key.low || words[at + HIGH] !== key.high) continue;
      if (words[at + APP_LOW] === key.appLow && words[at + APP_HIGH] === key.appHigh) return slot;
    }
    return -1;
  }

  /** Returns the key's slot, and assigns one if it has none. */
  #slotOf(bucket: number, key: RateKey, nowMs: number): number {
    const found = this.#find(bucket, key);
    // A drained slot counts as free, so its key must compete for a slot again like a new one.
    if (found >= 0 && this.#usageOf(found, nowMs) > 0) return found;
    const slot = this.#replaceable(bucket, key, nowMs);
    if (this.#usageOf(slot, nowMs) > 0) this.onEviction();
    const words = this.#words;
    const times = this.#times;
    // The key's earlier slot must not be found again.
    if (found >= 0) words[found * SLOT_WORDS + APP_HIGH] = ~key.appHigh;
    words[slot * SLOT_WORDS + APP_LOW] = key.appLow;
    words[slot * SLOT_WORDS + APP_HIGH] = key.appHigh;
    words[slot * SLOT_WORDS + LOW] = key.low;
    words[slot * SLOT_WORDS + HIGH] = key.high;
    times[slot * SLOT_TIMES + EMPTY_AT] = 0;
    times[slot * SLOT_TIMES + UNREPORTED] = 0;
    times[slot * SLOT_TIMES + CAPACITY] = key.capacityMs;
    return slot;
  }

  /** Returns the slot for a new key. See the file's header. */
  #replaceable(bucket: number, key: RateKey, nowMs: number): number {
    let free = -1;
    let own = -1;
    let ownCount = 0;
    for (let slot = bucket * SLOTS; slot < (bucket + 1) * SLOTS; slot += 1) {
      const usage = this.#usageOf(slot, nowMs);
      if (usage === 0) {
        if (free < 0) free = slot;
      } else if (this.#belongsTo(slot, key.appLow, key.appHigh)) {
        ownCount += 1;
        if (own < 0 || usage < this.#usageOf(own, nowMs)) own = slot;
      }
    }
    if (ownCount >= SLOTS_PER_APP) return own;
    if (free >= 0) return free;
    const other = this.#leastUsedOfLargestApp(bucket, nowMs);
    return own < 0 || this.#slotsOfSameApp(bucket, other) > ownCount + 1 ? other : own;
  }

  #leastUsedOfLargestApp(bucket: number, nowMs: number): number {
    let best = -1;
    let bestCount = 0;
    for (let slot = bucket * SLOTS; slot < (bucket + 1) * SLOTS; slot += 1) {
      const count = this.#slotsOfSameApp(bucket, slot);
      if (count < bestCount) continue;
      if (count === bestCount && this.#usageOf(slot, nowMs) >= this.#usageOf(best, nowMs)) continue;
      best = slot;
      bestCount = count;
    }
    return best;
  }

  #slotsOfSameApp(bucket: number, of: number): number {
    const appLow = this.#words[of * SLOT_WORDS + APP_LOW] as number;
    const appHigh = this.#words[of * SLOT_WORDS + APP_HIGH] as number;
    let count = 0;
    for (let slot = bucket * SLOTS; slot < (bucket + 1) * SLOTS; slot += 1) {
      if (this.#belongsTo(slot, appLow, appHigh)) count += 1;
    }
    return count;
  }

  #belongsTo(slot: number, appLow: number, appHigh: number): boolean {
    const at = slot * SLOT_WORDS;
    return this.#words[at + APP_LOW] === appLow && this.#words[at + APP_HIGH] === appHigh;
  }

  /** Returns the used fraction of a slot's capacity. A slot is free if this is 0. */
  #usageOf(slot: number, nowMs: number): number {
    const times = this.#times;
    const at = slot * SLOT_TIMES;
    const backlogMs = (times[at + EMPTY_AT] as number) - nowMs;
    const usedMs = Math.max(backlogMs, times[at + UNREPORTED] as number);
    return usedMs === 0 ? 0 : usedMs / (times[at + CAPACITY] as number);
  }

  /**
   * A lock is held for well under a microsecond. If it stays held, its thread has been terminated or
   * preempted, and the caller takes it over. At worst, the bucket then miscounts a request.
   */
  #lock(bucket: number): number {
    for (let tries = 0; tries < LOCK_TRIES; tries += 1) {
      if (Atomics.compareExchange(this.#locks, bucket, 0, 1) === 0) break;
      if (tries >= LOCK_SPINS) Atomics.wait(this.#locks, bucket, 1, 1);
    }
    return bucket;
  }

  #unlock(bucket: number): void {
    Atomics.store(this.#locks, bucket, 0);
  }
}

/** Returns the whole milliseconds until a backlog fits its key's capacity, or 0 if it does. */
function waitMsOf({ capacityMs, costMs }: RateCharge, backlogMs: number): number {
  const excessMs = backlogMs - capacityMs - costMs * ROUNDING;
  return excessMs <= 0 ? 0 : Math.ceil(excessMs);
}

const SLOTS = 16;
const SLOTS_PER_APP = 4;

/** A slot consists of four 32-bit words, followed by three times. */
const SLOT_BYTES = 40;
const SLOT_WORDS = SLOT_BYTES / 4;
const SLOT_TIMES = SLOT_BYTES / 8;
const LOW = 0;
const HIGH = 1;
const APP_LOW = 2;
const APP_HIGH = 3;
/** The time at which the backlog will have drained. */
const EMPTY_AT = 2;
const UNREPORTED = 3;
const CAPACITY = 4;

/** A bucket's slots, its lock and its flag for unreported usage. */
const BUCKET_BYTES = SLOTS * SLOT_BYTES + 4 + 1;
const SIGNAL_BYTES = 4;
/** A backlog may exceed its capacity by this fraction of a request, so that rounding loses none. */
const ROUNDING = 0.01;
const LOCK_SPINS = 200;
/** Each try after the spins waits for a millisecond. */
const LOCK_TRIES = LOCK_SPINS + 20;
