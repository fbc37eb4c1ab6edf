/** `patina actor init`: assigns a replica's actor ID before its first start. */
import { mkdirSync } from "node:fs";
import { dirname } from "node:path";
import { OWNER_ONLY_UMASK } from "#base/file-permissions.ts";
import { initActor } from "#replica/store/database.ts";
import { print } from "../../terminal/output.ts";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { databaseTarget, type GlobalOptions } from "../client/targets.ts";

/** Prints the database's actor ID, creating the database if it does not exist. Idempotent. */
export function init(options: GlobalOptions): void {
  const path = databaseTarget(options);
  mkdirSync(dirname(path), { recursive: true });
  process.umask(OWNER_ONLY_UMASK);
  const extensionPath = crsqlitePath();
  const deadlinePath = sqlDeadlinePath();
  print(initActor({ path, extensionPath, deadlinePath }));
}
