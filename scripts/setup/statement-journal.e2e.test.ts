/** Tests `statement-journal.c` through real SQLite statements. */
import { existsSync, mkdtempSync, readdirSync, readlinkSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Database from "better-sqlite3";
import { expect, onTestFinished, test } from "vitest";
import { sqlDeadlinePath } from "./paths.js";

test.each([
  { rows: 1_000, files: 0 },
  { rows: 10_000, files: 1 },
])(
  "a statement that fails on the last of $rows 1 KB rows is rolled back, using $files temporary files",
  ({ rows, files }) => {
    const folder = mkdtempSync(join(tmpdir(), "patina-journal-"));
    const database = new Database(join(folder, "test.db")).loadExtension(sqlDeadlinePath());
    onTestFinished(() => {
      database.close();
      rmSync(folder, { recursive: true });
    });
    const before = temporaryFiles();
    database.exec(`PRAGMA temp_store = FILE; BEGIN;
      CREATE TABLE t (id INTEGER PRIMARY KEY, body NOT NULL);
      WITH RECURSIVE c(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM c WHERE id < ${rows})
        INSERT INTO t SELECT id, hex(randomblob(500)) FROM c`);
    const bodies = database.prepare("SELECT group_concat(body) FROM t").pluck();
    const written = bodies.get();
    const update = `UPDATE t SET body = iif(id < ${rows}, hex(randomblob(500)), NULL)`;
    expect(() => database.exec(update)).toThrow("NOT NULL");
    expect(temporaryFiles() - before).toBe(files);
    expect(bodies.get() === written).toBe(true);
    database.exec("COMMIT");
    expect(database.pragma("integrity_check", { simple: true })).toBe("ok");
  },
);

/** Counts this process's open but unlinked files, which is how SQLite creates temporary files. */
function temporaryFiles(): number {
  return readdirSync("/proc/self/fd", { withFileTypes: true }).filter(({ parentPath, name }) => {
    const path = join(parentPath, name);
    // The descriptor that was used to list the directory is already closed.
    return existsSync(path) && readlinkSync(path).endsWith(" (deleted)");
  }).length;
}
