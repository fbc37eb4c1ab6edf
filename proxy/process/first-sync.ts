/** Decides, on the main thread, how long readiness waits for the first sync of one replica. */
import type { ReplicaThreadEvent } from "./threads/messages.ts";

export interface SyncWaitLimits {
  /** Time for which the replica may be unable to sync, because it has no usable peer or has failed. */
  readonly idleMs: number;
  /** Time after which the wait ends in any case. It starts again whenever `progress` changes. */
  readonly limitMs: number;
  readonly progress?: () => number;
  /** If given, the wait ends as soon as this returns true or the store reports a fault. */
  readonly hasDiskFault?: () => boolean;
}

export class FirstSync {
  readonly #caughtUp = Promise.withResolvers<void>();
  /** A replica that is still starting is assumed to have peers. */
  #canSync = true;
  #hasStoreFault = false;

  handleEvent(event: ReplicaThreadEvent): void {
    if (event.kind === "syncable") this.#canSync = event.canSync;
    else if (event.kind === "synced") this.#canSync = true;
    else if (event.kind === "storeFault") this.#hasStoreFault = event.reason !== null;
  }

  replicaFailed(): void {
    this.#canSync = false;
  }

  /** Records that the routing table has the rows of the first sync. */
  caughtUp(): void {
    this.#caughtUp.resolve();
  }

  /** Resolves when the routing table has caught up, or when one of the limits is reached. */
  async wait({ idleMs, limitMs, progress, hasDiskFault }: SyncWaitLimits): Promise<void> {
    const expired = Promise.withResolvers<void>();
    let idleForMs = 0;
    let waitedMs = 0;
    let position = progress?.();
    const timer = setInterval(() => {
      const before = position;
      position = progress?.();
      waitedMs = position === before ? waitedMs + POLL_MS : 0;
      idleForMs = this.#canSync && !this.#hasStoreFault ? 0 : idleForMs + POLL_MS;
      const isFaulty = hasDiskFault !== undefined && (this.#hasStoreFault || hasDiskFault());
      if (isFaulty || idleForMs >= idleMs || waitedMs >= limitMs) expired.resolve();
    }, POLL_MS).unref();
    await Promise.race([this.#caughtUp.promise, expired.promise]);
    clearInterval(timer);
  }
}

const POLL_MS = 250;
