/**
 * Creates a thread's logger. Each line is a single write to standard error, made directly by that
 * thread.
 */
import { PatinaError } from "#base/errors.ts";
import { LEVELS, type Logger, type LogLevel, type LogLevelCell } from "#base/logger.ts";
import { createAlertingLog } from "#watchdog/alerting-log.ts";

/** Returns a logger for the named thread. Alerts are also sent to the supervisor. */
export function createThreadLog(level: LogLevelCell, thread: string): Logger {
  const fds = JSON.parse(process.env["PATINA_FDS"] ?? "{}") as { readonly beat?: number };
  return createAlertingLog({ level, fields: { thread }, beatFd: fds.beat ?? null });
}

/**
 * Returns the log level in a filter. Corrosion's filters can also name its modules, which are
 * ignored.
 */
export function levelOfFilter(filter: string): LogLevel {
  const words = filter.split(",").map((word) => word.trim().toLowerCase());
  const level = LEVELS.find((one) => words.includes(one));
  if (level !== undefined) return level;
  throw new PatinaError(
    "ADMIN_REFUSED",
    `"${filter}" does not contain a log level; use one of ${LEVELS.join(", ")}`,
  );
}
