/** Writes new rows to replicas at a steady rate and checks that no acknowledged row is lost. */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import type { ReplicaClient } from "../../support/replica-client.ts";

export class Writers implements Disposable {
  /** Writes that were not acknowledged, each with its reason. */
  readonly rejected: string[] = [];
  readonly #replicas: readonly ReplicaClient[];
  readonly #acknowledged: { readonly cluster: string; readonly id: string }[] = [];
  readonly #loops: Promise<unknown>;
  readonly #stopped = new AbortController();

  /** Starts one writer per replica. */
  constructor(replicas: readonly ReplicaClient[]) {
    this.#replicas = replicas;
    this.#loops = Promise.all(replicas.map((replica) => this.#writeUntilStopped(replica)));
  }

  get acknowledgedCount(): number {
    return this.#acknowledged.length;
  }

  /** Stops writing and waits for the outstanding writes. */
  async stop(): Promise<void> {
    this.#stopped.abort();
    await this.#loops;
  }

  /** Returns each acknowledged row that a replica of the same cluster lacks. */
  async findLost(): Promise<string[]> {
    const lost = this.#replicas.map(async (replica) => {
      const stored = new Set(await replica.queryColumn("SELECT id FROM apps"));
      return this.#acknowledged
        .filter(({ cluster, id }) => cluster === replica.cluster && !stored.has(id))
        .map(({ id }) => `${replica.name} lacks ${id}`);
    });
    return (await Promise.all(lost)).flat();
  }

  [Symbol.dispose](): void {
    this.#stopped.abort();
  }

  async #writeUntilStopped(replica: ReplicaClient): Promise<void> {
    const { signal } = this.#stopped;
    while (!signal.aborted) {
      const id = `written-${nextRowNumber++}`;
      try {
        await replica.put(`/v1/apps/${id}`, { name: replica.name });
        this.#acknowledged.push({ cluster: replica.cluster, id });
      } catch (error) {
        this.rejected.push(errorText(error));
      }
      // The sleep rejects only when `stop` cuts it short.
      await sleep(WRITE_INTERVAL_MS, undefined, { signal }).catch(() => undefined);
    }
  }
}

let nextRowNumber = 1;

const WRITE_INTERVAL_MS = 500;
