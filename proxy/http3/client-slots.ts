/**
 * Counts one QUIC connection against the connection limits. The source address of a datagram can be forged,
 * so a connection counts for a client only after that client has proved its address.
 */
import type { Endpoint } from "./endpoint.ts";

type Rules = Pick<Endpoint, "admission" | "isBlocked" | "hidesClient">;

export class ClientSlots {
  readonly #rules: Rules;
  #isInTotal = false;
  #countedAddress: string | null = null;

  constructor(rules: Rules) {
    this.#rules = rules;
  }

  /** Returns false if the address is not allowed or the edge has too many connections. */
  open(address: string): boolean {
    const { admission, hidesClient, isBlocked } = this.#rules;
    if (hidesClient(address) || isBlocked?.(address) === true) return false;
    if (admission === undefined) return true;
    this.#isInTotal = admission.limits.connections.take();
    if (!this.#isInTotal) admission.onRefused("all");
    return this.#isInTotal;
  }

  /** Moves the connection to a validated address. Returns false if it is not allowed or is at its limit. */
  assign(address: string): boolean {
    const { admission, hidesClient, isBlocked } = this.#rules;
    if (hidesClient(address) || isBlocked?.(address) === true) return false;
    if (address === this.#countedAddress) return true;
    this.#releaseClient();
    if (admission === undefined || admission.isExempt(address)) return true;
    if (admission.limits.clients.take(address)) this.#countedAddress = address;
    else admission.onRefused("client");
    return this.#countedAddress !== null;
  }

  release(): void {
    this.#releaseClient();
    if (this.#isInTotal) this.#rules.admission?.limits.connections.give();
    this.#isInTotal = false;
  }

  #releaseClient(): void {
    const address = this.#countedAddress;
    if (address !== null) this.#rules.admission?.limits.clients.give(address);
    this.#countedAddress = null;
  }
}
