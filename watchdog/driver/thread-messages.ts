/**
 * Messages between the watchdog thread and the thread that started it (its owner). Restarting a
 * stalled process does not depend on them.
 */
import type { MetricSlotsPlan } from "#base/shared-memory/metric-slots.ts";
import type { HealthAddress, ReadyState, StallAction, StallBudgets } from "../types.ts";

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
  readonly breadcrumbDecoderUrl: string | null;
  readonly configHash: string;
  readonly stallFilesMax: number;
  readonly stackLimitMs: number;
}

/** Messages from the owner to the watchdog thread. */
export type ToWatchdogThread =
  | { readonly kind: "ready"; readonly state: ReadyState }
  | { readonly kind: "action"; readonly loop: number; readonly action: StallAction }
  /**
   * `serve` binds the health port (reply: `started` or `failed`). `unserve` releases it (reply:
   * `unserved`).
   */
  | { readonly kind: "serve" | "unserve" }
  | { readonly kind: "stop" };

/** Messages from the watchdog thread to its owner. */
export type FromWatchdogThread =
  /** `port` is null if no health port is bound. */
  | { readonly kind: "started"; readonly port: number | null }
  | { readonly kind: "unserved" }
  | { readonly kind: "failed"; readonly code: string; readonly message: string }
  | { readonly kind: "stall"; readonly loop: string; readonly id: string };
