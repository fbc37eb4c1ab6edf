/**
 * Records the TCP addresses on which the threads of a process listen, as Node reports them. An edge
 * must not forward requests to any of them, including listeners that no list in the code mentions.
 *
 * The record is in shared memory, so a listener is known to all threads before it accepts a connection.
 * It has the layout `[count | entry ...]`, and an entry is `[port | length | address text]`. Entries are
 * never removed, because a replaced thread binds the same addresses again.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { subscribe } from "node:diagnostics_channel";
import type { Server } from "node:net";
import { getEnvironmentData, setEnvironmentData } from "node:worker_threads";
import { assert } from "#base/errors.ts";

interface BoundAddress {
  readonly host: string;
  readonly port: number;
}

export class BoundListeners {
  readonly #words: Int32Array;
  readonly #bytes: Buffer;

  constructor(buffer = new SharedArrayBuffer((1 + ENTRIES_MAX * ENTRY_WORDS) * 4)) {
    this.#words = new Int32Array(buffer);
    this.#bytes = Buffer.from(buffer);
  }

  /** Creates the record of this process. Threads that start afterwards inherit it. */
  static share(): void {
    setEnvironmentData(KEY, new BoundListeners().#words.buffer);
  }

  /** Returns the record of this process, or null if `share` was not called. */
  static ofProcess(): BoundListeners | null {
    const buffer = getEnvironmentData(KEY) as SharedArrayBuffer | undefined;
    return buffer === undefined ? null : new BoundListeners(buffer);
  }

  /**
   * Omits the servers that `listen` starts. Use it for temporary servers on free ports, because an entry
   * would keep the edge from reaching a machine that gets the same port later.
   */
  static withoutRecording<Result>(listen: () => Result): Result {
    return IS_TEMPORARY.run(true, listen);
  }

  /** Number of recorded addresses, which only grows. */
  get count(): number {
    return Atomics.load(this.#words, 0);
  }

  list(): BoundAddress[] {
    return [...this.#entries()].map((at) => ({
      host: this.#hostAt(at),
      port: this.#words[at] as number,
    }));
  }

  /** Calls `listener` after the count has grown beyond `known`, and after each later increase. */
  async follow(known: number, listener: () => void, signal: AbortSignal): Promise<void> {
    signal.addEventListener("abort", () => Atomics.notify(this.#words, 0));
    for (let count = known; !signal.aborted;) {
      await Atomics.waitAsync(this.#words, 0, count).value;
      if (signal.aborted || this.count === count) continue;
      count = this.count;
      listener();
    }
  }

  /** Records every TCP server that starts listening on the calling thread. */
  watchThread(): void {
    subscribe("tracing:net.server.listen:asyncEnd", (message) => {
      if (IS_TEMPORARY.getStore() === true) return;
      const address = (message as { server: Server }).server.address();
      if (address === null || typeof address === "string") return;
      this.add({ host: address.address, port: address.port });
    });
  }

  /** Records an address, which may be that of another process of this host. */
  add({ host, port }: BoundAddress): void {
    const words = this.#words;
    if (this.#entries().some((at) => words[at] === port && this.#hostAt(at) === host)) return;
    let at = 1;
    for (; Atomics.compareExchange(words, at, 0, FILLING) !== 0; at += ENTRY_WORDS) {
      assert(at + ENTRY_WORDS < words.length, "the process has too many listeners");
    }
    words[at + 1] = this.#bytes.write(host, (at + 2) * 4, (ENTRY_WORDS - 2) * 4, "latin1");
    Atomics.store(words, at, port);
    Atomics.add(words, 0, 1);
    Atomics.notify(words, 0);
  }

  /** Yields the offsets of the complete entries. */
  *#entries(): Generator<number> {
    for (let at = 1; at < this.#words.length; at += ENTRY_WORDS) {
      const port = Atomics.load(this.#words, at);
      if (port === 0) return;
      if (port !== FILLING) yield at;
    }
  }

  #hostAt(at: number): string {
    const start = (at + 2) * 4;
    return this.#bytes.toString("latin1", start, start + (this.#words[at + 1] as number));
  }
}

/** The port of an entry that a thread has claimed and not yet completed. */
const FILLING = -1;
const IS_TEMPORARY = new AsyncLocalStorage<boolean>();
const KEY = "patina-bound-listeners";
/** An entry has space for an IPv6 address with a zone. */
const ENTRY_WORDS = 18;
/** More than the number of TCP ports that a config can list. Unused entries use no physical memory. */
const ENTRIES_MAX = 4_096;
