/**
 * Decides from DNS records when a hostname whose validation has failed deserves another order.
 *
 * A change of its records ends the backoff. Without `acme.check_dns`, the edge does not know its public
 * addresses, and learns them from the results of orders instead. Orders that will probably fail then share
 * two small budgets, so that hostnames which wait for DNS leave the CA's limit to the others.
 */
import { LruCache } from "#base/lru-cache.ts";
import { AppBudgets } from "./app-budgets.ts";
import type { DnsProblem, DnsRecords, OrderFailure, OrderResult } from "./types.ts";

/** The part of a hostname's state that belongs to the watch. */
export interface WatchState {
  /** The result of the latest lookup. */
  records: DnsRecords | null;
  /** The records with which the last order failed. */
  rejected: (DnsRecords & { readonly wasProven: boolean }) | null;
  /** The cause of this edge's last failed order. */
  lastCause: string | null;
  /** True if the next order follows a change of DNS or a request, and is exempt from the budgets. */
  isPrompted: boolean;
}

/** Returns the state of a hostname whose orders have not failed. */
export function newWatchState(records: DnsRecords | null): WatchState {
  return { records, rejected: null, lastCause: null, isPrompted: false };
}

export class DnsWatch {
  /** Whether a validation has ever succeeded, for each set of addresses at which one was tried. */
  readonly #isProven = new LruCache<string, boolean>(ADDRESS_SETS_MAX);
  readonly #doubtful = new AppBudgets(DOUBTFUL_ORDERS_MAX);
  readonly #changes = new AppBudgets(CHANGES_MAX);
  #hasFailures = false;

  /** True once a validation has failed. Until then, an order needs no lookup. */
  get isActive(): boolean {
    return this.#hasFailures;
  }

  record(state: WatchState, result: OrderResult): void {
    const { records } = state;
    const addresses = records?.unverified ?? null;
    state.isPrompted = false;
    state.lastCause = result.kind === "failed" ? result.cause : null;
    if (result.kind === "issued" && addresses) this.#isProven.set(addresses, true);
    if (result.kind !== "failed" || !canDependOnDns(result)) return;
    this.#hasFailures = true;
    state.rejected = null;
    if (records !== null) this.#reject(state, records);
  }

  /** Records a lookup during a backoff, and returns whether the backoff should end. */
  observe(hostname: string, state: WatchState, records: DnsRecords, nowMs: number): boolean {
    const { rejected } = state;
    this.#changes.prune(nowMs);
    if (rejected === null) {
      this.#reject(state, records);
      // DNS may have been corrected while this edge was restarting.
      return state.lastCause === null && records.unverified !== null && records.isLocal;
    }
    if (records.fingerprint === null) return false;
    state.rejected = { ...rejected, caa: rejected.caa ?? records.caa };
    const isProven = this.#hasSucceeded(records);
    const hasChanged =
      records.fingerprint !== rejected.fingerprint ||
      (records.caa !== null && records.caa !== state.rejected.caa) ||
      (isProven && !rejected.wasProven);
    // The addresses of a CDN change all the time, which must not delay a move from there to the platform.
    const key = `${isProven || records.isLocal} ${hostname}`;
    if (!hasChanged || this.#changes.withdraw(key, 1, nowMs) > 0) return false;
    state.rejected = { ...records, wasProven: isProven };
    state.isPrompted = true;
    return true;
  }

  /** Returns whether a new order may be placed, and charges it to a budget if it will probably fail. */
  admit(state: WatchState, isRetry: boolean, edgeCount: number, nowMs: number): boolean {
    const { records } = state;
    if (records === null || records.unverified === null || state.isPrompted) return true;
    const hasFailedThere = !records.isLocal && this.#isProven.get(records.unverified) === false;
    if (!isRetry && !hasFailedThere) return true;
    return this.#doubtful.withdraw(isRetry ? "retry" : "first", edgeCount, nowMs) === 0;
  }

  #reject(state: WatchState, records: DnsRecords): void {
    const wasProven = this.#hasSucceeded(records);
    state.rejected = { ...records, wasProven };
    if (records.unverified !== null && state.lastCause !== "caa")
      this.#isProven.set(records.unverified, wasProven);
  }

  #hasSucceeded({ unverified }: DnsRecords): boolean {
    return unverified !== null && this.#isProven.get(unverified) === true;
  }
}

/** Returns the status of a hostname whose first order `admit` has rejected. */
export function doubtAbout(hostname: string, records: DnsRecords | null): DnsProblem {
  const reason = records?.unverified
    ? `${hostname} points at ${records.unverified}, where the CA could not validate other hostnames`
    : `${hostname} has no A or AAAA record`;
  return { cause: "doubtful", reason };
}

function canDependOnDns({ scope, cause, isOutage }: OrderFailure): boolean {
  return cause === "caa" || (scope === "hostname" && !isOutage && cause !== "unsupported");
}

/** Size and refill of each budget in three hours, for all edges. Let's Encrypt allows 300 orders. */
const DOUBTFUL_ORDERS_MAX = 30;
/** Orders in three hours that changes of one hostname's records can cause. */
const CHANGES_MAX = 3;
const ADDRESS_SETS_MAX = 10_000;
