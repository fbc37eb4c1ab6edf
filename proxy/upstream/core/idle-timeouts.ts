/**
 * Learns how long each upstream keeps idle connections open.
 *
 * Many servers announce no timeout: Gunicorn closes a connection after 2 seconds, and Uvicorn after
 * 5. A request that crosses the close is lost, and the edge cannot know whether the machine has
 * processed it. A request that cannot be retried therefore uses a connection only during the first
 * half of the time that the upstream is known to allow. The other half covers coarse timers and
 * delays on both sides.
 */

interface IdleConnection {
  readonly upstream: { readonly key: string; readonly rttMs: number };
  /** The timeout that the machine has announced, or `Infinity`. */
  readonly keptIdleMs: number;
  readonly idleSinceMs: number;
}

export class IdleTimeouts {
  /** For each upstream, an idle time that its connections reach. */
  #allowedMsByKey = new Map<string, number>();
  /** The previous generation of that map. Every deploy creates new upstreams, so unused ones must expire. */
  #previous = new Map<string, number>();
  #rotateAtMs = 0;

  /** Records that a connection is still open. Returns whether the machine may be about to close it. */
  observeOpen({ upstream, keptIdleMs, idleSinceMs }: IdleConnection, nowMs: number): boolean {
    const idleMs = nowMs - idleSinceMs;
    if (idleMs <= TIMEOUT_MIN_MS / 2) return false;
    // The pool itself obeys an announced timeout.
    const assumedMs = keptIdleMs < Infinity ? Infinity : ASSUMED_MS;
    const knownMs = this.#allowedMsByKey.get(upstream.key) ?? this.#previous.get(upstream.key);
    const allowedMs = knownMs ?? assumedMs;
    if (knownMs !== undefined || idleMs > allowedMs)
      this.#set(upstream.key, Math.max(idleMs, allowedMs), nowMs);
    // The machine's timer started before the response arrived, and runs until the next request arrives.
    return idleMs + upstream.rttMs > allowedMs / 2;
  }

  /** Records that the machine has closed an idle connection. */
  observeClosed({ upstream, idleSinceMs }: IdleConnection, nowMs: number): void {
    if (nowMs - idleSinceMs >= TIMEOUT_MIN_MS) this.#set(upstream.key, nowMs - idleSinceMs, nowMs);
  }

  #set(key: string, allowedMs: number, nowMs: number): void {
    if (nowMs >= this.#rotateAtMs || this.#allowedMsByKey.size >= UPSTREAMS_MAX) {
      this.#previous = this.#allowedMsByKey;
      this.#allowedMsByKey = new Map();
      this.#rotateAtMs = nowMs + GENERATION_MS;
    }
    this.#allowedMsByKey.set(key, allowedMs);
  }
}

/** Half of this is below one second, which is the shortest timeout that most servers can be given. */
const ASSUMED_MS = 1_800;
/** An earlier close has another cause, such as a restart. */
const TIMEOUT_MIN_MS = 200;
/** Maximum size and age of one generation. */
const UPSTREAMS_MAX = 16_384;
const GENERATION_MS = 600_000;
