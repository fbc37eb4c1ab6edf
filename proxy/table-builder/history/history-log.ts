/**
 * Stores the most recent routing changes in memory.
 *
 * When the log is full, it normally drops its oldest entry. An app or an import that occupies more
 * than its share loses its own oldest entry instead, so that it cannot displace everything else.
 */
import type { HistoryPart, HistoryQuery } from "../views/view-queries.ts";
import type { HistoryEntry } from "../views/view-schemas.ts";
import { changeKeyOf, positionOf } from "./change-order.ts";

export type NewEntry = Omit<HistoryEntry, "id">;

interface Stored {
  readonly id: number;
  readonly time: number;
  readonly app: string;
  readonly write: string;
  readonly isBulk: boolean;
  /** The entries that compete with this one for a share of the log. */
  readonly group: string;
  /** The `NewEntry` as JSON, which takes much less memory than objects do. */
  json: string;
  /** The result of `changeKeyOf`, once a query has needed it. */
  key?: string;
}

export class HistoryLog {
  /** Increases with every change of the log. */
  revision = 0;
  readonly #entriesMax: number;
  /** Oldest first, as are the members of each group. */
  readonly #entries = new Map<number, Stored>();
  readonly #groups = new Map<string, Set<Stored>>();
  /** The groups that exceed their share. */
  readonly #oversized = new Set<Set<Stored>>();
  #lastId = 0;

  constructor(entriesMax = ENTRIES_MAX) {
    this.#entriesMax = entriesMax;
  }

  /** Returns the new entry's ID. */
  add(entry: NewEntry, id = this.#lastId + 1): number {
    const { time, app, kind, write } = entry;
    const group = groupOf(entry);
    const json = JSON.stringify(entry);
    const stored: Stored = { id, time, app, write, isBulk: kind === "bulk", group, json };
    const members = this.#groups.getOrInsertComputed(group, () => new Set()).add(stored);
    if (members.size > this.#shareOf(group)) this.#oversized.add(members);
    this.#entries.set((this.#lastId = id), stored);
    if (this.#entries.size > this.#entriesMax) this.#evict();
    this.revision += 1;
    return id;
  }

  /** Replaces the content of a `bulk` entry. Returns false if the log does not contain it any more. */
  update(id: number, entry: NewEntry): boolean {
    const stored = this.#entries.get(id);
    // `restore` may have given the ID to another entry.
    if (!stored?.isBulk || stored.time !== entry.time || stored.app !== entry.app) return false;
    stored.json = JSON.stringify(entry);
    this.revision += 1;
    return true;
  }

  query(query: HistoryQuery): HistoryPart {
    const { app, includesBulk, sinceMs, beforeMs, cursor, limit } = query;
    const writes = query.writes && new Set(query.writes);
    const selected = [...this.#entries.values()].filter((one) => {
      if (one.time >= beforeMs || writes?.has(one.write) === false) return false;
      return app === null || one.app === app || (includesBulk && one.isBulk && one.app === "");
    });
    if (typeof cursor === "string") return partOf(selected, cursor, query);
    const matches = selected.filter(({ id, time }) => id < cursor && time >= sinceMs);
    const page = matches.slice(-limit).toReversed();
    const next = matches.length > limit ? (page.at(-1)?.id ?? null) : null;
    return { changes: page.map(entryOf), next };
  }

  /** Returns the entries as a JSON array of `[id, entry]` pairs, oldest first. */
  serialize(): string {
    const lines = Array.from(this.#entries.values(), ({ id, json }) => `[${id},${json}]`);
    return `[\n${lines.join(",\n")}\n]\n`;
  }

  /**
   * Inserts saved entries before the current ones. A restarted edge applies the changes since its last
   * snapshot again, so a current entry is dropped if the saved ones already contain it.
   */
  restore(saved: readonly (readonly [number, NewEntry])[]): void {
    const current = Array.from(this.#entries.values(), ({ json }) => JSON.parse(json) as NewEntry);
    const known = new Set(saved.map(([, entry]) => identityOf(entry)));
    this.#entries.clear();
    this.#groups.clear();
    this.#oversized.clear();
    this.#lastId = 0;
    for (const [id, entry] of saved) this.add(entry, Math.max(id, this.#lastId + 1));
    for (const entry of current) if (!known.has(identityOf(entry))) this.add(entry);
  }

  #evict(): void {
    let largest: Set<Stored> | undefined;
    for (const group of this.#oversized) if (group.size > (largest?.size ?? 0)) largest = group;
    const [oldest] = (largest ?? this.#entries).values();
    const members = this.#groups.get(oldest?.group ?? "");
    if (oldest === undefined || members === undefined) return;
    this.#entries.delete(oldest.id);
    members.delete(oldest);
    if (members.size <= this.#shareOf(oldest.group)) this.#oversized.delete(members);
    if (members.size === 0) this.#groups.delete(oldest.group);
  }

  #shareOf(group: string): number {
    return this.#entriesMax * (group === ADDED ? ADDED_SHARE : APP_SHARE);
  }
}

/** Separates an app's settings and hostnames from its machines, which change far more often. */
export function topicOf({ app, kind }: Pick<NewEntry, "app" | "kind">): string {
  return `${kind === "app" || kind === "hostname" ? "config" : "machines"} ${app}`;
}

function partOf(
  selected: readonly Stored[],
  cursor: string,
  { sinceMs, limit }: HistoryQuery,
): HistoryPart {
  const rest = selected
    .map((stored) => {
      const key = (stored.key ??= changeKeyOf(entryOf(stored)));
      return { stored, key, position: positionOf(stored.time, key) };
    })
    .filter(({ position }) => cursor === "" || position < cursor)
    .sort((one, other) => (one.position < other.position ? 1 : -1));
  const matches = rest.filter(({ stored }) => stored.time >= sinceMs);
  const page = matches.slice(0, limit);
  return {
    changes: page.map(({ stored }) => entryOf(stored)),
    next: matches.length > limit ? (page.at(-1)?.position ?? null) : null,
    earlier: rest.slice(page.length).map(({ key }) => key),
  };
}

function entryOf({ id, json }: Stored): HistoryEntry {
  return { id, ...(JSON.parse(json) as NewEntry) };
}

function groupOf(entry: NewEntry): string {
  return entry.action === "added" ? ADDED : topicOf(entry);
}

function identityOf({ write, kind, object }: NewEntry): string {
  return `${write} ${kind} ${kind === "bulk" ? "" : object}`;
}

const ENTRIES_MAX = 5_000;
/** The group of all new objects, which is where an import goes. */
const ADDED = "added";
const ADDED_SHARE = 1 / 4;
const APP_SHARE = 1 / 50;
