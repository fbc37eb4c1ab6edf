import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Database from "better-sqlite3";
import { afterEach, beforeEach, expect, test } from "vitest";
import { configFile } from "#proxy/config/config.ts";
import { findChangedTcpSources } from "./changed-tcp-sources.ts";

let directory: string;
let path: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "patina-tcp-sources-"));
  path = join(directory, "patina.db");
});

afterEach(() => rmSync(directory, { recursive: true }));

test.each([
  ["edge", "off", "127.0.0.1:5432", "tcp", null, true],
  ["edge", "off", "127.0.0.2:5432", "tls", null, true],
  ["edge", "on", "127.0.0.1:5432 via here@192.0.2.1:8787", "tcp", null, true],
  ["agent", "on", "127.0.0.1:5432 via here@192.0.2.1:8787", "tcp", null, true],
  ["agent", "on", "127.0.0.1:5432 via here", "tcp", null, true],
  ["edge", "on", "127.0.0.1:5432 via here-2@192.0.2.2:8787", "tcp", null, false],
  ["agent", "on", "127.0.0.1:5432 via other", "tcp", null, false],
  ["agent", "off", "127.0.0.1:5432", "tcp", null, false],
  ["agent", "listen", "127.0.0.1:5432", "tcp", null, false],
  ["edge", "off", "127.0.0.1:5432", "tcp", "local", false],
  ["edge", "off", "127.0.0.1:5432", "tcp", "remote", false],
  ["edge", "off", "127.0.0.1:3000", "http", null, false],
  ["edge", "off", "192.0.2.1:5432", "tcp", null, false],
  ["edge", "off", "[::1]:5432", "tcp", null, false],
  ["edge", "on", "unix:/run/db.sock via here", "tcp", null, false],
  ["edge", "off", "no address", "tcp", null, false],
] as const)(
  "on an %s whose relay is %s, the source of %s with the protocol %s and connect_as %s changes: %s",
  (mode, relay, address, protocol, connectAs, isChanged) => {
    const database = createDatabase();
    addService(database, { address, protocol });
    if (connectAs !== null)
      database.prepare("INSERT INTO checks VALUES ('db-1', '@connect', 'pg', ?)").run(connectAs);
    database.close();
    expect(find({ mode, relay })).toEqual(isChanged ? ["db/pg"] : []);
  },
);

test("a host that sets the key has no changed source", () => {
  addService(createDatabase()).close();
  expect(find({ isKeySet: true })).toEqual([]);
});

test("the services in a running host's WAL are named once each, and its database is not written", () => {
  const database = createDatabase();
  addService(database);
  addService(database, { machine: "db-2" });
  addService(database, { machine: "cache-1", app: "cache" });
  const before = readFileSync(path);
  expect(find()).toEqual(["cache/pg", "db/pg"]);
  expect(readFileSync(path)).toEqual(before);
  database.close();
});

test("a user's table named services does not hide the built-in one", () => {
  const database = addService(createDatabase());
  database.exec("ALTER TABLE services RENAME TO patina_services; CREATE TABLE services (id)");
  database.close();
  expect(find()).toEqual(["db/pg"]);
});

test("a missing or empty database has no services, and a damaged one is an error", () => {
  expect(find()).toEqual([]);
  writeFileSync(path, "");
  expect(find()).toEqual([]);
  writeFileSync(path, "not a database".repeat(100));
  expect(find).toThrow(expect.objectContaining({ code: "STORE_CORRUPT" }));
});

function find({
  mode = "edge",
  relay = "off",
  isKeySet = false,
}: { mode?: "edge" | "agent"; relay?: "off" | "listen" | "on"; isKeySet?: boolean } = {}) {
  const base = configFile.parse({ db: { path }, replica: { node: "here" } });
  const config = { ...base, relay: { ...base.relay, mode: relay } };
  return findChangedTcpSources({ config, mode, isKeySet });
}

function createDatabase(): Database.Database {
  return new Database(path).exec(`PRAGMA journal_mode = WAL;
    CREATE TABLE machines (id, app_id);
    CREATE TABLE services (machine_id, name, address, protocol);
    CREATE TABLE checks (machine_id, service, name, status)`);
}

function addService(
  database: Database.Database,
  { machine = "db-1", app = "db", address = "127.0.0.1:5432", protocol = "tcp" } = {},
): Database.Database {
  database.prepare("INSERT INTO machines VALUES (?, ?)").run(machine, app);
  database.prepare("INSERT INTO services VALUES (?, 'pg', ?, ?)").run(machine, address, protocol);
  return database;
}
