/** Lets the replica's thread and the table thread purge the cache that the data-plane threads share. */
import { inAllSpellings, type Purge } from "./purges.ts";
import { cacheMemory } from "./shared-memory.ts";
import { HostGenerations } from "./store/host-generations.ts";
import { SharedStore } from "./store/shared-store.ts";

// The process must create the memory before it starts the threads that use it.
export { shareCacheMemory } from "./shared-memory.ts";

export type PurgeMessage =
  | { readonly kind: "purges"; readonly purges: readonly Purge[] }
  /** Purges may have been missed, so every entry must be removed. Ends a suspension. */
  | { readonly kind: "reset" }
  /** The process no longer receives purges, as during an upgrade, so it must not use its cache. */
  | { readonly kind: "suspend" };

export class PurgeOutbox {
  readonly #store: SharedStore | null;
  readonly #generations: HostGenerations | null;

  constructor(memory = cacheMemory()) {
    this.#store = memory === undefined ? null : new SharedStore(memory);
    this.#generations = memory === undefined ? null : new HostGenerations(memory);
  }

  /** Drops the responses of a hostname or wildcard in all apps, including those that are being fetched. */
  dropHostname(pattern: string): void {
    this.#generations?.advance(pattern);
  }

  /** The message applies to every lookup that starts after this call. */
  send(message: PurgeMessage): void {
    const store = this.#store;
    if (store === null) return;
    if (message.kind === "purges") {
      for (const purge of message.purges.flatMap(inAllSpellings)) store.purge(purge);
      return;
    }
    store.isSuspended = true;
    store.purgeEverything();
    store.isSuspended = message.kind === "suspend";
  }
}
