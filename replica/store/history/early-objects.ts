/**
 * Repeats the early writes of objects, such as machines, that older changes have overwritten.
 *
 * An object is written again as a whole, with the conditions of its original write. A customer therefore
 * cannot take another app's hostname through a host whose database was empty.
 */
import type Database from "better-sqlite3";
import { BLOCK_LIST_ROWS, type BlockListChange } from "#model/rows/block-list.ts";
import { LONG_ROW_PREFIX } from "#model/settings/long-settings.ts";
import { parseAppRowId } from "#model/rows/app-rows.ts";
import type { RowName } from "../../core/collection/storage.ts";
import { unpackKey } from "../../core/wire/packed-key.ts";
import { storeError } from "../errors.ts";
import { markVersioned } from "../access/write-marks.ts";
import type { ObjectWriter } from "../write/object-rows.ts";
import type { ObjectStore, SettingsSwap, StoredObject } from "../write/objects.ts";
import type { ObjectAction, WriteConditions } from "../write/write-conditions.ts";
import type { Supersedes } from "./history-state.ts";
import { rebaseSettings } from "./settings-rebase.ts";

type WholeKind = "apps" | "hostnames" | "machines";

/** A write through the object API. A put or a delete needs no details, because its result is saved. */
export type EarlyObjectWrite = {
  readonly id: string;
  readonly conditions?: WriteConditions | undefined;
} & (
  | { readonly kind: WholeKind }
  | ({ readonly kind: "patch" } & SettingsSwap)
  | { readonly kind: "cordon"; readonly isCordoned: boolean }
  | { readonly kind: "blockList"; readonly changes: readonly BlockListChange[] }
);

/** An early write that has been overwritten. `saved` is the object that it left, or null. */
interface OverwrittenObject {
  readonly write: EarlyObjectWrite;
  readonly saved: StoredObject<WholeKind> | null;
}

export class EarlyObjects {
  readonly #objects: () => ObjectStore;
  readonly #sql: ReturnType<typeof prepareStatements>;
  #prunedUpTo = 0n;

  constructor(database: Database.Database, objects: () => ObjectStore) {
    this.#objects = objects;
    this.#sql = prepareStatements(database);
  }

