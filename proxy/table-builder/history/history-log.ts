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

/** An entry's ID, its content, and `true` if its app has been deleted since. */
export type SavedEntry = readonly [id: number, entry: NewEntry, isOfDeleted?: boolean];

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
  /** Set if the app has been deleted since. */
  isOfDeleted: boolean;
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
  add(entry: NewEntry, id = this.#lastId + 1, isOfDeleted = false): number {
    const { time, app, kind, write } = entry;
    const group = groupOf(entry);
    const json = JSON.stringify(entry);
    const stored: Stored = {
      id,
      time,
      app,
      write,
      isBulk: kind === "bulk",
      group,
      json,
      isOfDeleted,
    };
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

  /**
   * Marks the entries of deleted apps, so that the next apps with these IDs cannot read them. It skips an app
   * that has an entry between its deletion and `recentMs`, which shows that the next app already exists.
   */
  markDeleted(deletedAtMsByApp: ReadonlyMap<string, number>, recentMs: number): void {
    const apps = new Set(deletedAtMsByApp.keys());
    for (const { app, time } of this.#entries.values())
      if (time > (deletedAtMsByApp.get(app) ?? Infinity) && time < recentMs) apps.delete(app);
    for (const stored of this.#entries.values()) stored.isOfDeleted ||= apps.has(stored.app);
    this.revision += 1;
  }

  query(query: HistoryQuery): HistoryPart {
    const { app, includesBulk, beforeMs, cursor, limit } = query;
    const writes = query.writes && new Set(query.writes);
    const selected = [...this.#entries.values()].filter((one) => {
      if (one.time >= beforeMs || writes?.has(one.write) === false) return false;
      return app === null || one.app === app || (includesBulk && one.isBulk && one.app === "");
    });
    if (typeof cursor === "string") return partOf(selected, cursor, query);
    const matches = selected.filter((one) => one.id < cursor && isListed(one, query));
    const page = matches.slice(-limit).toReversed();
    const next = matches.length > limit ? (page.at(-1)?.id ?? null) : null;
    return { changes: page.map(entryOf), next };
  }

  /** Returns the entries as a JSON array of `SavedEntry`, oldest first. */
  serialize(): string {
    const lines = Array.from(
      this.#entries.values(),
      ({ id, json, isOfDeleted }) => `[${id},${json}${isOfDeleted ? ",true" : ""}]`,
    );
    return `[\n${lines.join(",\n")}\n]\n`;
  }

  /**
   * Inserts saved entries before the current ones. A restarted edge applies the changes since its last
   * snapshot again, so a current entry is dropped if the saved ones already contain it.
   */
  restore(saved: readonly SavedEntry[]): void {
    const current = [...this.#entries.values()];
    const known = new Set(saved.map(([, entry]) => identityOf(entry)));
    this.#entries.clear();
    this.#groups.clear();
    this.#oversized.clear();
    this.#lastId = 0;
    for (const [id, entry, isOfDeleted] of saved)
      this.add(entry, Math.max(id, this.#lastId + 1), isOfDeleted === true);
    for (const { json, isOfDeleted } of current) {
      const entry = JSON.parse(json) as NewEntry;
      if (!known.has(identityOf(entry))) this.add(entry, this.#lastId + 1, isOfDeleted);
    }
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

function partOf(selected: readonly Stored[], cursor: string, query: HistoryQuery): HistoryPart {
  const { limit } = query;
  const rest = selected
    .map((stored) => {
      const key = (stored.key ??= changeKeyOf(entryOf(stored)));
      return { stored, key, position: positionOf(stored.time, key) };
    })
    .filter(({ position }) => cursor === "" || position < cursor)
    .sort((one, other) => (one.position < other.position ? 1 : -1));
  const matches = rest.filter(({ stored }) => isListed(stored, query));
  const page = matches.slice(0, limit);
  return {
    changes: page.map(({ stored }) => entryOf(stored)),
    next: matches.length > limit ? (page.at(-1)?.position ?? null) : null,
    earlier: [...new Set(rest).difference(new Set(page))].map(({ key }) => key),
  };
}

function isListed({ time, isOfDeleted }: Stored, { sinceMs, omitsDeleted }: HistoryQuery): boolean {
  return time >= sinceMs && !(isOfDeleted && omitsDeleted === true);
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
