/**
 * Decides which objects each pass of the reconciler works on. See docs/internals/decisions/0099-incremental-passes.md.
 *
 * | Objects | Pass |
 * |---|---|
 * | Unsettled ones, and those whose declarations have changed | The next one |
 * | Those whose rows or claims have changed | Those that the next retry starts, a page at a time |
 * | All others | That of an audit, a page at a time |
 */
import { setImmediate } from "node:timers/promises";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { Origin } from "#replica/store/write/origins.ts";
import { idInKey, objectKey } from "../../apps/objects/object-key.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import type { SourceName } from "../source-update.ts";
import type { DeclarationIndex } from "./declaration-index.ts";
import { PassScope } from "./pass-scope.ts";
import { watchObjects } from "./row-changes.ts";
import { ScopeBuilder } from "./scope-builder.ts";

export interface PlannerOptions {
  readonly source: SourceName;
  readonly publisher: Publisher;
  readonly store: Pick<StoreClient, "select" | "watchTable">;
  /** Each pass of a restricted host includes all objects, because no row shows what its member has approved. */
  readonly isRestrictedHost: boolean;
  /** Called when there is work for a retry. It can be called many times before that retry. */
  readonly onPending?: (() => void) | undefined;
}

export class PassPlanner {
  /** The published objects whose rows have been read since they last changed. */
  readonly verified = new Set<string>();
  readonly #options: PlannerOptions;
  readonly #index: DeclarationIndex;
  readonly #builder: ScopeBuilder;
  readonly #resources = new DisposableStack();
  #isWatching = false;
  #needsAll = true;
  #isRetryDue = false;
  #unsettled = new Set<string>();
  /** The objects that have changed in the store since the last retry. */
  readonly #noted = new Set<string>();
  /** The objects that remain from a retry or an audit. */
  readonly #due = new Set<string>();
  /** The claimed objects of the units that cannot be read. */
  readonly #parked = new Set<string>();
  readonly #providerByKey = new Map<string, string>();
  readonly #keysByProvider = new Map<string, Set<string>>();
  #unaudited: IteratorObject<string> | null = null;
  #current: PassScope | null = null;

  constructor(options: PlannerOptions, index: DeclarationIndex) {
    this.#options = options;
    this.#index = index;
    this.#builder = new ScopeBuilder({ ...options, index });
    this.#resources.use(options.publisher.records.watch((...change) => this.#onOrigin(...change)));
  }

  /** True if a retry or an audit needs another pass. */
  get hasBacklog(): boolean {
    return this.#due.size > 0;
  }

  /** Makes the next passes include the objects that have changed in the store. */
  retry(): void {
    this.#isRetryDue = true;
  }

  /** Makes the next pass include every object. */
  includeAll(): void {
    this.#needsAll = true;
  }

  /** Makes the next pass verify the objects whose last audit is the oldest. */
  audit(): void {
    this.#unaudited ??= Iterator.from(this.#index.keys());
    // `take` would close the iterator.
    for (let count = 0; count < AUDIT_OBJECTS && this.#unaudited !== null; count += 1) {
      const next = this.#unaudited.next();
      if (next.done === true) this.#unaudited = null;
      else this.#makeDue(next.value);
    }
  }

  /** Makes a later pass include an object that the current one has not finished. */
  postpone(key: string): void {
    this.#due.add(key);
  }

  stop(): void {
    this.#resources.dispose();
  }