  record(write: EarlyObjectWrite): void {
    const { kind, id } = write;
    if (kind === "apps") this.#sql.remove.run("patch", id);
    const earlier = kind === "patch" || kind === "blockList" ? this.#read(kind, id) : undefined;
    if (write.kind === "patch") {
      const app = this.#sql.find.get("apps", id);
      // An app that this run has written and that has yet to be saved will be saved with this patch.
      if (app?.saved === null && app.sharedAt === null) return;
      const before = earlier?.kind === "patch" ? earlier.before : write.before;
      this.#sql.record.run(
        kind,
        id,
        JSON.stringify({ ...write, before }),
        app?.saved ? "null" : null,
      );
    } else if (write.kind === "blockList" && earlier?.kind === "blockList") {
      const changes = [...earlier.changes, ...write.changes].slice(-BLOCK_LIST_CHANGES_MAX);
      const { saved = null } = this.#sql.find.get(kind, id) ?? {};
      this.#sql.record.run(kind, id, JSON.stringify({ ...write, changes }), saved);
    } else {
      this.#sql.record.run(kind, id, JSON.stringify(write), null);
    }
  }

  /** Records the existing app, hostname or machine of a row as an early write, unless it has one. */
  adopt(row: RowName): void {
    const [kind = "", id = ""] = objectsOf(row)[0] ?? [];
    if (!isWhole(kind)) return;
    const isUnrecorded = this.#sql.find.get(kind, id) === undefined;
    if (isUnrecorded && this.#objects().get(kind, id) !== null) this.record({ kind, id });
  }

  /** Forgets the early writes that a later one supersedes. */
  forget({ kind, id }: Pick<EarlyObjectWrite, "kind" | "id">): void {
    if (kind !== "patch" && kind !== "blockList") this.#sql.remove.run(kind, id);
    if (kind === "apps") this.#sql.remove.run("patch", id);
  }

  /**
   * Saves the object that a row belongs to, if it has an early write that the change to the row does not
   * supersede. Returns whether it has.
   */
  save(row: RowName, supersedes: Supersedes = () => false): boolean {
    let isEarly = false;
    for (const [kind, id] of objectsOf(row)) {
      const found = this.#sql.find.get(kind, id);
      if (found !== undefined && supersedes(found.sharedAt)) {
        this.#sql.remove.run(kind, id);
        continue;
      }
      isEarly ||= found !== undefined;
      if (found?.saved !== null) continue;
      const saved = isWhole(kind) ? this.#objects().get(kind, id) : null;
      this.#sql.save.run(JSON.stringify(saved), kind, id);
    }
    return isEarly;
  }

  /** Forgets the early write of an object that another host has changed in response to it. */
  yieldTo({ table, pk }: RowName): void {
    const id = idOf(pk);
    if (isWhole(table) && id !== null) this.forget({ kind: table, id });
  }

  /** Returns the next overwritten write. Apps come before their routes, so that these are protected. */
  next(): OverwrittenObject | null {
    for (const kind of REPLAY_ORDER) {
      const row = this.#sql.nextSaved.get(kind);
      if (row === undefined) continue;
      const [write, saved] = [JSON.parse(row.write), JSON.parse(row.saved)];
      return { write: write as EarlyObjectWrite, saved: saved as OverwrittenObject["saved"] };
    }
    return null;
  }

  remove({ kind, id }: EarlyObjectWrite): void {
    this.#sql.remove.run(kind, id);
  }

  /** Marks a write as repeated. A whole object stays recorded, because it may be overwritten again. */
  settle(write: EarlyObjectWrite): void {
    if (isWhole(write.kind)) this.#sql.save.run(null, write.kind, write.id);
    else this.remove(write);
  }

  /** Writes an object again, inside the caller's transaction. Throws like the original write. */
  repeat({ write, saved }: OverwrittenObject, base: Pick<ObjectWriter, "nodeId" | "nowMs">): void {
    // The original write has already replaced the versions that its author could see.
    const isOfAdmin =
      write.kind === "patch"
        ? write.isOfCustomer !== true && write.access?.mode !== "keep"
        : write.conditions?.access === undefined;
    const access = { mode: isOfAdmin ? "repeat" : "keep" } as const;
    const writer = { ...write.conditions, ...base, access };
    const objects = this.#objects();
    if (write.kind === "cordon") return void objects.act(write, writer);
    if (write.kind === "patch") return repeatPatch(objects, write, writer);
    if (write.kind === "blockList") {
      for (const change of write.changes) objects.act({ kind: "blockList", change }, writer);
      return;
    }
    if (saved === null) {
      const existed = objects.delete(write.kind, write.id, writer);
      // An older change can restore a service or a check without its machine.
      if (!existed && write.kind === "machines") objects.deleteLeftoverParts(write.id, writer);
      return;
    }
    // `expected` describes the object before the write, which may have survived the merge.
    const { expected = {}, ...unconditional } = writer;
    const [stored, own]: (Readonly<Record<string, unknown>> | null)[] = [
      { ...objects.get(write.kind, write.id) },
      { ...saved },
    ];
    const hasSurvived = Object.keys(expected).every((name) => stored?.[name] === own?.[name]);
    objects.put(write.kind, saved, hasSurvived ? unconditional : writer);
  }

  /** Checks a few more writes, and forgets the old ones of objects that have been deleted. */
  prune(): void {
    const objects = this.#objects();
    const rows = this.#sql.oldAfter.all(this.#prunedUpTo);
    this.#prunedUpTo = rows.at(-1)?.rowid ?? 0n;
    for (const { kind, id } of rows) {
      const owner = isWhole(kind) ? kind : kind === "cordon" ? "machines" : "apps";
      if (kind !== "blockList" && objects.get(owner, id) === null) this.#sql.remove.run(kind, id);
    }
  }

  #read(kind: string, id: string): EarlyObjectWrite | undefined {
    const row = this.#sql.find.get(kind, id);
    return row && (JSON.parse(row.write) as EarlyObjectWrite);
  }
}

export function earlyWriteOf(
  action: Exclude<ObjectAction, { kind: "sweepGuards" }>,
  conditions: WriteConditions | undefined,
): EarlyObjectWrite | null {
  // The API drains a host only when it has the cluster's rows.
  if (action.kind === "drainHost") return null;
  if (action.kind === "cordon") return { ...action, conditions };
  if (action.kind === "takeOver") {
    const access = { mode: "keep" } as const;
    return { kind: action.objectKind, id: action.id, conditions: { ...conditions, access } };
  }
  return { kind: "blockList", id: "", changes: [action.change], conditions };
}

/** Returns the timestamp for the transaction of an object's write. */
export function timestampOf(write: EarlyObjectWrite | null, ts: bigint): bigint {
  return write?.kind === "apps" || write?.kind === "patch" ? markVersioned(ts) : ts;
}

/** Returns whether the cluster's copy of a row replaces that of a formerly standalone edge. */
export function yieldsToCluster(row: RowName): boolean {
  if (row.table === "patina_certificates" || !KINDS_BY_TABLE.has(row.table)) return false;
  return idOf(row.pk) !== null && objectsOf(row).every(([kind]) => kind !== "blockList");
}

