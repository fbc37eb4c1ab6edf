/** The statements that tombstone collection runs on one replicated table. See `sqlite-storage.ts`. */
import { crc32 } from "node:zlib";
import type Database from "better-sqlite3";
import { assert } from "#base/errors.ts";
import { isLive } from "../../core/collection/causal-length.ts";
import type {
  PurgeRule,
  RowName,
  RowRewrite,
  RowState,
  StoredRow,
  StoredWrite,
} from "../../core/collection/storage.ts";
import { actorIdFromBytes } from "../../core/wire/actor-id.ts";
import { isFragment } from "../../core/collection/repair-rules.ts";
import { QUERIES_MAX } from "../../core/wire/collection-messages.ts";
import { packKey, unpackKey } from "../../core/wire/packed-key.ts";
import { SENTINEL, type ActorId, type SqlValue } from "../../types.ts";
import { columnNames, keyJoin, type CrrTable } from "../crsqlite/crr-tables.ts";
import { hideFromPlanner, quoteName, quoteText } from "../sql/sql-text.ts";
import { WRITE_KIND_SQL } from "./former-writes.ts";
import { toSavedValue, type RemovedRow } from "./removed-row.ts";

export const NO_ROW: RowState = { cl: 0, actorId: "", version: 0 };

export class CollectedTable {
  readonly #table: CrrTable;
  readonly #sql: ReturnType<typeof prepareStatements>;

  constructor(database: Database.Database, table: CrrTable) {
    this.#table = table;
    this.#sql = prepareStatements(database, table);
  }

