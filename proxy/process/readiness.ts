/**
 * Tracks, on the main thread, the state that `/readyz` reports: whether this process is ready, and
 * why.
 */
import type { IsolationState, Staleness } from "#replica/types.ts";
import type { ReadyState } from "#watchdog/types.ts";
import type { FirstTable } from "../table-builder/saved-table/first-table.ts";
import type { ReplicaThreadEvent } from "./threads/messages.ts";

/**
 * Receives each new state. `isAvailable` is true if the process is ready, or would be had it not
 * reported itself unready because of stale routes.
 */
type Listener = (state: ReadyState, isAvailable: boolean) => void;

/**
 * Reports the state from the last `ready` call, unless the process is draining, has withdrawn from
 * service because its routes are stale, or its host has been removed from the cluster.
 *
 * An agent that cannot write is not ready. An edge stays ready until that makes its routes stale, because
 * all edges may share the failed storage, and only that withdrawal observes the floor of ready edges.
 * Likewise, only an agent is out of service because of its uplink, its signer or its isolation.
 */
export class Readiness {
  readonly #listener: Listener;
  #state: ReadyState = { isReady: false, reason: "starting" };
  /** The reason for a persistent write failure, or null. */
  #storeFault: string | null = null;
  #isolation: IsolationState | null = null;
  #staleness: Staleness | null = null;
  /** The reason why the host is no longer part of the cluster, or null. */
  #removal: string | null = null;
  #isDraining = false;
  #awaitsEndpoints: boolean;
  #awaitsSync = false;
  /** The reason why the host cannot do a job, or null, for each job that it has reported. */
  readonly #impairments = new Map<string, string | null>();
  readonly #isEdge: boolean;
  readonly #needsPeers: boolean;

  constructor(
    listener: Listener,
    { isEdge = false, needsPeers = false, awaitsEndpoints = false } = {},
  ) {
    this.#awaitsEndpoints = awaitsEndpoints;
    this.#needsPeers = needsPeers;
    this.#isEdge = isEdge;
    this.#listener = listener;
  }

  /**
   * Whether the edge is lagging or isolated, regardless of whether it reports itself unready for
   * that reason.
   */
  get isStale(): boolean {
    return this.#staleness !== null;
  }

  /** Whether the edge is stale only because it has no peers, and reads current routes from Kubernetes. */
  get hasOwnRoutes(): boolean {
    return this.#staleness?.hasOwnRoutes === true;
  }

  /** Reports why the process is not ready yet. */
  starting(reason: string, details: ReadyState["details"] = {}): void {
    this.#state = { isReady: false, reason, details };
    this.#update();
  }

  /** Marks the process as ready to serve. `details` are included in the response body. */
  ready(reason: string, details: ReadyState["details"] = {}): void {
    this.#state = { isReady: true, reason, details };
    this.#update();
  }

  /**
   * Handles an event from the replica thread. On an edge, isolation only adds detail to the response
   * body, because it ignores the minimum number of ready edges.
   */
  handleEvent(
    event: Extract<
      ReplicaThreadEvent,
      { kind: "storeFault" | "isolation" | "staleness" | "removed" | "impaired" }
    >,
  ): void {
    if (event.kind === "storeFault") this.#storeFault = event.reason;
    else if (event.kind === "isolation") this.#isolation = event.state;
    else if (event.kind === "removed")
      this.#removal = event.isRemoved ? (event.reason ?? REMOVED) : null;
    else if (event.kind === "impaired") this.#impairments.set(event.job, event.reason);
    else this.#staleness = event.state;
    this.#update();
  }

  /**
   * Clears the stale state after a replica was closed or opened. A withdrawal from service must not
   * outlive the replica that checked the minimum number of ready edges.
   */
  replicaChanged(): void {
    this.handleEvent({ kind: "staleness", state: null });
  }

  /** Ends the wait of `awaitsEndpoints`, during which the process serves but fails `/readyz`. */
  endpointsChecked(): void {
    if (!this.#awaitsEndpoints) return;
    this.#awaitsEndpoints = false;
    this.#update();
  }

  /** Makes the process fail `/readyz` until `wait` resolves. It serves requests meanwhile. */
  async awaitSync(wait: Promise<unknown>): Promise<void> {
    this.#awaitsSync = true;
    await wait;
    this.#awaitsSync = false;
    this.#update();
  }

  /** Marks the process as draining, permanently. */
  draining(): void {
    this.#isDraining = true;
    this.#listener({ isReady: false, reason: "draining" }, false);
  }

  #waitReason(): string | null {
    if (this.#awaitsEndpoints) return "checking the saved pod addresses";
    return this.#awaitsSync ? "waiting for the first sync" : null;
  }

  #update(): void {
    if (this.#isDraining) return;
    const isolated = this.#isolation;
    const stale = this.#staleness;
    const impaired = [...this.#impairments].filter(([, reason]) => reason !== null);
    const details = {
      ...this.#state.details,
      ...Object.fromEntries(impaired),
      ...(isolated === null ? {} : { isolated }),
      ...(stale === null ? {} : { table: "stale", stale }),
      ...(this.#isEdge && this.#storeFault !== null ? { storeFault: this.#storeFault } : {}),
    };
    const isAvailable = this.#state.isReady && (this.#isEdge || this.#storeFault === null);
    const cause = isAvailable ? stale?.cause : this.#storeFault;
    const isReady = isAvailable && stale?.isWithdrawn !== true;
    const state = { isReady, reason: cause ?? this.#state.reason, details };
    // A signer that has outlived all of its peers must stay reachable for the hosts that replace them.
    const isCutOff = isolated !== null && this.#needsPeers && !this.#impairments.has("signer");
    const failure = isReady && !this.#isEdge && (impaired[0]?.[1] ?? (isCutOff && ISOLATED));
    const wait = isReady && this.#waitReason();
    const reason = this.#removal ?? (failure || wait);
    this.#listener(reason ? { ...state, isOutOfService: true, reason } : state, isAvailable);
  }
}

/** Returns the `/readyz` details for an initial routing table that may be out of date. */
export function staleDetails(first: FirstTable): ReadyState["details"] {
  const { source } = first;
  const saved = source === "file" ? { savedTime: new Date(first.savedMs).toISOString() } : {};
  return { table: "stale", source, ...saved };
}

const REMOVED = "removed from the cluster";
const ISOLATED = "isolated from the cluster";
