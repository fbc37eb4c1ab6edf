/** `patina db`: commands that open the database file directly. The replica may be running. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { constants } from "node:os";
import Database from "better-sqlite3";
import { openSource } from "#replica/database/backup.ts";
import { closeDatabase } from "#replica/store/database.ts";
import { writeChangeSamples } from "#replica/database/change-samples.ts";
import { toFileError } from "#replica/store/errors.ts";
import { print, remark } from "../../terminal/output.ts";
import { crsqlitePath } from "#scripts/setup/paths.js";
import { databaseTarget, type GlobalOptions } from "../client/targets.ts";

/**
 * Runs a shell command while holding the database's write lock, and exits with that command's
 * status. A running replica keeps serving queries, and rejects writes after they have waited for 5
 * seconds.
 */
export async function lock(line: string, options: GlobalOptions): Promise<void> {
  const path = databaseTarget(options);
  openSource(path).close();
  const database = new Database(path, { fileMustExist: true, timeout: LOCK_MS });
  try {
    begin(database, path);
    remark(`${path} is locked`);
    const child = spawn(line, { shell: true, stdio: "inherit" });
    const [code, signal] = (await once(child, "exit")) as [number | null, NodeJS.Signals | null];
    process.exitCode = code ?? 128 + constants.signals[signal ?? "SIGTERM"];
    database.exec("ROLLBACK");
  } finally {
    database.close();
  }
}

function begin(database: Database.Database, path: string): void {
  try {
    database.exec("BEGIN IMMEDIATE");
  } catch (thrown) {
    throw toFileError(thrown, path, "STORE_CORRUPT");
  }
}

/** Writes recent changes to files, as samples for training a compression dictionary. */
export function sampleChanges(
  options: GlobalOptions & { readonly out: string; readonly limit: number },
): void {
  const database = openSource(databaseTarget(options));
  try {
    database.loadExtension(crsqlitePath());
    const { out: folder, limit: versionsMax } = options;
    const written = writeChangeSamples(database, { folder, versionsMax });
    print(`${folder}: ${written} changes were exported as samples`);
  } finally {
    closeDatabase(database);
  }
}

/** Time to wait for the write lock. Same value as in Corrosion. */
const LOCK_MS = 30_000;
