/**
 * Stores the nonces of one CA, and fetches new ones one at a time. Let's Encrypt accepts a burst of
 * only 10 requests for a nonce, and then 20 per second from each address.
 */
import { setTimeout as sleep } from "node:timers/promises";

export class NoncePool {
  readonly #request: () => Promise<string>;
  readonly #nonces: string[] = [];
  #refill: Promise<void> | null = null;
  #nextRequestMs = 0;

  constructor(request: () => Promise<string>) {
    this.#request = request;
  }

  add(nonce: string): void {
    if (this.#nonces.push(nonce) > NONCES_MAX) this.#nonces.shift();
  }

  /** Returns the newest unused nonce. A failed request rejects every waiting caller. */
  async take(): Promise<string> {
    for (;;) {
      const nonce = this.#nonces.pop();
      if (nonce !== undefined) return nonce;
      await (this.#refill ??= this.#fetch().finally(() => (this.#refill = null)));
    }
  }

  async #fetch(): Promise<void> {
    const waitMs = this.#nextRequestMs - performance.now();
    if (waitMs > 0) await sleep(waitMs);
    // The response to another request may have supplied a nonce during the wait.
    if (this.#nonces.length > 0) return;
    this.#nextRequestMs = performance.now() + REQUEST_GAP_MS;
    this.add(await this.#request());
  }
}

const NONCES_MAX = 32;
const REQUEST_GAP_MS = 100;
