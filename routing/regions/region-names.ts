/** Derives the rows of `apps` and `hostnames` ("names") that a region publishes from its routing table. */
import { grantKeyOf } from "#model/rows/grants.ts";
import { type Guard, guardToId, idToGuard } from "#model/rows/route-guards.ts";
import type { RowChange, TableRow } from "../types.ts";
import { appOfRegionGuard, OWNING_REGION, regionGuardRow } from "./region-guards.ts";

export type NameKey = Pick<RowChange, "table" | "key">;
export type NameRow = NameKey & { readonly row: TableRow["row"] | null };

export interface NameSource {
  /** Returns the regional cluster's row and the global cluster's row for a key. */
  rowsOfBoth(key: NameKey): readonly [NameRow["row"], NameRow["row"]];
  /** Returns the access rules that any guard of an app names. */
  guardedRules(appId: string): readonly string[];
}

export class RegionNames {
  readonly #source: NameSource;
  readonly #region: string;

  constructor(source: NameSource, region: string) {
    this.#source = source;
    this.#region = region;
  }

  /** Returns the row that this region should publish, and the routing table's copy of the global row. */
  rowsOfBoth(key: NameKey): ReturnType<NameSource["rowsOfBoth"]> {
    const rows = this.#source.rowsOfBoth(key);
    if (isRegional(key)) return [null, rows[1]];
    const appId = key.table === "apps" ? appOfRegionGuard(String(key.key[0]), this.#region) : null;
    if (appId === null) return rows;
    const [ours, global] = this.#source.rowsOfBoth(appKey(appId));
    // A guard outlives another region's row, because this region publishes its own row only later.
    return [(global ?? rows[1]) && regionGuardRow(key.key, ours, global), rows[1]];
  }

  /**
   * Returns the rows that must not be published later than this one, because a route would be unprotected
   * in between: the hostname or app that it belongs to, their guards, and a hostname's unpublished app.
   */
  companionsOf(name: NameKey): NameKey[] {
    if (idToGuard(String(name.key[0]))?.kind === "regions") return [];
    const subject = subjectOf(name);
    const id = String(subject.key[0]);
    if (subject.table === "apps")
      return [subject, ...this.#guards({ appId: id, kind: "deleted", id: "" })];
    const apps = new Set(
      this.rowsOfBoth(subject).flatMap((row) => (row ? String(row["app_id"]) : [])),
    );
    const keys = [subject];
    for (const appId of apps) {
      const [ours, global] = this.rowsOfBoth(appKey(appId));
      if (ours !== null && global === null) keys.unshift(appKey(appId));
      keys.push(...this.#guards({ appId, kind: "hostnames", id }));
    }
    return keys;
  }

  #guards(guard: Guard): NameKey[] {
    return this.#source
      .guardedRules(guard.appId)
      .map((rule) => appKey(guardToId(guard, rule)))
      .filter((key) => this.rowsOfBoth(key).some((row) => row !== null));
  }
}

/** Returns the app or hostname that a row describes or guards. Its rows must share a transaction. */
export function subjectOf({ table, key }: NameKey): NameKey {
  const guard = table === "apps" ? idToGuard(String(key[0])) : null;
  if (guard === null || guard.kind === "machines") return { table, key };
  return guard.kind === "hostnames" ? { table: "hostnames", key: [guard.id] } : appKey(guard.appId);
}

/** Returns a string that identifies a row among those of all SQL tables. */
export function idOfKey({ table, key }: NameKey): string {
  return JSON.stringify([table, ...key.map(String)]);
}

/**
 * Returns whether a row is never published. Each edge derives the owning region's guard itself. Only a
 * machine's own region, which checks access again, needs its guards and grants.
 */
export function isRegional({ table, key }: NameKey): boolean {
  const id = String(key[0]);
  if (table !== "apps") return false;
  const isDerived = appOfRegionGuard(id, OWNING_REGION) !== null;
  return isDerived || idToGuard(id)?.kind === "machines" || grantKeyOf(id) !== null;
}

/** Returns whether two rows route to the same app and service with the same settings. */
export function isSameName(ours: TableRow["row"], theirs: NameRow["row"]): boolean {
  if (theirs === null) return false;
  return NAME_COLUMNS.every((column) => (ours[column] ?? null) === (theirs[column] ?? null));
}

function appKey(id: string): NameKey {
  return { table: "apps", key: [id] };
}

const NAME_COLUMNS = ["app_id", "service", "default_service", "settings"];
