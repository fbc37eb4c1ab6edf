/**
 * Detects that this host's services lead to the relay of a stopped host with the same name.
 *
 * A host points its services at its own relay when it starts. If the old computer runs again after a move,
 * or a copy of this host does, its endpoint stays in the rows after it has stopped.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { backoffMs } from "#base/backoff.ts";

interface ForeignEndpointOptions {
  readonly node: string;
  readonly ownEndpoint: string;
  /** Returns the gossip addresses of the other live members, which are also their relays' endpoints. */
  readonly memberAddresses: () => readonly string[];
  readonly signal: AbortSignal;
}

export class ForeignEndpoints {
  readonly #options: ForeignEndpointOptions;
  readonly #endpointByMachine = new Map<string, string>();
  #noted = Promise.withResolvers<void>();
  #repairs = 0;
  #repairedAtMs = -Infinity;

  constructor(options: ForeignEndpointOptions) {
    this.#options = options;
  }

  /** Records the current `via` of every service of one of this host's machines. */
  note(id: string, vias: readonly string[]): void {
    const { node, ownEndpoint } = this.#options;
    const via = vias.find((one) => one.startsWith(`${node}@`) && one !== `${node}@${ownEndpoint}`);
    if (via === undefined) return void this.#endpointByMachine.delete(id);
    this.#endpointByMachine.set(id, via.slice(node.length + 1));
    this.#noted.resolve();
  }

  /**
   * Resolves when the caller should rewrite the services. That is not while the other host runs, because
   * both would keep overwriting each other. Two hosts that cannot see each other are slowed by a backoff.
   */
  async awaitAbandoned(): Promise<void> {
    await this.#noted.promise;
    if (performance.now() - this.#repairedAtMs > 2 * BACKOFF.maxMs) this.#repairs = 0;
    await sleep(backoffMs(this.#repairs, BACKOFF), undefined, { ref: false });
    while (!this.#options.signal.aborted && !this.#isAbandoned())
      await sleep(POLL_MS, undefined, { ref: false });
    this.#repairs += 1;
    this.#repairedAtMs = performance.now();
    this.#endpointByMachine.clear();
    this.#noted = Promise.withResolvers();
  }

  #isAbandoned(): boolean {
    const members = this.#options.memberAddresses();
    const endpoints = new Set(this.#endpointByMachine.values());
    // A host without peers cannot know whether the other host runs.
    return members.length > 0 && !members.some((address) => endpoints.has(address));
  }
}

const BACKOFF = { firstMs: 1_000, maxMs: 600_000 };
const POLL_MS = 1_000;
