/**
 * Apps in a table's memory, the routes that lead to them, and which of them have candidates to be
 * made anew.
 */
import type { AppRow } from "../table-rows.ts";
import { APP, DIRTY, ROUTE, TAG } from "./layout.ts";
import type { Names } from "./names.ts";
import { freeSettings, writeSettings } from "./settings-records.ts";
import { ROOT, type TableMemory } from "./table-memory.ts";
import { TextIndex } from "./text-index.ts";
import { readText } from "./texts.ts";

/** The apps of one table. */
export class Apps {
  readonly #memory: TableMemory;
  readonly #names: Names;
  readonly #index: TextIndex;
  #dirty: number[] = [];

  constructor(memory: TableMemory, names: Names) {
    this.#memory = memory;
    this.#names = names;
    this.#index = new TextIndex(memory, ROOT.apps, APP.text);
  }

  /** Number of apps that something names. */
  get size(): number {
    return this.#index.size;
  }

  /** An app by its id; 0 = nothing names it. */
  find(id: string): number {
    return this.#index.find(id);
  }

  /** The same; made where there is none. It is looked at again in `takeDirty`. */
  need(id: string): number {
    const known = this.#index.find(id);
    if (known !== 0) return known;
    const app = this.#index.create();
    this.#index.add(app);
    this.touch(app);
    return app;
  }

  /** The id of an app. */
  id(app: number): string {
    return readText(this.#memory, app + APP.text);
  }

  /** Every app, in no order. */
  all(): Generator<number> {
    return this.#index.records();
  }

  /** Says that the candidates of an app are older than its rows: all, if nothing else is said. */
  touch(app: number, dirty: number = DIRTY.all): void {
    const { words } = this.#memory;
    const before = words[app + APP.dirty] as number;
    if (before === DIRTY.nothing) this.#dirty.push(app);
    if (before < dirty) words[app + APP.dirty] = dirty;
  }

  /** Takes out the apps whose candidates are to be made anew: call `settle` or `postpone` for each. */
  takeDirty(): readonly number[] {
    const dirty = this.#dirty;
    this.#dirty = [];
    return dirty;
  }

  /** The candidates of an app could not be made: it is among the next ones. */
  postpone(app: number): void {
    this.#memory.words[app + APP.dirty] = DIRTY.all;
    this.#dirty.push(app);
  }

  /** The candidates of an app are made: forgets it if nothing names it any more. */
  settle(app: number): void {
    const { words } = this.#memory;
    words[app + APP.dirty] = DIRTY.nothing;
    const isNamed =
      words[app + APP.machines] !== 0 ||
      words[app + APP.hostnames] !== 0 ||
      this.hasRow(app) ||
      words[app + APP.routes] !== 0;
    if (isNamed) return;
    this.#index.remove(app);
  }

  /** Whether the app has a row that says anything to routing. */
  hasRow(app: number): boolean {
    const { words } = this.#memory;
    return app !== 0 && (words[app + APP.service] !== 0 || words[app + APP.column] !== 0);
  }

  /** What its row says; nothing where there is none. */
  row(app: number): AppRow {
    if (app === 0) return NO_ROW;
    const { words } = this.#memory;
    return {
      defaultService: this.#names.text(words[app + APP.service] as number),
      settings: this.#names.text(words[app + APP.column] as number),
    };
  }

  /** Takes over a row; null = it is deleted. */
  set(id: string, row: AppRow | null, tag: number): void {
    const { defaultService: service, settings } = row ?? NO_ROW;
    const app = service === "" && settings === "" ? this.find(id) : this.need(id);
    if (app === 0) return;
    const { words } = this.#memory;
    words[app + APP.link] = tag;
    this.#setSettings(app, settings);
    const before = words[app + APP.service] as number;
    const after = this.#names.take(service);
    this.#names.drop(before);
    if (before === after) return;
    words[app + APP.service] = after;
    this.touch(app);
  }

  #setSettings(app: number, column: string): void {
    const { words } = this.#memory;
    const before = words[app + APP.column] as number;
    if (before === this.#names.find(column)) return;
    const record = writeSettings(this.#memory, column);
    words[app + APP.column] = this.#names.take(column);
    this.#names.drop(before);
    freeSettings(this.#memory, Atomics.exchange(words, app + APP.settings, record));
    this.touch(app);
  }

  /** Takes out the rows with this tag. */
  sweep(stale: number): void {
    const { words } = this.#memory;
    for (const app of this.all()) {
      if (this.hasRow(app) && ((words[app + APP.link] as number) & TAG) === stale) {
        this.set(this.id(app), null, stale);
      }
    }
  }

  /** The route of one hostname more; `service` "" = it names none. */
  takeRoute(app: number, service: string): number {
    const { words } = this.#memory;
    if (service === "") {
      words[app + APP.hostnames] = (words[app + APP.hostnames] as number) + 1;
      return app;
    }
    const name = this.#names.take(service);
    let route = this.#routeOf(app, name);
    if (route === 0) {
      route = this.#memory.allocate(ROUTE.words);
      words[route + ROUTE.block] = 0;
      words[route + ROUTE.next] = words[app + APP.routes] as number;
      words[route + ROUTE.service] = name;
      words[route + ROUTE.hostnames] = 0;
      words[app + APP.routes] = route;
      this.touch(app);
    } else this.#names.drop(name);
    words[route + ROUTE.hostnames] = (words[route + ROUTE.hostnames] as number) + 1;
    return route;
  }

  /** A hostname leads there no more. Its candidates go when the app's are made anew. */
  dropRoute(app: number, route: number): void {
    const { words } = this.#memory;
    const field = route === app ? APP.hostnames : ROUTE.hostnames;
    const hostnames = (words[route + field] as number) - 1;
    words[route + field] = hostnames;
    if (hostnames === 0) this.touch(app);
  }

  /** The first route of an app whose hostnames name a service; 0 = it has none. */
  firstRoute(app: number): number {
    return this.#memory.words[app + APP.routes] as number;
  }

  /** The next one of its app; 0 = it is the last one. */
  nextRoute(route: number): number {
    return this.#memory.words[route + ROUTE.next] as number;
  }

  /** Takes out the routes that no hostname leads to; they have no candidates any more. */
  removeIdleRoutes(app: number): void {
    const { words } = this.#memory;
    let link = app + APP.routes;
    for (let route = words[link] as number; route !== 0; route = words[link] as number) {
      if (words[route + ROUTE.hostnames] !== 0) {
        link = route + ROUTE.next;
        continue;
      }
      words[link] = words[route + ROUTE.next] as number;
      this.#names.drop(words[route + ROUTE.service] as number);
      this.#memory.free(route, ROUTE.words);
    }
  }

  #routeOf(app: number, name: number): number {
    let route = this.firstRoute(app);
    while (route !== 0 && this.#memory.words[route + ROUTE.service] !== name) {
      route = this.nextRoute(route);
    }
    return route;
  }
}

const NO_ROW: AppRow = { defaultService: "", settings: "" };
