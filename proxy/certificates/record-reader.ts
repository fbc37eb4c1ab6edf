/**
 * Reads certificate records directly from a replica's database file. It does not depend on the
 * replica's threads, so it also works while they are starting, stalled or being replaced.
 */
import { existsSync } from "node:fs";
import Database from "better-sqlite3";
import { databaseFileId, stagedPath } from "#replica/database/database-files.ts";
import { parseRecord, type RecordKind } from "./records.ts";

/** All methods throw if the database or its certificate table does not exist yet. */
export class RecordReader {
  readonly #path: string;
  #open: { readonly database: Database.Database; readonly fileId: bigint | null } | null = null;
  readonly #statements = new Map<string, Database.Statement>();
  /** Closes an idle connection, which would otherwise keep a replaced database's file open. */
  readonly #idleTimer = setTimeout(() => this.close(), IDLE_MS).unref();

  constructor(path: string) {
    this.#path = path;
  }

  /** Returns the records that are stored under a name, by kind. */
  recordsOf(name: string): Map<RecordKind, string> {
    return new Map(this.#all<[RecordKind, string]>(RECORDS, name));
  }

  /** Like `recordsOf` for several names, in one query. It omits names without records. */
  recordsOfEach(names: readonly string[]): Map<string, Map<RecordKind, string>> {
    const recordsByName = new Map<string, Map<RecordKind, string>>();
    const rows = this.#all<[string, RecordKind, string]>(RECORDS_OF_EACH, JSON.stringify(names));
    for (const [name, kind, record] of rows)
      recordsByName.getOrInsertComputed(name, () => new Map()).set(kind, record);
    return recordsByName;
  }

  /** Returns the next names that have records, in order. */
  namesAfter(after: string, limit: number): string[] {
    return this.#all<[string]>(NAMES, after, limit).flat();
  }

  /** Returns the next published hostnames, in order. */
  hostnamesAfter(after: string, limit: number): string[] {
    const sql = `SELECT hostname FROM ${this.#builtIn("hostnames")} WHERE hostname > ?`;
    return this.#all<[string]>(`${sql} ORDER BY hostname LIMIT ?`, after, limit).flat();
  }

  hasHostname(name: string): boolean {
    const sql = `SELECT 1 FROM ${this.#builtIn("hostnames")} WHERE hostname = ?`;
    return this.#all(sql, name).length > 0;
  }

  /** Returns whether a hostname is published, and has neither `tls: "off"` nor `tls: "internal"`. */
  isPublic(name: string): boolean {
    const sql = `SELECT app_id, (${TLS_RECORD}) FROM ${this.#builtIn("hostnames")} WHERE hostname = ?`;
    const [row] = this.#all<[string, string | null]>(sql, name);
    if (row === undefined) return false;
    const tls = parseRecord("tls", row[1] ?? undefined);
    return tls?.app !== row[0] || tls.mode === "auto";
  }

  /** Returns the number of the cluster's edges whose names sort before `node`. */
  edgesBefore(node: string): number {
    const sql = `SELECT count(*) FROM ${this.#builtIn("nodes")} WHERE kind = 'edge' AND id < ?`;
    return this.#all<[number]>(sql, node)[0]?.[0] ?? 0;
  }

  /** Closes the connection. The next read opens it again. */
  close(): void {
    this.#statements.clear();
    this.#open?.database.close();
    this.#open = null;
  }

  /** Returns the name of a built-in table, which has a prefix if the operator's schema uses its name. */
  #builtIn(table: string): string {
    const moved = this.#all<[string]>(TABLE, `patina_${table}`);
    return moved[0]?.[0] ?? table;
  }

  #all<Row>(sql: string, ...params: readonly (string | number)[]): Row[] {
    const database = this.#connect();
    const statement = this.#statements.getOrInsertComputed(sql, () => database.prepare(sql).raw());
    return statement.all(...params) as Row[];
  }

  #connect(): Database.Database {
    const path = this.#path;
    const fileId = databaseFileId(path);
    this.#idleTimer.refresh();
    if (this.#open?.fileId === fileId) return this.#open.database;
    this.close();
    // Opening would create WAL files, which must not appear while a staged database is moved into place.
    if (existsSync(stagedPath(path)) && !existsSync(`${path}-wal`)) {
      throw new Error(`${path} is being replaced`);
    }
    const database = new Database(path, { readonly: true, fileMustExist: true, timeout: BUSY_MS });
    this.#open = { database, fileId };
    database.pragma(`cache_size = -${CACHE_KIB}`);
    return database;
  }
}

const RECORDS = "SELECT kind, CAST(record AS TEXT) FROM patina_certificates WHERE name = ?";
const RECORDS_OF_EACH = `SELECT name, kind, CAST(record AS TEXT) FROM patina_certificates
  WHERE name IN (SELECT value FROM json_each(?)) ORDER BY name`;
const TLS_RECORD =
  "SELECT CAST(record AS TEXT) FROM patina_certificates WHERE name = hostname AND kind = 'tls'";
const NAMES = `SELECT DISTINCT name FROM patina_certificates
  WHERE name > ? AND typeof(name) = 'text' ORDER BY name LIMIT ?`;
const TABLE = "SELECT name FROM sqlite_master WHERE type = 'table' AND name = ?";
const IDLE_MS = 2_000;
/** Readers wait only while the store recovers the WAL after a crash. */
const BUSY_MS = 2_000;
const CACHE_KIB = 2_048;
