/** Follows the listeners, interface addresses and container bridges of this edge for its routing table. */
import { repeat } from "#base/periodic-task.ts";
import type { OwnAddresses, OwnBridge } from "#routing/types.ts";
import { OwnListeners } from "../listeners/own-listeners.ts";
import { ContainerBridges } from "../relay/host/container-bridges.ts";

type Options = ConstructorParameters<typeof OwnListeners>[0];

export class OwnAddressWatch {
  readonly listeners: OwnListeners;
  readonly #onChange: Options["onChange"];
  readonly #reader = new ContainerBridges();
  #bridges: readonly OwnBridge[] = this.#reader.read();

  constructor(options: Options) {
    this.#onChange = options.onChange;
    this.listeners = new OwnListeners({ ...options, onChange: () => this.#onChange(this.places) });
  }

  get places(): OwnAddresses {
    return { ...this.listeners.places, bridges: this.#bridges };
  }

  /** Reports changes until `signal` aborts. */
  follow(signal: AbortSignal): void {
    const timers = [
      repeat(HOST_ADDRESSES_PERIOD_MS, () => this.listeners.refresh()),
      repeat(BRIDGES_PERIOD_MS, () => this.#refreshBridges()),
    ];
    signal.addEventListener("abort", () => timers.forEach((one) => one.stop()), { once: true });
    this.listeners.followBound(signal);
  }

  #refreshBridges(): void {
    const bridges = this.#reader.read();
    if (bridges === this.#bridges) return;
    this.#bridges = bridges;
    this.#onChange(this.places);
  }
}

/**
 * Interval for refreshing the host's IP addresses. A failover can move an address to another host,
 * where it may belong to a machine.
 */
const HOST_ADDRESSES_PERIOD_MS = 60_000;
/** Until a new bridge is noticed, its containers can receive the requests for another host's. */
const BRIDGES_PERIOD_MS = 1_000;
