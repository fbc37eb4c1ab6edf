/**
 * Notifies watchers that a commit happened. The notification carries no data, so watchers read the
 * changes on their own database connections.
 *
 * A watcher receives the local `db_version` of the latest commit, and no further message until it
 * acknowledges that one. Any number of commits therefore costs one small message, and nothing
 * queues up for a slow watcher. The acknowledgement is a flag in shared memory, because a message
 * would wake the store thread.
 */
import type { MessagePort } from "node:worker_threads";

/**
 * A watcher's handle. The watcher must set `isNotified` to 0 with `Atomics.exchange` before it reads the
 * database. Earlier commits are then visible to the read, which a store would not guarantee, and later
 * commits trigger a new notification. Either side can close the port to end the watch.
 */
export interface CommitWatch {
  /** Receives the local `db_version` of each notified commit. */
  readonly port: MessagePort;
  /** Shared flag that is 1 while a notification is unacknowledged. */
  readonly isNotified: Int32Array;
}

export class CommitWatchers {
  readonly #watches = new Set<CommitWatch>();

  /** Adds a watcher, which is notified of future commits. */
  add(watch: CommitWatch): void {
    this.#watches.add(watch);
    watch.port.on("close", () => this.#watches.delete(watch));
    // A port without a message listener never sees the other side close.
    watch.port.on("message", () => undefined);
  }

  /** Notifies the watchers after a commit or a schema change. `position` is the latest local `db_version`. */
  committed(position: number): void {
    for (const { port, isNotified } of this.#watches) {
      if (Atomics.exchange(isNotified, 0, 1) === 0) port.postMessage(position);
    }
  }

  close(): void {
    for (const { port } of this.#watches) port.close();
    this.#watches.clear();
  }
}
