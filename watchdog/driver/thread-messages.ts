/**
 * Messages between the watchdog thread and the thread that started it (its owner). Restarting a
 * stalled process does not depend on them.
 */
import type { MetricSlotsPlan } from "#base/shared-memory/metric-slots.ts";
import type {
  HealthAddress,
  ReadyState,
  StallAction,
  StallBudgets,
  StallReport,
} from "../types.ts";

/** A declared loop with every default filled in. */
export interface WatchedLoop {
  readonly name: string;
  readonly action: StallAction;
  readonly budgets: StallBudgets;
  readonly countsProgress: boolean;
  readonly startupStep: string | null;
  readonly countsBootIo: boolean;
}

/** `workerData` of the watchdog thread. */
export interface WatchdogThreadData {
  readonly loops: readonly WatchedLoop[];
  readonly loopBuffer: SharedArrayBuffer;
  readonly ownMetrics: MetricSlotsPlan;
  readonly metrics: MetricSlotsPlan | null;
  readonly otherMetrics: readonly MetricSlotsPlan[];
  readonly readyFigures: Readonly<Record<string, string>>;
  readonly startupFigures: Readonly<Record<string, string>>;
  readonly stateFolder: string;
  readonly http: HealthAddress | null;
  /** True if the health port is bound at startup. */
  readonly isServing: boolean;
  readonly beatFd: number | null;
  readonly jitterMs: number;
  readonly startupScale: number;
  /** Interval between keep-alives to the supervisor. */
  readonly keepAliveMs: number;
  readonly breadcrumbDecoderUrl: string | null;
  readonly configHash: string;
  readonly stallFilesMax: number;
  readonly stackLimitMs: number;
}

/** The listening socket of the health port. */
export interface HealthSocket {
  readonly fd: number;
  readonly port: number;
}

export interface ServeOptions {
  /** A listening socket to use instead of binding the port. */
  readonly fd?: number;
  /** Makes `/readyz` succeed during the startup, because the old process of an upgrade is serving. */
  readonly isTakeover?: boolean;
}

/** Messages from the owner to the watchdog thread. */
export type ToWatchdogThread =
  | { readonly kind: "ready"; readonly state: ReadyState }
  | { readonly kind: "crash"; readonly report: StallReport }
  | { readonly kind: "action"; readonly loop: number; readonly action: StallAction }
  | { readonly kind: "park"; readonly isParked: boolean }
  /** Opens the health port. The reply is `started` or `failed`. */
  | ({ readonly kind: "serve" } & ServeOptions)
  /** Closes the health port, immediately or gracefully. The reply is `unserved`. */
  | { readonly kind: "unserve" | "retire" }
  | { readonly kind: "stop" };

/** Messages from the watchdog thread to its owner. */
export type FromWatchdogThread =
  /** `socket` is null if no health port is bound. */
  | { readonly kind: "started"; readonly socket: HealthSocket | null }
  | { readonly kind: "unserved" }
  | { readonly kind: "failed"; readonly code: string; readonly message: string }
  | { readonly kind: "stall"; readonly loop: string; readonly id: string };
