/**
 * Catalog of the errors that make a command or process exit, each with its meaning, its effect and
 * whether a retry can help. They are never sent to HTTP clients. `proxy/process/exit-code-of.ts`
 * maps them to exit codes.
 */
import { type ErrorKind, PatinaError } from "#base/errors.ts";

/** Error codes of commands, other than those declared by another module. */
export const COMMAND_ERRORS = {
  USAGE: {
    meaning: "a flag, argument or file given on the command line is invalid",
    effect: "nothing was changed, except that `publish` keeps the documents before the failing one",
    retryable: false,
  },
  CONFIG_INVALID: {
    meaning: "the config is invalid after applying flags and environment variables",
    effect: "nothing was started or written",
    retryable: false,
  },
  CONFIG_UNREADABLE: {
    meaning: "the config file cannot be read",
    effect: "nothing was started or written",
    retryable: false,
  },
  SCHEMA_BUDGET: {
    meaning: "the schema change is too large for a cluster to apply without disruption",
    effect: "nothing was changed; use --allow to exceed the budget",
    retryable: false,
  },
  API_UNREACHABLE: {
    meaning: "the connection to the replica's API failed or was closed early",
    effect: "the last request may or may not have been applied",
    retryable: true,
  },
  API_REFUSED: {
    meaning: "the replica's API rejected the request; the message includes the reason",
    effect: "the request wrote nothing",
    retryable: false,
  },
  SUPERVISOR_UNREACHABLE: {
    meaning:
      "no supervisor is running with this config, or it did not report the result of the upgrade",
    effect: "unknown; `upgrade.json` in the state directory records the result of an upgrade",
    retryable: true,
  },
  UPGRADE_REFUSED: {
    meaning:
      "the upgrade needs a decision in the config, or the supervisor rejected it; the message includes the reason",
    effect: "none; the edge process keeps running",
    retryable: true,
  },
  UPGRADE_ROLLED_BACK: {
    meaning: "the new edge process failed before it began serving; the message includes the reason",
    effect: "the old process keeps running with its previous config",
    retryable: true,
  },
  RESTART_NEEDED: {
    meaning:
      "`reload` did not apply a changed token or TLS key, because its listener's address changed too, or `reload --strict` did not apply some key",
    effect: "the other changes were applied; these keys keep their running values until a restart",
    retryable: false,
  },
  RELAY_NOT_READY: {
    meaning: "`relay check` could not use the relay of at least one host",
    effect: "none; the command changes nothing",
    retryable: true,
  },
  DEMO_FAILED: {
    meaning:
      "a demo host or machine failed to start, or a request to a demo host's API was rejected",
    effect: "the demo stops its processes and exits",
    retryable: true,
  },
  INTERNAL: {
    meaning: "an unexpected error occurred, which indicates a bug in Patina",
    effect: "the process exits and its supervisor restarts it",
    retryable: true,
  },
} as const satisfies Record<string, ErrorKind>;

/** Returns the error for an invalid flag, argument or file on the command line. */
export function usageError(message: string, options?: { readonly cause: unknown }): PatinaError {
  return new PatinaError("USAGE", message, options);
}
