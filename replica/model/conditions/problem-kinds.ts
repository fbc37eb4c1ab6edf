/** The categories in which the dashboard and `GET /v1/fleet` show problems. */
export const PROBLEM_KINDS = [
  "edge-stale",
  "edge-silent",
  "edge-fault",
  "edge-stalled",
  "host-down",
  "quarantine",
  "writer-throttled",
  "rows-removed",
  "rows-unresolved",
  "certificate",
  "source",
  "setting",
  "traffic",
] as const;
