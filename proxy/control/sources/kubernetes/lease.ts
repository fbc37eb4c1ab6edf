/**
 * Elects the host that publishes a cluster's objects, with a Kubernetes Lease. The hosts never compare their
 * clocks. A candidate takes the Lease when it has seen it unchanged for `DURATION_MS`, and the holder stops
 * writing well before that if it cannot renew it.
 *
 * A host whose replica has not caught up may lack the previous holder's objects, so it lets all other
 * candidates go first. It must not wait forever, because its peers may never return.
 *
 * A holder that reaches no peer reports that in an annotation. A candidate that has peers then takes
 * the Lease immediately, because the holder's writes reach no other edge.
 */
import { type ApiClient, hasStatus } from "./api-client.ts";
import { SingleObject } from "./single-object.ts";

interface LeaseObject {
  readonly metadata: {
    readonly resourceVersion?: string;
    readonly annotations?: Readonly<Record<string, string | undefined>>;
  };
  readonly spec?: {
    readonly holderIdentity?: string;
    readonly acquireTime?: string | undefined;
    readonly renewTime?: string;
    readonly leaseDurationSeconds?: number;
  };
}

interface LeaseOptions {
  readonly client: Pick<ApiClient, "call">;
  /** `NAMESPACE/NAME` of the Lease. */
  readonly key: string;
  /** The node name, so that a restarted process resumes without waiting. */
  readonly identity: string;
  /** Returns a monotonic time in milliseconds. */
  readonly nowMs: () => number;
  /** Returns whether the replica has caught up with its peers. */
  readonly isSynced: () => boolean;
  /** Returns whether the replica expects peers, and reaches none. */
  readonly isIsolated: () => boolean;
}

/** Time between two calls of `Lease.poll`. */
export const LEASE_POLL_MS = 2_000;

export class Lease {
  readonly #options: LeaseOptions;
  readonly #object: SingleObject<LeaseObject>;
  #heldUntilMs = -Infinity;
  #observed: { readonly version: string | undefined; readonly sinceMs: number } | null = null;

  constructor(options: LeaseOptions) {
    this.#options = options;
    this.#object = new SingleObject(options.client, "leases", options.key, REQUEST_TIMEOUT_MS);
  }

  get isHeld(): boolean {
    return this.#options.nowMs() < this.#heldUntilMs;
  }

  /** Renews the Lease, or acquires it if it is free. Rejects if the API server cannot be used. */
  async poll(): Promise<void> {
    const { identity, nowMs } = this.#options;
    const startedMs = nowMs();
    try {
      const lease = await this.#read();
      const { resourceVersion: version } = lease.metadata;
      if (this.#observed === null || this.#observed.version !== version)
        this.#observed = { version, sinceMs: nowMs() };
      const holder = lease.spec?.holderIdentity || identity;
      if (holder !== identity) this.#heldUntilMs = -Infinity;
      if (nowMs() - this.#observed.sinceMs < this.#waitMs(holder, lease)) return;
      await this.#write(lease, identity);
      this.#heldUntilMs = startedMs + HOLD_MS;
    } catch (error) {
      // The holder could not renew during an outage either, and gets its full time afterwards.
      this.#observed = null;
      if (!hasStatus(error, 409)) throw error;
    }
  }

  /** Lets another host take over immediately. */
  async release(): Promise<void> {
    this.#heldUntilMs = -Infinity;
    const lease = await this.#read();
    if (lease.spec?.holderIdentity === this.#options.identity) await this.#write(lease, "");
  }

  /** Returns the time for which the Lease must be unchanged before this host writes it. */
  #waitMs(holder: string, { metadata }: LeaseObject): number {
    const { identity, isSynced, isIsolated } = this.#options;
    if (!this.isHeld && !isSynced()) return UNSYNCED_WAIT_MS;
    const isCutOff = metadata.annotations?.[ISOLATED] === holder && !isIsolated();
    return holder === identity || isCutOff ? 0 : DURATION_MS;
  }

  async #read(): Promise<LeaseObject> {
    return (await this.#object.read()) ?? { metadata: {} };
  }

  /** The version in the metadata makes the write fail with 409 if another host was faster. */
  async #write({ metadata, spec }: LeaseObject, holderIdentity: string): Promise<void> {
    const renewTime = new Date().toISOString().replace("Z", "000Z");
    const acquireTime = spec?.holderIdentity === holderIdentity ? spec.acquireTime : renewTime;
    const leaseDurationSeconds = DURATION_MS / 1_000;
    const isolated = this.#options.isIsolated() ? holderIdentity : undefined;
    const annotations = { ...metadata.annotations, [ISOLATED]: isolated };
    await this.#object.write({
      metadata: { ...metadata, annotations },
      spec: { holderIdentity, acquireTime, renewTime, leaseDurationSeconds },
    });
  }
}

/** The value is the holder, because an earlier release keeps the annotation when it takes over. */
const ISOLATED = "patina.internal/isolated";
/** These two are the defaults of Kubernetes' own controllers. */
const DURATION_MS = 15_000;
const HOLD_MS = 10_000;
const UNSYNCED_WAIT_MS = 2 * DURATION_MS;
const REQUEST_TIMEOUT_MS = 4_000;
