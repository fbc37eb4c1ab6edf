/**
 * Stores each app's routes to named services. A route exists while a hostname leads to it or while it
 * has candidates.
 *
 * An app's routes form a linked list, newest first. Most apps have a few, and scanning those is cheaper
 * than hashing. An app whose rules can select any service has one per service name, so all but the
 * newest routes of a long list are also in a hash table. Those routes carry the `INDEXED` bit, and a
 * lookup switches to the hash table at the first of them.
 */
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import { APP, APP_DETAILS, detailOf, ROUTE } from "../memory/layout.ts";
import { isName, type Names } from "../memory/names.ts";
import { ROOT, type TableMemory } from "../memory/table-memory.ts";
import { TextIndex } from "../memory/text-index.ts";

/** Finds routes by service name. Reader threads may use it. */
export class RouteFinder {
  readonly #memory: TableMemory;
  readonly #index: TextIndex;

  constructor(memory: TableMemory) {
    this.#memory = memory;
    this.#index = new TextIndex(memory, ROOT.routes, ENTRY.text);
  }

  /** Returns the offset of an app's route to a service, or 0 if it has none. */
  find(app: number, service: string): number {
    const memory = this.#memory;
    const { words } = memory;
    let route = detailOf(words, app, APP_DETAILS.routes);
    for (
      ;
      route !== 0 && !isIndexed(words, route);
      route = loadAcquire(words, route + ROUTE.next)
    ) {
      if (isName(memory, words[route + ROUTE.service] as number, service)) return route;
    }
    return route === 0 ? 0 : routeOfEntry(words, this.#index.find(keyOf(app, service)));
  }
}

/** Adds and removes routes. Service names are string pool offsets, unless they are typed as strings. */
export class ServiceRoutes {
  readonly #memory: TableMemory;
  readonly #names: Names;
  readonly #index: TextIndex;

  constructor(memory: TableMemory, names: Names) {
    this.#memory = memory;
    this.#names = names;
    this.#index = new TextIndex(memory, ROOT.routes, ENTRY.text);
  }

  /** Returns the app's first route, or 0 if it has none. */
  first(app: number): number {
    return detailOf(this.#memory.words, app, APP_DETAILS.routes);
  }

  /** Returns the app's next route, or 0 after the last one. */
  next(route: number): number {
    return this.#memory.words[route + ROUTE.next] as number;
  }

  /** Returns the app's route to a service, or 0 if it has none. `name` may be -1. */
  find(app: number, name: number): number {
    const { words } = this.#memory;
    let route = name > 0 ? this.first(app) : 0;
    for (; route !== 0 && !isIndexed(words, route); route = this.next(route)) {
      if (words[route + ROUTE.service] === name) return route;
    }
    if (route === 0) return 0;
    return routeOfEntry(words, this.#index.find(keyOf(app, this.#names.text(name))));
  }

  /** Finds or creates a route. The app must have an `APP_DETAILS` record. */
  need(app: number, service: string): number {
    const known = this.find(app, this.#names.find(service));
    if (known !== 0) return known;
    this.#indexLongList(app);
    const { words } = this.#memory;
    const name = this.#names.intern(service);
    const route = this.#memory.allocate(ROUTE.words);
    words[route + ROUTE.block] = 0;
    words[route + ROUTE.app] = -app;
    words[route + ROUTE.next] = this.first(app);
    words[route + ROUTE.service] = name;
    words[route + ROUTE.hostnames] = 0;
    Atomics.store(words, headOf(words, app), route);
    return route;
  }

  /** Returns the number of hostnames that lead to a route. `route` may be 0. */
  hostnameCount(route: number): number {
    return route === 0 ? 0 : (this.#memory.words[route + ROUTE.hostnames] as number) & COUNT;
  }

  /** Adds `change` to a route's hostname count, and returns the new count. */
  countHostname(route: number, change: 1 | -1): number {
    Atomics.add(this.#memory.words, route + ROUTE.hostnames, change);
    return this.hostnameCount(route);
  }

  /** Frees the app's routes that have neither hostnames nor candidates. */
  removeIdle(app: number): void {
    if (this.first(app) === 0) return;
    const { words } = this.#memory;
    let link = headOf(words, app);
    for (let route = words[link] as number; route !== 0; route = words[link] as number) {
      if (words[route + ROUTE.block] !== 0 || this.hostnameCount(route) !== 0) {
        link = route + ROUTE.next;
        continue;
      }
      Atomics.store(words, link, this.next(route));
      if (isIndexed(words, route)) this.#index.remove(this.#index.find(this.#keyOf(app, route)));
      this.#names.release(words[route + ROUTE.service] as number);
      this.#memory.free(route, ROUTE.words);
    }
  }

  /** Adds the app's unindexed routes to the hash table if there are too many to scan. */
  #indexLongList(app: number): void {
    const { words } = this.#memory;
    const unindexed: number[] = [];
    let route = this.first(app);
    for (; route !== 0 && !isIndexed(words, route); route = this.next(route)) unindexed.push(route);
    if (unindexed.length < SCANNED_MAX) return;
    // Start at the end, so that every route after an indexed one is indexed at any moment.
    for (const one of unindexed.toReversed()) {
      this.#index.find(this.#keyOf(app, one));
      const entry = this.#index.create();
      words[entry + ENTRY.route] = one;
      this.#index.add(entry);
      Atomics.or(words, one + ROUTE.hostnames, INDEXED);
    }
  }

  #keyOf(app: number, route: number): string {
    return keyOf(app, this.#names.text(this.#memory.words[route + ROUTE.service] as number));
  }
}

function headOf(words: Int32Array, app: number): number {
  return (words[app + APP.details] as number) + APP_DETAILS.routes;
}

function isIndexed(words: Int32Array, route: number): boolean {
  return (loadAcquire(words, route + ROUTE.hostnames) & INDEXED) !== 0;
}

function routeOfEntry(words: Int32Array, entry: number): number {
  return entry === 0 ? 0 : (words[entry + ENTRY.route] as number);
}

function keyOf(app: number, service: string): string {
  return `${app}/${service}`;
}

/** Layout of an entry of the hash table, which ends with its key. */
const ENTRY = { route: 0, text: 1 } as const;
/** A flag in `ROUTE.hostnames`. Version 0.1 sets the bit above it, which this version ignores. */
const INDEXED = 0x2000_0000;
const COUNT = INDEXED - 1;
/** Maximum number of routes that a lookup compares before it uses the hash table. */
const SCANNED_MAX = 16;
