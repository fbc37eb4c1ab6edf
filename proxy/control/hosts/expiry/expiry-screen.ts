/**
 * Keeps the expiry of a live host from taking its machines out of service.
 *
 * When a partition heals, each side receives the transactions in which the other side expired its hosts.
 * A member that sees such a host as up defers the transaction. Meanwhile the host's writer inserts the
 * host's rows again, which supersedes the deletes, so the transaction has no effect when it is merged.
 */
import { evictOldest } from "#base/bounded-map.ts";
import { deletedNodesOf } from "#replica/deleted-nodes.ts";
import type { VersionName } from "#replica/replica.ts";
import type { ActorId, Changeset } from "#replica/types.ts";

interface ExpiryScreenOptions {
  readonly self: ActorId;
  /** Returns the member that writes the rows of a live ephemeral host, or null for any other host. */
  readonly writerOf: (name: string) => ActorId | null;
  /** Replaces the list of versions that the replica does not accept. */
  readonly defer: (versions: readonly VersionName[]) => void;
  /** Renews a host's rows. Resolves with false if that must be retried. */
  readonly renew: (name: string) => Promise<boolean>;
  readonly requestRenewal: (writer: ActorId, expiry: Expiry) => void;
}

/** A transaction that deletes a host's row in `nodes`. */
export interface Expiry extends VersionName {
  readonly name: string;
}

interface Deferred extends Expiry {
  ticks: number;
}

export class ExpiryScreen {
  readonly #options: ExpiryScreenOptions;
  readonly #deferred = new Map<string, Deferred>();
  /** The expiries that have been handled, oldest first. Each is deferred at most once. */
  readonly #handled = new Set<string>();
  readonly #renewing = new Set<string>();

  constructor(options: ExpiryScreenOptions) {
    this.#options = options;
  }

  /** Inspects changesets before the replica handles them. */
  inspect(changesets: readonly Changeset[]): void {
    for (const changeset of changesets) {
      if (changeset.kind !== "full") continue;
      const { actorId, version } = changeset;
      for (const name of deletedNodesOf(changeset)) this.add({ actorId, version, name });
    }
  }

  /** Handles an expiry that has arrived, or that another member has reported. */
  add(expiry: Expiry): void {
    const key = `${expiry.actorId} ${expiry.version} ${expiry.name}`;
    if (this.#handled.has(key) || this.#deferred.size >= DEFERRED_MAX) return;
    if (this.#options.writerOf(expiry.name) === null) return;
    this.#handled.add(key);
    evictOldest(this.#handled, HANDLED_MAX);
    this.#deferred.set(key, { ...expiry, ticks: 0 });
    this.#options.defer([...this.#deferred.values()]);
    // The replica is in the middle of an input.
    queueMicrotask(() => this.#pursue(expiry));
  }

  /** Runs every second. A writer waits for its own renewal without a limit, because it has the only copy. */
  tick(): void {
    const { self, writerOf } = this.#options;
    for (const deferred of this.#deferred.values()) deferred.ticks += 1;
    this.#release(({ name, ticks }) => ticks > DEFERRED_TICKS && writerOf(name) !== self);
    for (const deferred of this.#deferred.values()) this.#pursue(deferred);
  }

  #pursue({ actorId, version, name }: Expiry): void {
    const { self, writerOf, requestRenewal } = this.#options;
    const writer = writerOf(name);
    if (writer === self) void this.#renew(name);
    else if (writer !== null) requestRenewal(writer, { actorId, version, name });
  }

  async #renew(name: string): Promise<void> {
    if (this.#renewing.has(name)) return;
    this.#renewing.add(name);
    const isRenewed = await this.#options.renew(name).finally(() => this.#renewing.delete(name));
    if (isRenewed) this.#release((deferred) => deferred.name === name);
  }

  #release(isDone: (deferred: Deferred) => boolean): void {
    const { size } = this.#deferred;
    for (const [key, deferred] of this.#deferred) if (isDone(deferred)) this.#deferred.delete(key);
    if (this.#deferred.size < size) this.#options.defer([...this.#deferred.values()]);
  }
}

/** Long enough for a renewal to arrive by sync, if its broadcast is lost. */
export const DEFERRED_TICKS = 45;
const DEFERRED_MAX = 4_096;
const HANDLED_MAX = 4 * DEFERRED_MAX;
