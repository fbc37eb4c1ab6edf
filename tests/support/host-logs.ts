/** Tracks the hosts of open test clusters, so that a failed test can print their logs. */

interface LoggingHost {
  readonly options: { readonly name: string };
  readonly log: readonly object[];
}

export const openHosts = new Set<LoggingHost>();
