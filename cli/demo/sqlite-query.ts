/** The tour's query of a running replica's database with the sqlite3 program. */
import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import { DATABASE } from "./host-config.ts";
import type { Platform } from "./platform.ts";

export function queryWithSqlite(platform: Platform): { facts: string[]; faults: string[] } {
  const file = join(platform.host("ams-pop").folder, DATABASE);
  const sql = "SELECT group_concat(id || ' ' || state, ', ') FROM machines ORDER BY id";
  const run = spawnSync("sqlite3", ["-readonly", file, sql], { encoding: "utf8" });
  if ((run.error as NodeJS.ErrnoException | undefined)?.code === "ENOENT") {
    return { facts: ["skipped, because sqlite3 is not installed"], faults: [] };
  }
  if (run.error) return { facts: [], faults: [errorText(run.error)] };
  const rows = run.stdout.trim();
  const isRight = run.status === 0 && rows.includes("hello-ams started");
  return { facts: [rows], faults: isRight ? [] : [`sqlite3: ${run.stderr.trim() || rows}`] };
}
