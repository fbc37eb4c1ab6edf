/**
 * The records of a run, which are the oracle's only input: what the operator did, what visitors
 * observed, and what backends received. All times are milliseconds on one clock.
 */

export interface Span {
  readonly startMs: number;
  readonly endMs: number;
}

export type VisitKind = "get" | "post" | "poll" | "download" | "websocket";

/** One request, from the first connection attempt until the end of its response. */
export interface Visit extends Span {
  readonly id: string;
  readonly kind: VisitKind;
  readonly hostname: string;
  readonly hasCredentials: boolean;
  /** The edge that accepted the connection, or null if none did. */
  readonly edge: string | null;
  /** Null after a complete response from an app. Otherwise, a text such as `401 AUTH_REQUIRED`. */
  readonly failure: string | null;
}

/** The arrival of a request at a backend. It ends when the backend has finished or lost the request. */
export interface Receipt extends Span {
  readonly visitId: string;
  readonly app: string;
  readonly host: string;
  readonly port: number;
  /** Whether the backend was published after its app's password, by a host that had the password. */
  readonly isPrivate: boolean;
}

/** Sets a value. It starts with the operator's action, and ends when the cluster has settled. */
export interface Change<Value> extends Span {
  readonly key: string;
  readonly value: Value;
}

/** Starts with the operator's action, and ends when the cluster has settled. */
export interface Fault extends Span {
  readonly kind: "stop" | "kill" | "wipe" | "reload" | "upgrade" | "interrupt" | "throttle";
  readonly host: string;
  /** When the host's processes had exited, or its line was repaired. */
  readonly appliedMs: number;
}

export interface History {
  readonly visits: readonly Visit[];
  readonly receipts: readonly Receipt[];
  readonly faults: readonly Fault[];
  /** The app of each hostname. */
  readonly owners: readonly Change<string>[];
  /** Whether each app has a password. */
  readonly passwords: readonly Change<boolean>[];
  /** The hosts on which each app has a machine in service. A deploy repeats the value. */
  readonly placements: readonly Change<readonly string[]>[];
}

export function overlaps(one: Span, other: Span): boolean {
  return one.startMs <= other.endMs && other.startMs <= one.endMs;
}

/**
 * Returns the values that a key may have had on an edge during a span, oldest first: the last one that
 * had settled, and those that were still spreading.
 */
export function valuesDuring<Value>(
  changes: readonly Change<Value>[],
  key: string,
  span: Span,
): Value[] {
  const begun = changes.filter((change) => change.key === key && change.startMs <= span.endMs);
  const settled = begun.findLastIndex((change) => change.endMs < span.startMs);
  return begun.slice(Math.max(settled, 0)).map(({ value }) => value);
}
