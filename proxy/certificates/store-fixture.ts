/** A certificate store on a plain SQLite database, for tests that need no replica. */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Database from "better-sqlite3";
import { onTestFinished } from "vitest";
import type { SqlValue, Statement } from "#replica/types.ts";
import { CertificateStore } from "./certificate-store.ts";
import { createEdgeKeyFile, EdgeKeyFile } from "./edge-keys.ts";

interface TestStore {
  readonly store: CertificateStore;
  readonly database: Database.Database;
  /** A temporary directory that is removed after the test. */
  readonly directory: string;
  /** Path of the private edge key file. */
  readonly keyFile: string;
  /** The transactions committed so far. */
  readonly writes: (readonly Statement[])[];
  /** Returns another host's store on the same database, with the given edge key file. */
  storeWith(keyFile: string | null): CertificateStore;
}

/** Creates an empty store with a new edge key. With `isOnDisk`, the database is `state.db`. */
export function memoryCertificateStore({ isOnDisk = false } = {}): TestStore {
  const directory = mkdtempSync(join(tmpdir(), "patina-certificates-"));
  const database = new Database(isOnDisk ? join(directory, "state.db") : ":memory:");
  onTestFinished(() => {
    database.close();
    rmSync(directory, { recursive: true, force: true });
  });
  database.pragma("journal_mode = WAL");
  for (const table of ["patina_certificates", "hostnames", "nodes"]) {
    const file = new URL(`../../replica/schema/${table}.sql`, import.meta.url);
    database.exec(readFileSync(file, "utf8"));
  }
  const keyFile = join(directory, "edge.key");
  createEdgeKeyFile(keyFile);
  const writes: (readonly Statement[])[] = [];
  const storeWith = (path: string | null): CertificateStore =>
    new CertificateStore({
      edgeKeys: path === null ? null : new EdgeKeyFile(path),
      query: async ({ sql, params = [] }) =>
        database.prepare(sql).raw().all(params) as SqlValue[][],
      publish: async (statements) => {
        writes.push(statements);
        for (const { sql, params = [] } of statements) database.prepare(sql).run(params);
        return true;
      },
    });
  return { store: storeWith(keyFile), database, directory, keyFile, writes, storeWith };
}
