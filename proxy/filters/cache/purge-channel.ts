/**
 * Carries purges from the replica's thread to the cache of every data-plane thread.
 *
 * It uses `BroadcastChannel`, so a replaced thread needs no new port. A thread listens before it has a
 * cache, because a cache that is created during a suspension must not be used.
 */
import { BroadcastChannel, receiveMessageOnPort, type MessagePort } from "node:worker_threads";
import type { Purge } from "./purges.ts";
import { cacheMemory, COUNTER } from "./shared-memory.ts";

// Both ends of the channel use this memory, so the process must create it before it starts their threads.
export { shareCacheMemory } from "./shared-memory.ts";

export type PurgeMessage =
  | { readonly kind: "purges"; readonly purges: readonly Purge[] }
  /** Purges may have been missed, so every entry must be removed. Ends a suspension. */
  | { readonly kind: "reset" }
  /** The process no longer receives purges, as during an upgrade, so it must not use its cache. */
  | { readonly kind: "suspend" };

export interface PurgeableStore {
  purge(purge: Purge): void;
  purgeEverything(): void;
}

export class PurgeOutbox {
  readonly #counters = cacheMemory()?.counters;
  readonly #channel = new BroadcastChannel(CHANNEL_NAME).unref();

  /** Queues a message for every inbox. Each applies it before its next lookup. */
  send(message: PurgeMessage): void {
    if (this.#counters !== undefined) Atomics.add(this.#counters, COUNTER.purgesStarted, 1);
    // oxlint-disable-next-line unicorn/require-post-message-target-origin -- This is not a window.
    this.#channel.postMessage(message);
    // The message must be queued by the time that an inbox sees the new count.
    if (this.#counters !== undefined) Atomics.add(this.#counters, COUNTER.purgesQueued, 1);
  }

  close(): void {
    this.#channel.close();
  }
}

export class PurgeInbox {
  isSuspended = false;
  /** Null until the thread serves an app that has the cache turned on. */
  store: PurgeableStore | null = null;
  readonly #channel = new BroadcastChannel(CHANNEL_NAME);
  readonly #counters = cacheMemory()?.counters;
  #polledCount = 0;

  constructor() {
    this.#channel.addEventListener("message", (event) => {
      this.#apply((event as MessageEvent).data as PurgeMessage);
    });
    this.#channel.unref();
  }

  /** Whether a message may have reached only some of the inboxes so far. */
  get isPurgeInTransit(): boolean {
    if (this.#counters === undefined) return true;
    const queued = Atomics.load(this.#counters, COUNTER.purgesQueued);
    return queued !== Atomics.load(this.#counters, COUNTER.purgesStarted);
  }

  /**
   * Applies the queued messages. Call it before each lookup, because the event loop may deliver a
   * request ahead of a purge that the edge has already confirmed.
   */
  poll(): void {
    if (this.#counters !== undefined) {
      const count = Atomics.load(this.#counters, COUNTER.purgesQueued);
      if (count === this.#polledCount) return;
      this.#polledCount = count;
    }
    for (;;) {
      // Node accepts a `BroadcastChannel` here, but its type declarations do not.
      const received = receiveMessageOnPort(this.#channel as unknown as MessagePort);
      if (received === undefined) return;
      this.#apply(received.message as PurgeMessage);
    }
  }

  close(): void {
    this.#channel.close();
  }

  #apply(message: PurgeMessage): void {
    if (message.kind === "purges") {
      for (const purge of message.purges) this.store?.purge(purge);
      return;
    }
    this.isSuspended = message.kind === "suspend";
    this.store?.purgeEverything();
  }
}

const CHANNEL_NAME = "patina-cache-purges";
