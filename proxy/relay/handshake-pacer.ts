/**
 * Spreads a burst of TLS handshakes over several event-loop iterations. A handshake takes milliseconds of
 * CPU time, so hundreds of them in one iteration would delay the requests of every app on the thread.
 * Such a burst arrives after a restart, when every thread of every edge reconnects.
 */

export class HandshakePacer {
  /** The waiting handshakes of each owner that has started one in the current iteration. */
  readonly #waitingByOwner = new Map<string, (() => void)[]>();

  /** Calls `start` immediately, unless `owner` has already started a handshake in this iteration. */
  schedule(owner: string, start: () => void): void {
    const waiting = this.#waitingByOwner.get(owner);
    if (waiting !== undefined) return void waiting.push(start);
    if (this.#waitingByOwner.size === 0) setImmediate(() => this.#startNext());
    this.#waitingByOwner.set(owner, []);
    start();
  }

  /** Drops a handshake if it is still waiting. */
  cancel(owner: string, start: () => void): void {
    const waiting = this.#waitingByOwner.get(owner) ?? [];
    const at = waiting.indexOf(start);
    if (at >= 0) waiting.splice(at, 1);
  }

  #startNext(): void {
    for (const [owner, waiting] of this.#waitingByOwner) {
      // The newest goes first. Under lasting overload, the oldest would always time out before it finished.
      const start = waiting.pop();
      if (start === undefined) this.#waitingByOwner.delete(owner);
      else start();
    }
    if (this.#waitingByOwner.size > 0) setImmediate(() => this.#startNext());
  }
}
