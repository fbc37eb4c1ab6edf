/**
 * Chooses the moment for a GOAWAY to Chromium, over HTTP/2 or HTTP/3.
 *
 * Chromium assigns a request to a connection in one task, and opens its stream in a later one. If a GOAWAY
 * arrives in between, `TryCreateStream` fails the request, and `HttpNetworkTransaction` does not retry it.
 * A request whose stream is open, but which the GOAWAY rejects, is retried on a new connection. The GOAWAY
 * must therefore arrive while the page starts no requests.
 *
 *   serving ─► holding (new streams are ignored) ─► GOAWAY, which rejects the ignored streams
 *
 * Each phase ends when no request has begun or finished for a while. A page that starts its requests in
 * reaction to responses becomes quiet at the latest in the second phase, in which it gets no more responses.
 * The round-trip time does not matter, because the GOAWAY is delayed as much as the last response.
 */
export class GoAwaySchedule {
  #isHolding = false;
  #phaseStartMs: number;
  #activeMs: number;

  constructor(nowMs: number) {
    this.#phaseStartMs = this.#activeMs = nowMs;
  }

  get isHolding(): boolean {
    return this.#isHolding;
  }

  /** Time at which `step` is due. */
  get deadlineMs(): number {
    return Math.min(this.#activeMs + QUIET_MS, this.#phaseStartMs + PHASE_MS_MAX);
  }

  /** Records that a request has begun or finished. */
  recordActivity(nowMs: number): void {
    this.#activeMs = nowMs;
  }

  /** Returns whether requests have continued for so long that the connection is unlikely to become quiet. */
  isBusy(nowMs: number): boolean {
    return this.#isHolding || nowMs >= this.#phaseStartMs + QUIET_MS;
  }

  /** Returns the connection's next action. */
  step(nowMs: number): "wait" | "hold" | "goAway" {
    if (nowMs < this.deadlineMs) return "wait";
    if (this.#isHolding) return "goAway";
    this.#isHolding = true;
    this.#phaseStartMs = this.#activeMs = nowMs;
    return "hold";
  }
}

/** Time for a page on a busy computer to react to a response. */
const QUIET_MS = 300;
/** Bounds the delay of a held request, and the time for which an old process serves new requests. */
const PHASE_MS_MAX = 1_000;
