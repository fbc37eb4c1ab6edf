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
 *
 * A browser that lacks CPU time also looks quiet, and later reads the GOAWAY in the middle of a backlog of
 * requests. With `canPing`, a phase therefore ends only when the client promptly acknowledges a PING. A late
 * acknowledgement restarts the phase. So does the first one, because a stall may have ended just before it.
 */
export class GoAwaySchedule {
  #isHolding = false;
  #phaseStartMs: number;
  #activeMs: number;
  readonly #startMs: number;
  /** Time from which a phase ends without a PING. */
  readonly #pingUntilMs: number;
  /** Time at which the unacknowledged PING was sent, or null if there is none. */
  #pingSentMs: number | null = null;
  #hasAck = false;
  #hasPromptAck = false;

  constructor(nowMs: number, { canPing = false } = {}) {
    this.#startMs = this.#phaseStartMs = this.#activeMs = nowMs;
    this.#pingUntilMs = canPing ? nowMs + BROWSER_LAG_MS_MAX : nowMs;
  }

  get isHolding(): boolean {
    return this.#isHolding;
  }

  /** Time at which `step` is due. */
  get deadlineMs(): number {
    if (this.#pingSentMs !== null) return this.#pingUntilMs;
    return Math.min(this.#activeMs + QUIET_MS, this.#phaseStartMs + PHASE_MS_MAX);
  }

  /** Records that a request has begun or finished. */
  recordActivity(nowMs: number): void {
    this.#activeMs = nowMs;
  }

  /** Records the acknowledgement of the PING that `step` has requested. Call `step` next. */
  recordPingAck(nowMs: number): void {
    if (this.#pingSentMs === null) return;
    this.#hasPromptAck = this.#hasAck && nowMs - this.#pingSentMs < QUIET_MS;
    this.#hasAck = true;
    this.#pingSentMs = null;
    if (!this.#hasPromptAck) this.#phaseStartMs = this.#activeMs = nowMs;
  }

  /** Returns whether requests have continued for so long that the connection is unlikely to become quiet. */
  isBusy(nowMs: number): boolean {
    return nowMs >= this.#startMs + QUIET_MS;
  }

  /** Returns the connection's next action. */
  step(nowMs: number): "wait" | "ping" | "hold" | "goAway" {
    const needsPing = !this.#hasPromptAck && nowMs < this.#pingUntilMs;
    this.#hasPromptAck = false;
    if (nowMs < this.deadlineMs) return "wait";
    this.#pingSentMs = needsPing ? nowMs : null;
    if (needsPing) return "ping";
    if (this.#isHolding) return "goAway";
    this.#isHolding = true;
    this.#phaseStartMs = this.#activeMs = nowMs;
    return "hold";
  }
}

/** Time for which an old process waits for a browser that has fallen behind. */
export const BROWSER_LAG_MS_MAX = 6_000;
/** Time for a page on a busy computer to react to a response. */
export const QUIET_MS = 300;
/** Bounds the time for which a client that keeps up is served by an old process, or has its requests held. */
const PHASE_MS_MAX = 1_000;
