/**
 * Records the outcome and timing of each upstream attempt of a request, for traces and for the list
 * of recent requests. The entries are reused, so a request allocates nothing here.
 */
import type { Upstream } from "../upstream/types.ts";
import type { AttemptResult } from "./types.ts";

/** All times are milliseconds since the request began, or -1 if the event has not happened. */
export interface LoggedAttempt {
  upstream: Upstream;
  appId: string;
  /** The target that a filter has set for the upstream, or "". */
  target: string;
  /** Number of reroutes before this attempt. */
  reroutes: number;
  wasReused: boolean;
  /** The ID of the attempt's span, or "" if the request is not traced. */
  spanId: string;
  result: AttemptResult;
  /** The upstream's status, or 0 if it sent none. */
  status: number;
  cause: string;
  startMs: number;
  connectedMs: number;
  firstByteMs: number;
  endMs: number;
}

/** The fields of the request at the start of an attempt. */
interface AttemptStart {
  readonly upstreamApp: string;
  readonly upstreamTarget: string;
  readonly reroutes: number;
  readonly wasReused: boolean;
}

/** There is one instance per exchange. Beyond `ATTEMPTS_MAX`, each attempt replaces the last entry. */
export class AttemptLog {
  #entries = NO_ENTRIES;
  #count = 0;

  /** The attempts of the current request. The entries are valid only until the next request. */
  get all(): readonly Readonly<LoggedAttempt>[] {
    return this.#entries.slice(0, this.#count);
  }

  get #current(): LoggedAttempt {
    return this.#entries[this.#count - 1] as LoggedAttempt;
  }

  clear(): void {
    this.#count = 0;
  }

  begin(upstream: Upstream, request: AttemptStart, startMs: number, spanId: string): void {
    if (this.#count < ATTEMPTS_MAX) this.#count += 1;
    // Unlike `push`, `concat` reserves no spare capacity, which every open connection would pay for.
    if (this.#entries.length < this.#count)
      this.#entries = this.#entries.concat({} as LoggedAttempt);
    const entry = this.#current;
    entry.upstream = upstream;
    entry.appId = request.upstreamApp;
    entry.target = request.upstreamTarget;
    entry.reroutes = request.reroutes;
    entry.wasReused = request.wasReused;
    entry.spanId = spanId;
    entry.result = "aborted";
    entry.status = 0;
    entry.cause = "";
    entry.startMs = startMs;
    entry.connectedMs = entry.firstByteMs = entry.endMs = -1;
  }

  connected(atMs: number): void {
    this.#current.connectedMs = atMs;
  }

  responded(status: number, atMs: number): void {
    const entry = this.#current;
    entry.status = status;
    entry.firstByteMs = atMs;
  }

  end(result: AttemptResult, cause: string, atMs: number): void {
    const entry = this.#current;
    entry.result = result;
    entry.endMs = atMs;
    // After any other result, the request's cause still describes an earlier attempt.
    if (cause !== "" && RESULTS_WITH_CAUSE.has(result)) entry.cause = cause;
  }
}

const ATTEMPTS_MAX = 32;
const NO_ENTRIES: readonly LoggedAttempt[] = [];
const RESULTS_WITH_CAUSE: ReadonlySet<AttemptResult> = new Set([
  "connect-failed",
  "connect-timeout",
  "reset-before-response",
  "reset-mid-response",
  "bad-response",
]);
