/**
 * The records of a run, which are the oracle's only input: what the operator did, what visitors
 * observed, and what backends received. All times are milliseconds on one clock.
 */

export interface Span {
  readonly startMs: number;
  readonly endMs: number;
}

export type VisitKind = "get" | "post" | "poll" | "download" | "websocket";

/** `http1` opens a connection for each request. So does `tcp`, which sends HTTP to a TCP service. */
export type Protocol = "http1" | "http1-kept" | "http2" | "tcp";

/** Each visitor has its own source address and path prefix. All but the guest send a password. */
export const VISITORS = ["alice", "bob", "guest"] as const;
export type Visitor = (typeof VISITORS)[number];

/** An access rule that admits one visitor: by its password, by its address, or by blocking the others' paths. */
export interface Rule {
  readonly kind: "password" | "allow" | "block";
  readonly visitor: Exclude<Visitor, "guest">;
}

/** The result of two rules that were written concurrently, neither of which is stricter. */
export const CONFLICT = { kind: "conflict", visitor: null } as const;

/** The rule that an edge applies to an app. It is null if the app is public. */
export type Access = Rule | typeof CONFLICT | null;

/** The CRC-32 of each body, as one end has seen it. */
export interface Checksums {
  readonly requestChecksum: number;
  readonly responseChecksum: number;
}

/** One request, from the first connection attempt until the end of its response. */
export interface Visit extends Span, Checksums {
  readonly id: string;
  readonly kind: VisitKind;
  readonly protocol: Protocol;
  readonly hostname: string;
  readonly visitor: Visitor;
  /** The edges that refused the connection. */
  readonly refusedBy: readonly string[];
  /** The edge that accepted the connection, or null if none did. */
  readonly edge: string | null;
  /** Whether the connection was open before the request. */
  readonly isReused: boolean;
  /** Null after a complete response with status 200. Otherwise, a text such as `401 AUTH_REQUIRED`. */
  readonly failure: string | null;
}

/** The arrival of a request at a backend. It ends when the backend has finished or lost the request. */
export interface Receipt extends Span, Checksums {
  readonly visitId: string;
  readonly app: string;
  readonly host: string;
  readonly port: number;
  /** When the backend started, if its host had the app's password or allow list by then. Otherwise null. */
  readonly privateSinceMs: number | null;
}

/** An operator's action that sets a value. */
export interface Change<Value> {
  readonly key: string;
  readonly value: Value;
  readonly atMs: number;
  /** The hosts that the change may need on its way to an edge. */
  readonly hosts: readonly string[];
  /** When the test first saw the cluster agree again. This can shorten an exception, but never extends it. */
  readonly settledMs: number;
}

/** `main` is a host's edge or agent process. */
export type ProcessFaultKind = `${"crash" | "freeze"}-${"main" | "relay"}`;

/** Starts with the operator's action, and ends when the operator has removed the cause. */
export interface Fault extends Span {
  readonly kind:
    | ("stop" | "kill" | "wipe" | "interrupt" | "throttle" | "crash-backend" | ProcessFaultKind)
    /** `new-release` upgrades a host from the previous release, and `upgrade` keeps its build. */
    | ("reload" | "upgrade" | "new-release");
  readonly host: string;
  /** The app whose backend has crashed. */
  readonly app?: string;
  /** When the action had taken effect: the processes had exited, or the command had returned. */
  readonly appliedMs: number;
  /** Like a change's `settledMs`. */
  readonly settledMs: number;
}

export interface History {
  readonly visits: readonly Visit[];
  readonly receipts: readonly Receipt[];
  /** The faults in the order in which they started. */
  readonly faults: readonly Fault[];
  /** The app of each hostname. */
  readonly owners: readonly Change<string>[];
  /** The access rule of each app. */
  readonly rules: readonly Change<Access>[];
  /** The hosts on which each app has a machine in service. A deploy repeats the value. */
  readonly placements: readonly Change<readonly string[]>[];
  /** The edge of each host's region. It is empty unless there is a cluster per region. */
  readonly gateways: Readonly<Record<string, string>>;
}

export function overlaps(one: Span, other: Span): boolean {
  return one.startMs <= other.endMs && other.startMs <= one.endMs;
}