  /**
   * Returns the scope of the next pass, which also includes `more`. `isUnread` returns whether the objects of a
   * unit must stay as they are. Rejects if the store fails, and then keeps the objects for the next call.
   */
  async begin(more: Iterable<string>, isUnread: (unit: string) => boolean): Promise<PassScope> {
    const { publisher, isRestrictedHost } = this.#options;
    const index = this.#index;
    const keys = this.#unsettled;
    for (const key of [...index.takeChanged(), ...more]) keys.add(key);
    if (this.#needsAll || isRestrictedHost) this.#addAll(keys);
    for (const key of this.#parked)
      if (!isUnread(this.#findClaimed(key)?.claim?.unit ?? "")) keys.add(key);
    for (const [host, provided] of this.#keysByProvider)
      if (publisher.expiredHosts.hasExpired(host)) for (const key of provided) keys.add(key);
    // The files of a suspended app can be invalid while another app tries to take its place.
    const parkedApps = this.#parked.values().flatMap((key) => [idInKey("apps", key) ?? []].flat());
    for (const id of await publisher.listSuspendedApps([...parkedApps]))
      keys.add(objectKey("apps", id));
    if (keys.size > 0) await this.#watch();
    if (this.#isRetryDue) await this.#takeNoted();
    // A page is at least as large as the rest of the pass, so that the cost of all pages stays linear.
    for (const key of this.#due.values().take(Math.max(PAGE_OBJECTS, keys.size))) keys.add(key);
    if (!isRestrictedHost) await this.#builder.expand(keys);
    for (const key of keys) this.#due.delete(key);
    return (this.#current = new PassScope({
      keys,
      declarations: isRestrictedHost ? index.units : index.select(keys),
      findClaimed: (key) => this.#findClaimed(key),
    }));
  }

  /** Records the result of a pass. Without this call, the next pass includes all of its objects. */
  finish(scope: PassScope, parked: ReadonlySet<string>): void {
    const { isRestrictedHost, onPending } = this.#options;
    this.#current = null;
    this.#unsettled = scope.unsettled;
    for (const key of scope.keys) {
      if (parked.has(key)) this.#parked.add(key);
      else this.#parked.delete(key);
      this.#setProvider(key, scope.providers.get(key));
    }
    if (scope.needsRetry || isRestrictedHost || this.#unsettled.size + this.#noted.size > 0)
      onPending?.();
  }

  #addAll(keys: Set<string>): void {
    for (const key of this.#index.keys()) keys.add(key);
    for (const key of this.#options.publisher.origins.keys())
      if (this.#findClaimed(key) !== undefined) keys.add(key);
    this.#needsAll = false;
  }

  /** A source without objects does not make the store report changes. */
  async #watch(): Promise<void> {
    if (this.#isWatching || this.#options.isRestrictedHost) return;
    this.#resources.use(await watchObjects(this.#options.store, (key) => this.#onRow(key)));
    this.#isWatching = true;
  }

  async #takeNoted(): Promise<void> {
    this.#isRetryDue = false;
    // The reports of earlier commits use other ports, and arrive within this iteration of the event loop.
    await setImmediate();
    await setImmediate();
    for (const key of this.#noted) this.#makeDue(key);
    this.#noted.clear();
  }

  #makeDue(key: string): void {
    this.#due.add(key);
    this.verified.delete(key);
  }

  #onRow(key: string): void {
    const host = idInKey("nodes", key);
    if (host !== null) for (const one of this.#keysByProvider.get(host) ?? []) this.#note(one);
    else if (this.#index.has(key) || this.#findClaimed(key) !== undefined) this.#note(key);
    // Only its row shows whether another host's hostname belongs to one of this source's apps.
    else if (idInKey("hostnames", key) !== null && this.#noted.size < FOREIGN_HOSTNAMES_MAX)
      this.#note(key);
  }

  #onOrigin(key: string, before: Origin | undefined): void {
    const wasClaimed = before?.claim?.source === this.#options.source;
    const isClaimed = this.#findClaimed(key) !== undefined;
    const isDeclared = this.#index.has(key);
    if (wasClaimed || isClaimed || isDeclared) this.#note(key);
    // A pass that takes over a hostname or copies a machine also retires that object.
    if (isClaimed && !wasClaimed && !isDeclared && idInKey("apps", key) === null)
      this.#current?.keys.add(key);
  }

  #note(key: string): void {
    this.#noted.add(key);
    this.#options.onPending?.();
  }

  #setProvider(key: string, host: string | undefined): void {
    const before = this.#providerByKey.get(key);
    if (before === host) return;
    const siblings = before === undefined ? undefined : this.#keysByProvider.get(before);
    if (siblings?.delete(key) === true && siblings.size === 0)
      this.#keysByProvider.delete(before ?? "");
    if (host === undefined) return void this.#providerByKey.delete(key);
    this.#providerByKey.set(key, host);
    this.#keysByProvider.getOrInsertComputed(host, () => new Set()).add(key);
  }

  #findClaimed(key: string): Origin | undefined {
    const origin = this.#options.publisher.origins.get(key);
    return origin?.claim?.source === this.#options.source ? origin : undefined;
  }
}

/** Number of objects in a pass that follows the store. An edit waits for at most one such pass. */
const PAGE_OBJECTS = 600;
/** Number of objects in an audit, which then takes about 50 ms of CPU time. */
const AUDIT_OBJECTS = 300;
/** Limits the work for a bulk load of other hosts' hostnames. The audit covers the apps of the rest. */
const FOREIGN_HOSTNAMES_MAX = 10_000;