  /** `pk` may come from a peer, and need not be valid. */
  stateOf(pk: Uint8Array): RowState {
    const key = unpackKey(pk);
    if (!key.ok || key.value.length !== this.#table.keys.length) return NO_ROW;
    const [number, cl] = this.#sql.find.get(...key.value) ?? [0, 0];
    if (cl === 0 || cl % 2 === 1) return { ...NO_ROW, cl };
    const [site, version] = this.#sql.deleter.get(number) ?? [];
    if (site === undefined || version === undefined) return { ...NO_ROW, cl };
    return { cl, actorId: actorIdFromBytes(site), version };
  }

  /**
   * Returns the live rows that are below the causal length `clMax`, among the next keys after
   * `after`. `last` is the last key that was scanned, or null at the end of the table.
   */
  liveRows(after: number, clMax: number): { rows: StoredRow[]; last: number | null } {
    const keys = this.#sql.page.all(after);
    const last = Number(keys.at(-1)?.[0] ?? after);
    const rows = new Map<number, StoredRow & { writes: StoredWrite[] }>();
    for (const [key, number, ...values] of keys) {
      const cl = Number(number);
      if (!isLive(cl) || cl >= clMax) continue;
      rows.set(Number(key), { table: this.#table.changeName, pk: packKey(values), cl, writes: [] });
    }
    const actorOf = cachedActors();
    const writes = rows.size === 0 ? [] : this.#sql.writes.all({ after, last });
    for (const [key, cl, site, version, kind] of writes) {
      const row = rows.get(key);
      if (cl === null || cl === row?.cl)
        row?.writes.push({ actorId: actorOf(site), version, kind });
    }
    return { rows: [...rows.values()], last: keys.length < QUERIES_MAX ? null : last };
  }

  writesOf(pk: Uint8Array): StoredWrite[] {
    const row = this.#locate(pk);
    const actorOf = cachedActors();
    return this.#sql.writes
      .all({ after: row.number - 1, last: row.number })
      .filter(([, cl]) => cl === null || cl === row.cl)
      .map(([, , site, version, kind]) => ({ actorId: actorOf(site), version, kind }));
  }

  checksumOf(pk: Uint8Array): number {
    return crc32(this.#sql.values.all(this.#locate(pk).number).join());
  }

  /** Unlike `checksumOf`, this does not depend on how a version of SQLite formats numbers. */
  hashValues(pk: Uint8Array, columns: readonly string[]): number {
    const key = unpackKey(pk);
    const { keys, values } = this.#table;
    if (!key.ok || key.value.length !== keys.length) return 0;
    const row = this.#sql.row.get(...key.value);
    if (row === undefined) return 0;
    const written = new Set(this.#sql.written.all(this.#locate(pk).number).flat());
    const compared = written.intersection(new Set(columns));
    const texts = values.flatMap(({ name }, at) => {
      const value = row[keys.length + at] ?? null;
      const text =
        value instanceof Uint8Array ? value.toHex() : value === null ? null : String(value);
      return compared.has(name) ? [JSON.stringify([name, text])] : [];
    });
    return Math.max(1, crc32(texts.toSorted().join()));
  }

  /** Returns a copy of a live row, or null if only its clocks exist. */
  copyOf(pk: Uint8Array): Omit<RemovedRow, "cause" | "removedAtMs"> | null {
    const { values: key, cl } = this.#locate(pk);
    const row = this.#sql.row.get(...key)?.map(toSavedValue);
    if (row === undefined) return null;
    const { changeName: table, values: columns } = this.#table;
    const values = columns.map(({ name }, at) => [name, row[key.length + at] ?? null] as const);
    return {
      table,
      key: row.slice(0, key.length),
      values: Object.fromEntries(values),
      isPartial: isFragment({ cl, writes: this.writesOf(pk) }),
    };
  }

  /** cr-sqlite's triggers must be off. `local` is the `db_version` at which readers see the delete. */
  drop({ pk, cl }: RowRewrite, local: number): void {
    const { values, number } = this.#locate(pk);
    this.#sql.deleteRow.run(...values);
    this.#sql.deleteClocks.run(JSON.stringify([number]));
    this.#sql.setSentinel.run({ key: number, cl, local });
  }

  eraseTombstone(pk: Uint8Array): void {
    const { number, cl } = this.#locate(pk);
    if (number > 0 && !isLive(cl)) this.#sql.deleteClocks.run(JSON.stringify([number]));
  }

  /**
   * Purges the tombstones among the next keys after `after`. If `onPurged` is given, it is called for
   * each. `last` is the last key that was scanned, or null at the end of the table.
   */
  purge(
    after: number,
    rule: PurgeRule,
    onPurged: ((row: RowName & { cl: number }) => void) | null,
  ): { purged: number; last: number | null } {
    const last = this.#sql.sliceEnd.get(after) ?? null;
    const span = { after, last: last ?? Number.MAX_SAFE_INTEGER, position: rule.position };
    const actorOf = cachedActors();
    const keys: number[] = [];
    for (const [key, cl, site, version] of this.#sql.tombstones.all(span)) {
      const actorId = actorOf(site);
      if (cl > 0 && !rule.isCollectible({ cl, actorId, version: version ?? 0 })) continue;
      keys.push(key);
      onPurged?.({
        table: this.#table.changeName,
        pk: packKey(this.#sql.keyOf.get(key) ?? []),
        cl,
      });
    }
    if (keys.length === 0) return { purged: 0, last };
    const { deleteClocks, deleteKeys, deleteFormer } = this.#sql;
    const list = JSON.stringify(keys);
    for (const statement of [deleteClocks, deleteKeys, deleteFormer]) {
      statement.run(list);
    }
    return { purged: keys.length, last };
  }

  /** Returns the number of tombstones, estimated from evenly spaced keys if there are many. */
  countTombstones(): number {
    const span = this.#sql.lastKey.get() ?? 0;
    const probes = Math.min(span, PROBES_MAX);
    if (probes === 0) return 0;
    const keys = Array.from({ length: probes }, (_, at) => Math.ceil(((at + 1) * span) / probes));
    return Math.round(((this.#sql.countAmong.get(JSON.stringify(keys)) ?? 0) * span) / probes);
  }

  #locate(pk: Uint8Array): { values: readonly SqlValue[]; number: number; cl: number } {
    const key = unpackKey(pk);
    assert(key.ok, "the key must have been validated");
    const [number, cl] = this.#sql.find.get(...key.value) ?? [0, 0];
    return { values: key.value, number, cl };
  }
}

/** Returns a function that converts the hexadecimal form of a site ID. */
function cachedActors(): (hex: string) => ActorId {
  const actors = new Map<string, ActorId>();
  return (hex) => actors.getOrInsertComputed(hex, () => actorIdFromBytes(Buffer.from(hex, "hex")));
}

function prepareStatements(database: Database.Database, table: CrrTable) {
  const clock = quoteName(`${table.name}__crsql_clock`);
  const keys = quoteName(`${table.name}__crsql_pks`);
  const former = `__patina_former_writes WHERE clock = ${quoteText(`${table.name}__crsql_clock`)}`;
  const match = table.keys.map(({ name }) => `${quoteName(name)} = ?`).join(" AND ");
  const sentinel = `col_name = '${SENTINEL}'`;
  // A live row without a sentinel has the causal length 1.
  const cl =
    `coalesce((SELECT col_version FROM ${clock} WHERE key = __crsql_key AND ${sentinel}),` +
    ` EXISTS (SELECT 1 FROM ${clock} WHERE key = __crsql_key))`;
  const writers =
    `${clock} c CROSS JOIN crsql_site_id s ON s.ordinal = c.site_id` +
    " LEFT JOIN __patina_versions v ON v.local = c.db_version";
  const span = `key > ${hideFromPlanner(":after")} AND key <= ${hideFromPlanner(":last")}`;
  const keysAfter = `${keys} WHERE __crsql_key > ${hideFromPlanner("?")} ORDER BY __crsql_key`;
  const cases = table.values.map(({ name }) => `WHEN ${quoteText(name)} THEN t.${quoteName(name)}`);
  const value = cases.length === 0 ? "NULL" : `CASE c.col_name ${cases.join(" ")} END`;
  const listed = "IN (SELECT value FROM json_each(?))";
  const rows = <Row>(sql: string) =>
    database.prepare<unknown[], Row>(sql).raw().safeIntegers(false);
  const number = (sql: string) =>
    database.prepare<unknown[], number | null>(sql).pluck().safeIntegers(false);
  const keyValues = (sql: string) => database.prepare<[number], SqlValue[]>(sql).raw();
  return {
    find: rows<[number, number]>(`SELECT __crsql_key, ${cl} FROM ${keys} WHERE ${match}`),
    deleter: rows<[Uint8Array, number]>(
      `SELECT s.site_id, coalesce(v.version, 0) FROM ${writers} WHERE key = ? AND ${sentinel}`,
    ),
    page: keyValues(
      `SELECT __crsql_key, ${cl}, ${columnNames(table.keys)} FROM ${keysAfter} LIMIT ${QUERIES_MAX}`,
    ),
    writes: rows<[number, number | null, string, number, StoredWrite["kind"]]>(
      `SELECT DISTINCT key, NULL, hex(s.site_id), v.version, ${WRITE_KIND_SQL} FROM ${writers}` +
        ` WHERE ${span} AND col_version <> 0 AND v.version > 0` +
        ` UNION ALL SELECT key, cl, hex(site_id), version, kind FROM ${former} AND ${span}`,
    ),
    values: rows<[string, number, string]>(
      `SELECT c.col_name, c.col_version, hex(${value}) FROM ${keys} p` +
        ` CROSS JOIN ${quoteName(table.name)} t ON ${keyJoin(table, "t", "p")}` +
        ` CROSS JOIN ${clock} c ON c.key = p.__crsql_key WHERE p.__crsql_key = ?` +
        ` AND NOT c.${sentinel} AND c.col_version <> 0 ORDER BY c.col_name`,
    ),
    written: rows<[string]>(`SELECT col_name FROM ${clock} WHERE key = ? AND col_version <> 0`),
    row: database
      .prepare<SqlValue[], SqlValue[]>(
        `SELECT ${columnNames([...table.keys, ...table.values])} FROM ${quoteName(table.name)}` +
          ` WHERE ${match}`,
      )
      .raw(),
    keyOf: keyValues(`SELECT ${columnNames(table.keys)} FROM ${keys} WHERE __crsql_key = ?`),
    sliceEnd: number(`SELECT __crsql_key FROM ${keysAfter} LIMIT 1 OFFSET ${PURGE_KEYS - 1}`),
    tombstones: rows<[number, number, string, number | null]>(
      `SELECT key, col_version, hex(s.site_id), v.version FROM ${writers} WHERE ${span}` +
        ` AND ${sentinel} AND col_version % 2 = 0 AND +c.db_version <= :position`,
    ),
    lastKey: number(`SELECT max(__crsql_key) FROM ${keys}`),
    countAmong: number(
      `SELECT count(*) FROM ${clock} WHERE key ${listed} AND ${sentinel} AND col_version % 2 = 0`,
    ),
    // The negative `seq` makes the sentinel lose a tie against any replicated one.
    setSentinel: database.prepare(
      `INSERT OR REPLACE INTO ${clock} (key, col_name, col_version, db_version, seq, site_id)` +
        ` VALUES (:key, '${SENTINEL}', :cl, :local, -1, 0)`,
    ),
    deleteRow: database.prepare(`DELETE FROM ${quoteName(table.name)} WHERE ${match}`),
    deleteClocks: database.prepare(`DELETE FROM ${clock} WHERE key ${listed}`),
    deleteKeys: database.prepare(`DELETE FROM ${keys} WHERE __crsql_key ${listed}`),
    deleteFormer: database.prepare(`DELETE FROM ${former} AND key ${listed}`),
  };
}

/** Number of keys that one slice of a purge scans, which takes at most about 8 ms. */
const PURGE_KEYS = 1_000;
const PROBES_MAX = 1_000;
