/** Stores hostnames in routing table memory, in insertion order. */
import type { DenySet } from "../../quarantine/deny-set.ts";
import type { Apps } from "./apps.ts";
import { HIDDEN, HOSTNAME, POSITION, TAG } from "../memory/layout.ts";
import { ROOT, type TableMemory } from "../memory/table-memory.ts";
import { TextIndex } from "../memory/text-index.ts";
import { readText } from "../memory/texts.ts";

export interface HostnamePage {
  readonly hostnames: readonly string[];
  /** The value to pass as `after` for the next page, or null on the last page. */
  readonly next: string | null;
}

/** `rewritten` means that an existing hostname has received a row with the route that it already had. */
type HostnameChange = "absent" | "added" | "rewritten" | "moved" | "removed";

export class Hostnames {
  readonly #memory: TableMemory;
  readonly #apps: Apps;
  readonly #denied: Pick<DenySet, "hasHostname">;
  readonly #index: TextIndex;

  constructor(memory: TableMemory, apps: Apps, denied: Pick<DenySet, "hasHostname">) {
    this.#denied = denied;
    this.#memory = memory;
    this.#apps = apps;
    this.#index = new TextIndex(memory, ROOT.hostnames, HOSTNAME.text);
  }

  get size(): number {
    return this.#index.size;
  }

  /** Returns the record of a normalised hostname, or 0 if there is none. */
  find(hostname: string): number {
    return this.#index.find(hostname);
  }

  /** Returns the hostname string of a record. */
  text(hostname: number): string {
    return readText(this.#memory, hostname + HOSTNAME.text);
  }

  /**
   * Routes a hostname to an app and, if `service` is not empty, to a specific service. An empty
   * `appId` removes the hostname. Returns what has happened to the hostname.
   */
  set(
    text: string,
    goal: { readonly appId: string; readonly service: string },
    tag: number,
  ): HostnameChange {
    const { words } = this.#memory;
    const known = this.#index.find(text);
    if (goal.appId === "") {
      if (known === 0) return "absent";
      this.#remove(known);
      return "removed";
    }
    const hostname = known === 0 ? this.#index.create() : known;
    const route = this.#apps.acquireRoute(this.#apps.need(goal.appId), goal.service);
    if (known === 0) {
      this.#setRoute(hostname, text, route);
      words[hostname + HOSTNAME.link] = tag;
      this.#append(hostname);
      this.#index.add(hostname);
      this.#changed();
      return "added";
    }
    const before = this.routeOf(known);
    words[known + HOSTNAME.link] = ((words[known + HOSTNAME.link] as number) & POSITION) | tag;
    this.#setRoute(known, text, route);
    this.#apps.releaseRoute(before);
    return route === before ? "rewritten" : "moved";
  }

  /** Returns the route from the hostname's row, even if the hostname is hidden. */
  routeOf(hostname: number): number {
    return (this.#memory.words[hostname + HOSTNAME.route] as number) & ~HIDDEN;
  }

  /** Hides or unhides a hostname according to the deny set. */
  deniedChanged(text: string): void {
    const hostname = this.find(text);
    if (hostname !== 0) this.#setRoute(hostname, text, this.routeOf(hostname));
  }

  /** Makes a hostname unroutable until its next row is applied. */
  hide(text: string): void {
    const hostname = this.find(text);
    if (hostname !== 0) Atomics.or(this.#memory.words, hostname + HOSTNAME.route, HIDDEN);
  }

  /** Unhides all hostnames. */
  allowAll(): void {
    const { words } = this.#memory;
    for (const hostname of this.#index.records()) {
      Atomics.store(words, hostname + HOSTNAME.route, this.routeOf(hostname));
    }
  }

  /** Yields all records while the routing table keeps changing. See `TextIndex.scan`. */
  scan(onStart?: () => void): Generator<number> {
    return this.#index.scan(onStart);
  }

  /** Yields all hostname records in insertion order. */
  *all(): Generator<number> {
    const { words } = this.#memory;
    let hostname = words[ROOT.firstHostname] as number;
    while (hostname !== 0) {
      const next = (words[hostname + HOSTNAME.link] as number) & POSITION;
      yield hostname;
      hostname = next;
    }
  }

  /**
   * Returns the page of hostnames that follows `after`. If that hostname has been deleted, paging
   * restarts from the beginning, so the caller may see duplicates but never misses a hostname.
   */
  page({ after, limit }: { readonly after: string | null; readonly limit: number }): HostnamePage {
    const { words } = this.#memory;
    const last = after === null ? 0 : this.find(after);
    let hostname =
      last === 0
        ? (words[ROOT.firstHostname] as number)
        : (words[last + HOSTNAME.link] as number) & POSITION;
    const hostnames: string[] = [];
    while (hostname !== 0 && hostnames.length < limit) {
      hostnames.push(this.text(hostname));
      hostname = (words[hostname + HOSTNAME.link] as number) & POSITION;
    }
    return { hostnames, next: hostname === 0 ? null : (hostnames.at(-1) ?? null) };
  }

  #setRoute(hostname: number, text: string, route: number): void {
    const hidden = this.#denied.hasHostname(text) ? HIDDEN : 0;
    Atomics.store(this.#memory.words, hostname + HOSTNAME.route, route | hidden);
  }

  /** Invalidates the reader threads' hostname caches. Call it after updating the index. */
  #changed(): void {
    Atomics.add(this.#memory.words, ROOT.hostnamesChanged, 1);
  }

  #append(hostname: number): void {
    const { words } = this.#memory;
    const last = words[ROOT.lastHostname] as number;
    words[hostname + HOSTNAME.previous] = last;
    words[ROOT.lastHostname] = hostname;
    if (last === 0) words[ROOT.firstHostname] = hostname;
    else words[last + HOSTNAME.link] = (words[last + HOSTNAME.link] as number) | hostname;
  }

  #remove(hostname: number): void {
    const { words } = this.#memory;
    const previous = words[hostname + HOSTNAME.previous] as number;
    const next = (words[hostname + HOSTNAME.link] as number) & POSITION;
    if (previous === 0) words[ROOT.firstHostname] = next;
    else {
      const link = words[previous + HOSTNAME.link] as number;
      words[previous + HOSTNAME.link] = (link & TAG) | next;
    }
    if (next === 0) words[ROOT.lastHostname] = previous;
    else words[next + HOSTNAME.previous] = previous;
    this.#index.remove(hostname);
    this.#changed();
    this.#apps.releaseRoute(this.routeOf(hostname));
  }
}
