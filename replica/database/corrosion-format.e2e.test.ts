/**
 * Tests importing Corrosion databases and writing backups in Corrosion's format. The Corrosion side
 * is a captured file made with its own extension. `tests/peers/corrosion/corrosion-switch.e2e.test.ts` tests
 * against the real program.
 */
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import Database from "better-sqlite3";
import { afterAll, expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import type { SchemaFile } from "../store/schema/schema-files.ts";
import type { Store } from "../store/store.ts";
import {
  actor,
  apply,
  contendedWrites,
  copyAll,
  pick,
  pullVersions,
  rowsOf,
  serve,
  StoreFolder,
  tablesOf,
  write,
  writeAll,
} from "../store/store-fixture.ts";
import { backupDatabase, lastClusterIdAt, restoreDatabase } from "./backup.ts";
import { storedActor } from "../store/database.ts";

const folder = new StoreFolder();
const scratch = mkdtempSync(join(tmpdir(), "patina-corrosion-format-"));
afterAll(() => {
  folder.remove();
  rmSync(scratch, { recursive: true, force: true });
});

test("a Corrosion database converted in place keeps its actor ID, rows and version bookkeeping", async () => {
  const path = nodeFile("taken");
  expect(() => folder.open("taken", TODOS)).toThrow(
    expect.objectContaining({
      code: "STORE_SCHEMA",
      message: expect.stringContaining(
        `\`patina restore ${path} --db-path ${path} --self-actor-id\``,
      ),
    }),
  );
  const source = { kind: "file", path } as const;
  const actorId = await restoreDatabase({ source, target: path, identity: { kind: "self" } });
  expect(actorId).toBe(NODE);
  const store = folder.open("taken", TODOS);
  expect([store.actorId, store.needsVersionRecovery]).toEqual([NODE, false]);
  expect(
    rowsOf(store, "SELECT CAST(id AS TEXT), title, completed_at FROM todos ORDER BY id"),
  ).toEqual([
    ["a-1", "of a", null],
    ["a-3", "done", 1_234_567_890n],
    ["b-1", "of b", null],
  ]);
  // The captured node lacked the other actor's versions 5 and 6, and had only part of version 8.
  expect(store.ledger.bookkeeping.head(OTHER)).toBe(9);
  expect(store.ledger.bookkeeping.gaps(OTHER)).toEqual([
    { start: 5, end: 6 },
    { start: 8, end: 8 },
  ]);
  expect(store.checkBookkeeping()).toMatchObject({ mismatched: [], findings: [] });
  expect(store.checkRows({ table: "todos", afterKey: 0 }).findings).toEqual([]);
  const [changeset] = write(store, "UPDATE todos SET title = 'ours' WHERE id = 'a-1'");
  expect(changeset).toMatchObject({ actorId: NODE, version: 4 });
  // A replica that syncs only from the converted database gets every row.
  const fresh = folder.open("fresh", TODOS);
  copyAll(store, fresh);
  const all = "SELECT id, title, completed_at FROM todos ORDER BY id";
  expect(rowsOf(fresh, all)).toEqual(rowsOf(store, all));
});

test("a Corrosion database that another process has open is rejected and left unchanged", async () => {
  const path = nodeFile("open");
  const agent = new Database(path);
  agent.pragma("journal_mode = WAL");
  agent.prepare("SELECT count(*) FROM todos").get();
  const before = readFileSync(path);
  const source = { kind: "file", path } as const;
  const restore = (): Promise<unknown> =>
    restoreDatabase({ source, target: path, identity: { kind: "self" } });
  await expect(restore()).rejects.toThrow(expect.objectContaining({ code: "STORE_LOCKED" }));
  expect(readFileSync(path).equals(before)).toBe(true);
  agent.close();
  await expect(restore()).resolves.toBe(NODE);
});

test("a database from a newer, unknown Corrosion version is rejected", async () => {
  const path = nodeFile("later");
  const later = new Database(path);
  later.exec("UPDATE crsql_master SET value = 180000 WHERE key = 'crsqlite_version'");
  later.close();
  const source = { kind: "file", path } as const;
  await expect(
    restoreDatabase({ source, target: path, identity: { kind: "self" } }),
  ).rejects.toThrow(expect.objectContaining({ code: "BACKUP_SOURCE" }));
  expect(() => folder.open("later", TODOS)).toThrow(/is a Corrosion database/);
});

test("a Corrosion database restored to another path can keep its actor ID, but must then recover its latest versions from peers", async () => {
  const source = { kind: "file", path: nodeFile("source") } as const;
  const target = join(folder.path, "elsewhere.db");
  expect(await restoreDatabase({ source, target, identity: { kind: "self" } })).toBe(NODE);
  expect(folder.open("elsewhere", TODOS).needsVersionRecovery).toBe(true);
  const other = join(folder.path, "another.db");
  const actorId = await restoreDatabase({ source, target: other, identity: { kind: "new" } });
  expect(storedActor(other)).toBe(actorId);
  expect(actorId).not.toBe(NODE);
});

test("a Corrosion backup, which has no local actor, can be restored with the host's existing actor ID", async () => {
  const path = nodeFile("nobodys");
  const backup = new Database(path);
  const triggers = backup
    .prepare<[], { name: string; sql: string }>(
      "SELECT name, sql FROM sqlite_master WHERE name GLOB 'crsql_site_id_*' AND type = 'trigger'",
    )
    .all();
  expect(triggers).toHaveLength(3);
  for (const { name } of triggers) backup.exec(`DROP TRIGGER ${name}`);
  backup.exec(
    "UPDATE crsql_site_id SET ordinal = 9 WHERE ordinal = 0;" +
      "UPDATE todos__crsql_clock SET site_id = 9 WHERE site_id = 0",
  );
  for (const { sql } of triggers) backup.exec(sql);
  backup.close();
  const host = folder.open("host", { ...TODOS, actorId: actor(5) });
  write(host, "INSERT INTO todos (id) VALUES ('its own')");
  host.close();
  const target = join(folder.path, "host.db");
  const source = { kind: "file", path } as const;
  expect(await restoreDatabase({ source, target, identity: { kind: "self" } })).toBe(actor(5));
  const restored = folder.open("host", TODOS);
  expect(rowsOf(restored, "SELECT count(*) FROM todos")).toEqual([[3n]]);
  expect(restored.ledger.bookkeeping.head(NODE)).toBe(3);
  expect(restored.checkBookkeeping()).toMatchObject({ mismatched: [], findings: [] });
});

test("a backup stores each actor's own version numbers and uses Corrosion's bookkeeping tables", () => {
  const store = folder.open("numbered", { actorId: actor(1) });
  const peer = folder.open("numbered-peer", { actorId: actor(2) });
  for (const id of ["p", "q", "r"]) write(peer, "INSERT INTO t VALUES (?, 2, 'c')", id);
  write(store, "INSERT INTO t VALUES ('own', 1, 'b')");
  copyAll(peer, store);
  write(store, "UPDATE t SET a = 3 WHERE id = 'q'");
  store.saveClusterId(7);
  const backup = new Database(backupOf(store, "numbered"), { readonly: true });
  const all = (sql: string): unknown[] => backup.prepare(sql).raw().all();
  const clocks =
    "SELECT p.id, c.col_name, c.db_version, hex(s.site_id) = ?, c.seq, c.ts FROM t__crsql_clock c" +
    " JOIN t__crsql_pks p ON p.__crsql_key = c.key JOIN crsql_site_id s ON s.ordinal = c.site_id" +
    " WHERE c.col_name = 'a' ORDER BY p.id";
  const own = store.actorId.replaceAll("-", "").toUpperCase();
  const ts = all("SELECT max(ts) FROM t__crsql_clock").flat()[0];
  expect(ts).toMatch(/^\d{19}$/);
  expect(backup.prepare(clocks).raw().all(own)).toEqual([
    ["own", "a", 1, 1, 0, ts],
    ["p", "a", 1, 0, 0, ts],
    ["q", "a", 2, 1, 0, ts],
    ["r", "a", 3, 0, 0, ts],
  ]);
  expect(all("SELECT db_version FROM crsql_db_versions ORDER BY db_version")).toEqual([[2], [3]]);
  expect(all("SELECT value FROM crsql_master WHERE key = 'crsqlite_version'")).toEqual([[170_000]]);
  const tables =
    "SELECT name FROM sqlite_master WHERE type = 'table' AND name GLOB '__*' ORDER BY name";
  expect(all(tables).flat()).toEqual([
    "__corro_bookkeeping_gaps",
    "__corro_buffered_changes",
    "__corro_members",
    "__corro_schema",
    "__corro_seq_bookkeeping",
    "__corro_state",
    "__patina_checks",
    "__patina_collection",
    "__patina_cut_versions",
    "__patina_former_writes",
    "__patina_kept_changes",
    "__patina_unfit_rows",
  ]);
  backup.close();
  expect(lastClusterIdAt(join(scratch, "numbered.db"))).toBe(7);
});

test("after a backup and restore, a replica serves the same complete versions as before", async () => {
  // Three writers conflict on a few keys, and each has only some of the others' versions, a few of
  // them partial.
  for (let seed = 1; seed <= 3; seed += 1) {
    const prng = createPrng(seed);
    const stores = [1, 2, 3].map((index) => {
      return folder.open(`${seed}-${index}`, { actorId: actor(index) });
    });
    for (let step = 0; step < 40; step += 1) {
      const reader = pick(prng, stores);
      writeAll(reader, contendedWrites(prng));
      if (step % 4 === 0) pullVersions({ reader, peers: stores, prng, isThorough: false });
    }
    const [source] = stores as [Store];
    const target = join(folder.path, `${seed}-restored.db`);
    const path = backupOf(source, `${seed}`);
    await restoreDatabase({ source: { kind: "file", path }, target, identity: { kind: "new" } });
    const restored = folder.open(`${seed}-restored`);
    expect(tablesOf(restored), `seed ${seed}`).toEqual(tablesOf(source));
    expect(restored.checkBookkeeping(), `seed ${seed}`).toMatchObject({
      mismatched: [],
      findings: [],
    });
    const { bookkeeping } = source.ledger;
    for (const actorId of bookkeeping.actors()) {
      for (let version = 1; version <= bookkeeping.head(actorId); version += 1) {
        const versions = { start: version, end: version };
        // Partial versions are dropped by the conversion, so that they are requested again in full.
        const isPart = bookkeeping.partial(actorId, version) !== undefined;
        const served = isPart ? [] : serve(source, actorId, versions);
        expect(serve(restored, actorId, versions), `seed ${seed}`).toEqual(served);
      }
    }
    for (const store of [...stores, restored]) store.close();
  }
});

test("a version with unmerged changes to unknown columns is marked as missing for Corrosion but is preserved for Patina", async () => {
  const newer = [
    { name: "s.sql", text: `${SMALL}; CREATE TABLE later (id TEXT NOT NULL PRIMARY KEY)` },
  ];
  const writer = folder.open("writer", { actorId: actor(3), schemaFiles: newer });
  const older = [{ name: "s.sql", text: SMALL }];
  const store = folder.open("older", { actorId: actor(4), schemaFiles: older });
  const later = writeAll(writer, [
    { sql: "INSERT INTO later VALUES ('x')", params: [] },
    { sql: "INSERT INTO t VALUES ('y', 1, 'b')", params: [] },
  ]);
  apply(store, later);
  const path = backupOf(store, "older");
  const backup = new Database(path, { readonly: true });
  const gaps = backup.prepare('SELECT start, "end" FROM __corro_bookkeeping_gaps').raw().all();
  backup.close();
  expect(gaps).toEqual([[1, 1]]);
  const target = join(folder.path, "again.db");
  await restoreDatabase({ source: { kind: "file", path }, target, identity: { kind: "new" } });
  const again = folder.open("again", { schemaFiles: newer });
  expect(again.ledger.bookkeeping.gaps(actor(3))).toEqual([]);
  expect(rowsOf(again, "SELECT id FROM later")).toEqual([["x"]]);
});

test("a backup includes a built-in table only if it has rows", () => {
  const own = { name: "apps.sql", text: readFileSync(APPS, "utf8") };
  const store = folder.open("own", { schemaFiles: [own, { name: "s.sql", text: SMALL }] });
  const appsIn = (name: string): unknown[] => {
    const backup = new Database(backupOf(store, name), { readonly: true });
    const tables = backup.prepare("SELECT name FROM sqlite_master WHERE tbl_name = 'apps'").all();
    backup.close();
    return tables;
  };
  expect(appsIn("without")).toEqual([]);
  write(store, "INSERT INTO apps (id, name) VALUES ('a', 'a')");
  expect(appsIn("with")).not.toEqual([]);
});

test("an added column is stored with the same text as in the schema file, so that Corrosion sees no difference", () => {
  const store = folder.open("column", { schemaFiles: [{ name: "s.sql", text: SMALL }] });
  const added = "[x y] TEXT NOT NULL DEFAULT 'it''s -- x' -- no end\n";
  const text = SMALL.replace(" b TEXT", ` b TEXT, c  BLOB /* of c */ DEFAULT x'00', ${added}`);
  store.applySchema([{ name: "s.sql", text }], 0n);
  const sql = rowsOf(store, "SELECT sql FROM sqlite_master WHERE name = 't'").flat()[0];
  expect(sql).toContain("c BLOB DEFAULT x'00', [x y] TEXT NOT NULL DEFAULT 'it''s -- x')");
});

test("a table definition that Corrosion reformatted still matches its schema file", () => {
  // Each pair is a column as written and as Corrosion's parser prints it.
  const columns = [
    ["id integer not null primary key", "id integer NOT NULL PRIMARY KEY"],
    ["n VARCHAR(10) DEFAULT -1", "n VARCHAR (10) DEFAULT - 1"],
    ["b BLOB DEFAULT x'0a'", "b BLOB DEFAULT X'0a'"],
    ["j TEXT DEFAULT (json('{}'))", "j TEXT DEFAULT (json ('{}'))"],
    ["Up TEXT GENERATED ALWAYS AS (upper(n)) VIRTUAL", "Up TEXT AS (upper (n)) VIRTUAL"],
    ["c INTEGER CHECK (c != 3 and c == c)", "c INTEGER CHECK (c <> 3 AND c = c)"],
    ["d INTEGER check (d NOT NULL)", "d INTEGER CHECK (d NOTNULL)"],
  ] as const;
  const filesOf = (at: 0 | 1): SchemaFile[] => {
    const text = `CREATE TABLE t (${columns.map((column) => column[at]).join(", ")})`;
    return [{ name: "s.sql", text }];
  };
  const store = folder.open("printed", { schemaFiles: filesOf(1) });
  expect(store.applySchema(filesOf(0), 0n)).toMatchObject({
    change: { tablesCreated: 0, columnsAdded: 0 },
  });
  const [file] = filesOf(0);
  for (const [from, to] of [
    ["c != 3", "c != 4"],
    ["upper(n)", "lower(n)"],
    ["DEFAULT -1", "DEFAULT 1"],
    ["json('{}')", "json('[]')"],
  ] as const) {
    const other = [{ name: "s.sql", text: file!.text.replace(from, to) }];
    expect(() => store.applySchema(other, 0n), to).toThrow(/cannot be (?:changed|added)/);
  }
});

function backupOf({ databaseForTests: database }: Store, name: string): string {
  const target = join(scratch, `${name}.db`);
  backupDatabase({ source: database.name, target });
  expect(readdirSync(scratch).filter((file) => file.startsWith(`${name}.db`))).toEqual([
    `${name}.db`,
  ]);
  return target;
}

/** Unpacks the captured Corrosion database to the path of the named store. */
function nodeFile(name: string): string {
  const path = join(folder.path, `${name}.db`);
  writeFileSync(path, gunzipSync(readFileSync(CAPTURED)));
  return path;
}

const CAPTURED = new URL("../../tests/vectors/corrosion-node.db.gz", import.meta.url);
/** Actor IDs of the captured node and of its peer. */
const NODE = "9bd90024-394d-4706-b277-00058feb8e8b";
const OTHER = "937dfd3b-fc03-4372-8487-9d69619e7a05";
const TODOS = {
  schemaFiles: [
    {
      name: "todos.sql",
      text:
        "CREATE TABLE todos (id BLOB NOT NULL PRIMARY KEY, title TEXT NOT NULL DEFAULT ''," +
        " completed_at INTEGER)",
    },
  ],
};
const SMALL = "CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, a INTEGER, b TEXT)";
const APPS = new URL("../schema/apps.sql", import.meta.url);
