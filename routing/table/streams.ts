/**
 * Tracks the routing table's position in each change stream, and which rows have been resent after
 * a reset (a restart of the stream from the beginning).
 *
 * Each row is stored with its stream's current tag. A reset (`begin`) changes that tag, so rows
 * that still have the old tag at the end of the reset have been deleted.
 */
import type { Watermark } from "#replica/types.ts";
import type { StreamNumber } from "../types.ts";
import { MARK, OF_SECOND, STREAM } from "./memory/layout.ts";
import type { Names } from "./memory/names.ts";
import { ROOT, type TableMemory } from "./memory/table-memory.ts";

/** All change stream numbers that a routing table supports. */
export const STREAMS: readonly StreamNumber[] = [0, 1];

/** Reads and writes the state of each change stream in routing table memory. */
export class Streams {
  readonly #words: Int32Array;
  readonly #names: Names;

  constructor({ words }: TableMemory, names: Names) {
    this.#words = words;
    this.#names = names;
  }

  /** Returns whether the change stream has delivered any event. */
  isUsed(stream: StreamNumber): boolean {
    return this.#words[rootOf(stream) + STREAM.isUsed] === 1;
  }

  /** Records that the change stream has delivered an event. */
  use(stream: StreamNumber): void {
    this.#words[rootOf(stream) + STREAM.isUsed] = 1;
  }

  /** Returns the tag for rows that the change stream delivers now. */
  tag(stream: StreamNumber): number {
    const mark = this.#words[rootOf(stream) + STREAM.mark] as number;
    return stream === 0 ? mark : mark | OF_SECOND;
  }

  /** Returns the tag of rows that have not been resent since the change stream's last reset. */
  staleTag(stream: StreamNumber): number {
    return this.tag(stream) ^ MARK;
  }

  /** Returns whether the change stream has been reset and is still resending its rows. */
  isResetting(stream: StreamNumber): boolean {
    return this.#words[rootOf(stream) + STREAM.isComing] === 1;
  }

  /** Returns whether the change stream is in use and has no reset in progress. */
  isCaughtUp(stream: StreamNumber): boolean {
    return this.isUsed(stream) && !this.isResetting(stream);
  }

  /**
   * Starts a reset by flipping the stream's tag. No row may have the stale tag when this is called.
   */
  begin(stream: StreamNumber): void {
    const root = rootOf(stream);
    this.#words[root + STREAM.mark] = (this.#words[root + STREAM.mark] as number) ^ MARK;
    this.#words[root + STREAM.isComing] = 1;
  }

  /** Records that the change stream has resent all of its rows. */
  end(stream: StreamNumber): void {
    this.#words[rootOf(stream) + STREAM.isComing] = 0;
  }

  /**
   * Returns the routing table's position in the change stream, or null if the stream is unused or
   * in the middle of a reset.
   */
  watermark(stream: StreamNumber): Watermark | null {
    const words = this.#words;
    const root = rootOf(stream);
    const databaseId = words[root + STREAM.databaseId] as number;
    if (databaseId === 0 || this.isResetting(stream)) return null;
    const [low, high] = [words[root + STREAM.dbVersion], words[root + STREAM.dbVersion + 1]];
    const dbVersion = (high as number) * 2 ** 32 + ((low as number) >>> 0);
    return { databaseId: this.#names.text(databaseId), dbVersion };
  }

  /** Records the routing table's position in the change stream. */
  setWatermark(stream: StreamNumber, { databaseId, dbVersion }: Watermark): void {
    const words = this.#words;
    const root = rootOf(stream);
    const before = words[root + STREAM.databaseId] as number;
    words[root + STREAM.databaseId] = this.#names.intern(databaseId);
    this.#names.release(before);
    words[root + STREAM.dbVersion] = dbVersion | 0;
    words[root + STREAM.dbVersion + 1] = Math.floor(dbVersion / 2 ** 32);
  }

  /** Clears the state of a change stream that the routing table has stopped following. */
  forget(stream: StreamNumber): void {
    const root = rootOf(stream);
    this.#names.release(this.#words[root + STREAM.databaseId] as number);
    this.#words.fill(0, root, root + STREAM.words);
  }
}

function rootOf(stream: StreamNumber): number {
  return ROOT.streams + stream * STREAM.words;
}
