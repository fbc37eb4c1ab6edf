/**
 * Exit codes of all Patina processes. Each code has one meaning, and the supervisor passes on its
 * edge's code. As in a shell, a process that is killed by a signal yields 128 plus the signal
 * number.
 */

/** Exit codes by name. */
export const EXIT = {
  /** The process exited normally. */
  ok: 0,
  /** An internal error or uncaught exception. See the log or the crash report. */
  internal: 1,
  /** The config file or the command line is invalid. */
  config: 2,
  /** Setup failed because a tool or package is missing. */
  setup: 3,
  portInUse: 4,
  /** Another process owns the database or the gossip port. */
  storeLocked: 5,
  databaseCorrupt: 6,
  diskFull: 7,
  certificateUnreadable: 8,
  /** The edge repeatedly exited before it became ready. */
  crashLoop: 9,
  /** An upgrade failed, and the previous edge process keeps serving. */
  upgradeFailed: 10,
  /** The process that a command tried to contact is not running or did not respond in time. */
  unreachable: 11,
  /** A running replica rejected the command. Its message is printed. */
  refused: 12,
  /**
   * A backup or checkpoint could not be created or used, because of its file, its store or its
   * contents.
   */
  copyUnusable: 13,
  /** A host or machine of the demo did not start. */
  demoFailed: 14,
  /** `check-ingresses --strict` found an Ingress that would fail, or `explain --strict` a failing step. */
  checkFailed: 15,
  /** `apply --dry-run --exit-code` found something to change. */
  changesPending: 16,
} as const;

/** Name of an exit code. */
export type ExitMeaning = keyof typeof EXIT;

/**
 * Exit codes of failures that need operator action, which a restart cannot fix. The supervisor
 * exits with such a code unless one of its edges has been ready before.
 */
export const PERMANENT_EXIT_CODES: readonly number[] = [
  EXIT.config,
  EXIT.setup,
  EXIT.portInUse,
  EXIT.storeLocked,
  EXIT.databaseCorrupt,
  EXIT.diskFull,
  EXIT.certificateUnreadable,
];
