/**
 * The states of a hostname in the order schedule. An attempt passes through them in this order:
 *
 *   idle → asking → unclaimed → looking-up → ready → ordering → idle
 *
 * The first candidate skips `asking` and `unclaimed`, and any obstacle leads back to `idle`. Between
 * attempts, an idle hostname also enters `looking-up` to watch its records, and `fetching` for its
 * renewal window.
 */
import type { DnsTask } from "./types.ts";

export type EntryState =
  | { readonly name: "idle" }
  /** No candidate that ranks above this edge is handling the hostname. */
  | { readonly name: "unclaimed" }
  /** The DNS check has passed. `hasRecords` is true if it has also read the records. */
  | { readonly name: "ready"; readonly hasRecords: boolean }
  | RunningState;

/** The states in which the driver runs a task, whose result ends the state. */
export type RunningState =
  | { readonly name: "asking"; readonly slot: Slot }
  | {
      readonly name: "looking-up";
      readonly slot: Slot;
      readonly purpose: DnsTask["purpose"];
      readonly startedAtMs: number;
    }
  | {
      readonly name: "ordering";
      readonly slot: Slot;
      /** Whether the order has spent a credit of the slot's app. */
      readonly isCharged: boolean;
      /** The `at` of the certificate that was current when the order started. */
      readonly replacesAt: number | undefined;
    }
  /** `renewal` belongs to the certificate whose window is being fetched. */
  | { readonly name: "fetching"; readonly slot: Slot; readonly renewal: Renewal };

/** The slot that a task occupies. The hostname can move to another app while the task runs. */
interface Slot {
  readonly step: RunningStep;
  readonly app: string;
}

/** The steps that query DNS. The last two follow a slow lookup and a failed lookup. */
export type LookupStep = "checking" | "importing" | "watching" | "checking-slowly" | "rechecking";
/** Each step has a separate pool of slots. */
export type RunningStep = LookupStep | "asking" | "ordering" | "retrying" | "fetching";

/** The plan for renewing one certificate. */
export interface Renewal {
  /** A CA whose certificates are due on arrival must not cause a loop of orders. */
  readonly earliestAtMs: number;
  /** The renewal time that the CA suggests, on the wall clock. */
  suggestedAtMs: number | null;
  /** Time at which to fetch that suggestion. */
  fetchAtMs: number;
  /** Whether an order may name the certificate that it replaces. */
  mayReplace: boolean;
}

export const IDLE: EntryState = { name: "idle" };

export function isRunning(state: EntryState): state is RunningState {
  return "slot" in state;
}