/** Returns the rows whose changes can overwrite an early write, as ranges of their first key column. */
export function keyRangesOf(
  kind: string,
  id: string,
): { readonly table: string; readonly first: string; readonly last: string }[] {
  if (kind === "blockList")
    return BLOCK_LIST_ROWS.map((row) => ({ table: "apps", first: row, last: row }));
  const ranges = [...KINDS_BY_TABLE]
    .filter(([, kinds]) => kinds.some((one) => one === kind))
    .map(([table]) => ({ table, first: id, last: id }));
  if (!ranges.some(({ table }) => table === "apps")) return ranges;
  // "0" is the character after "/".
  const prefix = `${LONG_ROW_PREFIX}${id}`;
  return [...ranges, { table: "apps", first: `${prefix}/`, last: `${prefix}0` }];
}

function repeatPatch(
  objects: ObjectStore,
  patch: SettingsSwap & { readonly id: string },
  writer: ObjectWriter,
): void {
  const before = objects.get("apps", patch.id)?.settings ?? null;
  const after = rebaseSettings(patch, before);
  if (!after.ok)
    throw storeError("STORE_CHANGED", `the cluster has another value of ${after.error}`);
  objects.patchApp(patch.id, { before, after: after.value, access: writer.access }, writer);
}

/** Returns the early writes that a change to a row can overwrite. */
function objectsOf({ table, pk }: RowName): (readonly [EarlyObjectWrite["kind"], string])[] {
  const kinds = KINDS_BY_TABLE.get(table);
  const id = kinds && idOf(pk);
  if (kinds === undefined || typeof id !== "string") return [];
  if (table !== "apps") return kinds.map((kind) => [kind, id]);
  const row = parseAppRowId(id);
  switch (row.kind) {
    case "app":
    case "longSettings":
      return kinds.map((kind) => [kind, row.appId]);
    case "blockList":
      return [["blockList", ""]];
    case "guard":
    case "suspension":
    case "grant":
    case "approval":
    case "deletion":
    case "set":
    case "site":
    case "other":
      return [];
  }
}

function idOf(pk: Uint8Array): string | null {
  const key = unpackKey(pk);
  return key.ok && typeof key.value[0] === "string" ? key.value[0] : null;
}

function isWhole(kind: string): kind is WholeKind {
  return kind === "apps" || kind === "hostnames" || kind === "machines";
}

function prepareStatements(database: Database.Database) {
  const table = "__patina_early_objects";
  const isWrite = "kind = ? AND id = ?";
  return {
    // Publishing an unchanged object again must not write to the disk.
    record: database.prepare(
      `INSERT INTO ${table} VALUES (?, ?, ?, ?, NULL) ON CONFLICT DO UPDATE` +
        " SET write = excluded.write, saved = excluded.saved, shared_at = NULL" +
        " WHERE (write, saved, shared_at) IS NOT (excluded.write, excluded.saved, NULL)",
    ),
    find: database.prepare<
      [string, string],
      { write: string; saved: string | null; sharedAt: string | null }
    >(`SELECT write, saved, shared_at AS sharedAt FROM ${table} WHERE ${isWrite}`),
    save: database.prepare(`UPDATE ${table} SET saved = ? WHERE ${isWrite}`),
    remove: database.prepare(`DELETE FROM ${table} WHERE ${isWrite}`),
    nextSaved: database.prepare<[string], { write: string; saved: string }>(
      `SELECT write, saved FROM ${table} WHERE kind = ? AND saved IS NOT NULL LIMIT 1`,
    ),
    oldAfter: database.prepare<[bigint], { rowid: bigint; kind: string; id: string }>(
      `SELECT rowid, kind, id FROM ${table} WHERE rowid > ?` +
        ` AND rowid <= (SELECT max(rowid) FROM ${table}) - ${RECENT_OBJECTS} ORDER BY rowid LIMIT ${PRUNE_OBJECTS}`,
    ),
  };
}

const KINDS_BY_TABLE: ReadonlyMap<string, readonly EarlyObjectWrite["kind"][]> = new Map([
  ["apps", ["apps", "patch"]],
  ["hostnames", ["hostnames"]],
  // A hostname's `tls` field is stored in this table.
  ["patina_certificates", ["hostnames"]],
  ["machines", ["machines", "cordon"]],
  ["services", ["machines"]],
  ["checks", ["machines", "cordon"]],
]);
const REPLAY_ORDER = ["blockList", "apps", "patch", "machines", "cordon", "hostnames"] as const;
/** These limits matter only for a host that runs without any peer for a long time. */
const RECENT_OBJECTS = 100_000;
const BLOCK_LIST_CHANGES_MAX = 100;
/** Twice the number of writes between two calls of `prune`, so that it keeps up with them. */
const PRUNE_OBJECTS = 200;
