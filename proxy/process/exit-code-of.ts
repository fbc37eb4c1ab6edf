/** Maps the codes of fatal errors to process exit codes. */
import { EXIT, type ExitMeaning } from "#watchdog/supervisor/exit-codes.ts";
import { SERVICE_ERRORS } from "../control/services.ts";

/** Returns the exit code for an error code. An unknown code is treated as an internal error (1). */
export function exitCodeOf(code: string): number {
  return EXIT[MEANING_BY_CODE[code] ?? SERVICE_ERRORS.get(code)?.exit ?? "internal"];
}

/** A control service declares the exit codes of its own errors. */
const MEANING_BY_CODE: Readonly<Record<string, ExitMeaning>> = {
  USAGE: "config",
  CONFIG_INVALID: "config",
  CONFIG_UNREADABLE: "config",
  SCHEMA_BUDGET: "config",
  API_BIND: "portInUse",
  ADMIN_BIND: "portInUse",
  LISTEN_FAILED: "portInUse",
  TRANSPORT_BIND: "portInUse",
  WATCHDOG_LISTEN: "portInUse",
  STORE_LOCKED: "storeLocked",
  STORE_CORRUPT: "databaseCorrupt",
  STORE_FULL: "diskFull",
  STORE_SCHEMA: "config",
  STORE_IDENTITY: "config",
  STORE_EXTENSION: "setup",
  TRANSPORT_BACKEND: "setup",
  CERTIFICATE_UNREADABLE: "certificateUnreadable",
  TRANSPORT_TLS: "certificateUnreadable",
  SUPERVISOR_UNREACHABLE: "unreachable",
  API_UNREACHABLE: "unreachable",
  ADMIN_UNREACHABLE: "unreachable",
  RELAY_NOT_READY: "unreachable",
  EDGE_SILENT: "unreachable",
  STORE_HORIZON: "refused",
  API_REFUSED: "refused",
  ADMIN_REFUSED: "refused",
  BACKUP_SOURCE: "copyUnusable",
  BACKUP_TARGET: "copyUnusable",
  CHECKPOINT_NONE: "copyUnusable",
  CHECKPOINT_DAMAGED: "copyUnusable",
  CHECKPOINT_FORMAT: "copyUnusable",
  CHECKPOINT_CLUSTER: "copyUnusable",
  CHECKPOINT_STORE: "copyUnusable",
  CHECKPOINT_DENIED: "copyUnusable",
  DEMO_FAILED: "demoFailed",
  RESTART_NEEDED: "upgradeFailed",
  UPGRADE_REFUSED: "upgradeFailed",
  UPGRADE_ROLLED_BACK: "upgradeFailed",
};
