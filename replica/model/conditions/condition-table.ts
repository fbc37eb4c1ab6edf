/**
 * Stores the current conditions of a process in shared memory, so that any thread can list them while
 * their owners are stalled.
 *
 * A thread claims one slot for each code that it has raised. The memory starts with the headers
 * `[owner | version | two lengths]` of all slots, and their JSON texts follow. A slot has two text
 * buffers. Its owner fills the unused one and then increments the version, so a reader never waits.
 */
import type { ConditionInstance } from "#base/condition-sink.ts";
import { SEVERITIES } from "./declaration-format.ts";
import { CONDITION_CODES, type ConditionCode, CONDITIONS } from "./declarations.ts";

export interface TimedInstance extends ConditionInstance {
  /** Unix time at which the instance was first raised. */
  readonly sinceMs: number;
  /** Time at which the instance was last raised, on a monotonic clock that all threads share. */
  readonly raisedMs: number;
}

/** The instances of one condition in one cluster. */
export interface RaisedCondition {
  readonly code: ConditionCode;
  readonly isGlobal: boolean;
  readonly instances: readonly TimedInstance[];
  /** The number of further instances, which did not fit. */
  readonly omitted: number;
}

export class ConditionTable {
  readonly buffer: SharedArrayBuffer;
  readonly #headers: Int32Array;
  readonly #texts: Uint8Array;

  constructor(buffer = new SharedArrayBuffer(SLOTS * (HEADER_WORDS * 4 + 2 * TEXT_BYTES))) {
    this.buffer = buffer;
    this.#headers = new Int32Array(buffer, 0, SLOTS * HEADER_WORDS);
    this.#texts = new Uint8Array(buffer, this.#headers.byteLength);
  }

  /** Returns a free slot, or null if the table is full. */
  claim(threadId: number): number | null {
    for (let slot = 0; slot < SLOTS; slot++) {
      if (Atomics.compareExchange(this.#headers, slot * HEADER_WORDS, 0, threadId + 1) === 0)
        return slot;
    }
    return null;
  }

  write(slot: number, condition: RaisedCondition): void {
    const bytes = new TextEncoder().encode(JSON.stringify(condition));
    if (bytes.length <= TEXT_BYTES) return this.#store(slot, bytes);
    const { instances, omitted } = condition;
    this.write(slot, { ...condition, instances: instances.slice(0, -1), omitted: omitted + 1 });
  }

  release(slot: number): void {
    this.#store(slot, new Uint8Array(0));
    Atomics.store(this.#headers, slot * HEADER_WORDS, 0);
  }

  /** Clears the conditions of a thread that has exited. */
  releaseThread(threadId: number): void {
    for (let slot = 0; slot < SLOTS; slot++) {
      if (Atomics.load(this.#headers, slot * HEADER_WORDS) === threadId + 1) this.release(slot);
    }
  }

  /** Returns the conditions, the most severe first. An instance that several threads raise appears once. */
  list(nowMs: number): RaisedCondition[] {
    const merged = new Map<string, RaisedCondition>();
    for (let slot = 0; slot < SLOTS; slot++) {
      const found = this.#read(slot);
      // After a checkout is replaced in place, a restarted thread can have codes that this one lacks.
      if (found === null || !Object.hasOwn(CONDITIONS, found.code)) continue;
      const key = `${found.code} ${found.isGlobal}`;
      const { instances = [], omitted = 0 } = merged.get(key) ?? {};
      const added = found.instances.filter(
        (one) =>
          !hasExpired(found.code, one, nowMs) &&
          !instances.some(({ subject }) => subject === one.subject),
      );
      if (added.length === 0) continue;
      merged.set(key, {
        ...found,
        instances: [...instances, ...added],
        omitted: Math.max(omitted, found.omitted),
      });
    }
    return [...merged.values()].toSorted((one, other) => rankOf(one.code) - rankOf(other.code));
  }

  #store(slot: number, bytes: Uint8Array): void {
    const header = slot * HEADER_WORDS;
    const half = (Atomics.load(this.#headers, header + VERSION) + 1) & 1;
    const start = (slot * 2 + half) * TEXT_BYTES;
    for (const [at, byte] of bytes.entries()) Atomics.store(this.#texts, start + at, byte);
    Atomics.store(this.#headers, header + LENGTHS + half, bytes.length);
    Atomics.add(this.#headers, header + VERSION, 1);
  }

  #read(slot: number): RaisedCondition | null {
    const header = slot * HEADER_WORDS;
    if (Atomics.load(this.#headers, header) === 0) return null;
    for (let attempt = 0; attempt < READS_MAX; attempt++) {
      const version = Atomics.load(this.#headers, header + VERSION);
      const start = (slot * 2 + (version & 1)) * TEXT_BYTES;
      const bytes = new Uint8Array(Atomics.load(this.#headers, header + LENGTHS + (version & 1)));
      for (let at = 0; at < bytes.length; at++) bytes[at] = Atomics.load(this.#texts, start + at);
      if (Atomics.load(this.#headers, header + VERSION) !== version) continue;
      return bytes.length === 0
        ? null
        : (JSON.parse(new TextDecoder().decode(bytes)) as RaisedCondition);
    }
    return null;
  }
}

export function hasExpired(
  code: ConditionCode,
  { raisedMs }: TimedInstance,
  nowMs: number,
): boolean {
  return nowMs - raisedMs >= (CONDITIONS[code].lastsMs ?? Infinity);
}

/** Returns the number of objects that have a condition. */
export function affectedCount({ instances, omitted }: RaisedCondition): number {
  return instances.reduce((sum, { count }) => sum + count, omitted);
}

function rankOf(code: ConditionCode): number {
  return (
    SEVERITIES.indexOf(CONDITIONS[code].severity) * CONDITION_CODES.length +
    CONDITION_CODES.indexOf(code)
  );
}

/** Enough for every code, and for a few on each of 64 data-plane threads. Free slots use no memory. */
const SLOTS = 512;
const HEADER_WORDS = 4;
const VERSION = 1;
const LENGTHS = 2;
/** Holds at least one instance, even if JSON escapes each of its characters. */
const TEXT_BYTES = 8_192;
/** A read is faster than a write, so it is rarely repeated more than once. */
const READS_MAX = 100;
