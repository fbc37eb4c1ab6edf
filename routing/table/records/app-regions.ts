/**
 * Stores the list of other regions that run each app in routing table memory.
 *
 * An edge needs this list for every app on the platform, and most apps run in the same few regions.
 * Each list is therefore an interned string (stored once and shared, see `names.ts`) and costs an
 * app one word. A change creates a new list, so readers see either the complete old list or the
 * complete new one.
 *
 * Representing each remote region as a machine would take 150 bytes per app and region, and a
 * change in a region's round-trip time would rebuild the routes of all its apps. Querying the
 * global database on demand would make requests depend on it, and let clients trigger queries with
 * made-up hostnames.
 */
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import { ROOM, type Room } from "../../regions/global-rows.ts";
import type { Apps } from "./apps.ts";
import { APP, MARK } from "../memory/layout.ts";
import { type Names, textOfName } from "../memory/names.ts";
import { ROOT, type TableMemory } from "../memory/table-memory.ts";

/**
 * A region that runs an app (a `patina_region_apps` row), with its spare capacity and the tag that
 * records which change stream delivered the row.
 */
type ListedRegion = readonly [region: string, room: Room, tag: number];

/** Maintains the region lists of all apps in one routing table. */
export class AppRegions {
  readonly #memory: TableMemory;
  readonly #names: Names;
  readonly #apps: Apps;

  constructor(memory: TableMemory, names: Names, apps: Apps) {
    this.#memory = memory;
    this.#names = names;
    this.#apps = apps;
  }

  /** Returns an app's regions, sorted by name. */
  of(app: number): readonly ListedRegion[] {
    return app === 0 ? [] : regionsOfApp(this.#memory, app);
  }

  find(appId: string, region: string): ListedRegion | undefined {
    return this.of(this.#apps.find(appId)).find(([name]) => name === region);
  }

  /** Applies a `patina_region_apps` row. `ROOM.none` removes the region from the app's list. */
  set(appId: string, listed: ListedRegion): void {
    const [region, room] = listed;
    const app = room === ROOM.none ? this.#apps.find(appId) : this.#apps.need(appId);
    if (app === 0) return;
    const list = this.of(app).filter(([name]) => name !== region);
    if (room !== ROOM.none && list.length < REGIONS_MAX) list.push(listed);
    this.#write(
      app,
      list.toSorted(([one], [other]) => (one < other ? -1 : 1)),
    );
  }

  /** Returns a function that selects the regions with a tag from a stored list. Most apps share a few lists. */
  taggedWith(wanted: number): (list: number) => readonly string[] {
    const { words } = this.#memory;
    const regionsByList = new Map<number, readonly string[]>();
    let revision = words[ROOT.regionsChanged];
    const select = (list: number): string[] =>
      (JSON.parse(this.#names.text(list) || "[]") as ListedRegion[]).flatMap(([region, , tag]) =>
        tag === wanted ? region : [],
      );
    return (list) => {
      // After a change, the same offset can hold another list.
      if (revision !== words[ROOT.regionsChanged]) regionsByList.clear();
      revision = words[ROOT.regionsChanged];
      return regionsByList.getOrInsertComputed(list, select);
    };
  }

  /**
   * Flips the `MARK` bit, which shows whether a row was resent after a change stream reset, on the
   * rows that have the tag `stale`. It yields after each app.
   */
  *retag(stale: number): Generator<void> {
    const memory = this.#memory;
    const staleIn = this.taggedWith(stale);
    for (const app of this.#apps.scan()) {
      if (staleIn(memory.words[app + APP.regions] as number).length > 0) {
        const list = this.of(app).map(
          ([region, room, tag]) => [region, room, tag === stale ? tag ^ MARK : tag] as const,
        );
        // This may allocate a new list, which must succeed even if the table is full.
        memory.withReserve(() => this.#write(app, list));
      }
      yield;
    }
  }

  /** Invalidates the region lists and gateway distances that readers have cached. */
  changed(): void {
    Atomics.add(this.#memory.words, ROOT.regionsChanged, 1);
  }

  #write(app: number, list: readonly ListedRegion[]): void {
    const after = this.#names.intern(list.length === 0 ? "" : JSON.stringify(list));
    const before = Atomics.exchange(this.#memory.words, app + APP.regions, after);
    this.#names.release(before);
    if (before === after) return;
    this.changed();
    // The list may have been the last reference to the app, which can then be removed.
    if (after === 0) this.#apps.touch(app);
  }
}

/** Returns an app's regions, sorted by name. Safe to call from reader threads. */
export function regionsOfApp(memory: TableMemory, app: number): readonly ListedRegion[] {
  const name = loadAcquire(memory.words, app + APP.regions);
  return name === 0 ? [] : (JSON.parse(textOfName(memory, name)) as ListedRegion[]);
}

/**
 * Maximum number of regions per app, which is more than any platform has. Further regions are
 * ignored, because every change rewrites the complete list.
 */
const REGIONS_MAX = 256;
