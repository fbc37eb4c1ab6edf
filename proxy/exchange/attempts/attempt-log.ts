/**
 * Records the outcome and timing of each upstream attempt of a request, for traces and for the list
 * of recent requests. The current attempt is stored in the log itself, so only a retry allocates.
 */
import type { Upstream } from "../../upstream/types.ts";
import type { AttemptResult } from "../types.ts";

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

/** There is one instance per exchange. Beyond `ATTEMPTS_MAX`, each attempt replaces the last one. */
export class AttemptLog {
  #earlier = NO_ATTEMPTS;
  /** This field and the next ones describe the current attempt. It is null if there is none. */
  #upstream: Upstream | null = null;
  #appId = "";
  #target = "";
  #reroutes = 0;
  #wasReused = false;
  #spanId = "";
  #result: AttemptResult = "aborted";
  #status = 0;
  #cause = "";
  #startMs = 0;
  #connectedMs = -1;
  #firstByteMs = -1;
  #endMs = -1;

  /** The attempts of the current request. */
  get all(): readonly Readonly<LoggedAttempt>[] {
    if (this.#upstream === null) return NO_ATTEMPTS;
    const current = {
      upstream: this.#upstream,
      appId: this.#appId,
      target: this.#target,
      reroutes: this.#reroutes,
      wasReused: this.#wasReused,
      spanId: this.#spanId,
      result: this.#result,
      status: this.#status,
      cause: this.#cause,
      startMs: this.#startMs,
      connectedMs: this.#connectedMs,
      firstByteMs: this.#firstByteMs,
      endMs: this.#endMs,
    };
    return [...this.#earlier, current];
  }

  clear(): void {
    this.#earlier = NO_ATTEMPTS;
    this.#upstream = null;
  }

  begin(upstream: Upstream, request: AttemptStart, startMs: number, spanId: string): void {
    if (this.#upstream !== null && this.#earlier.length + 1 < ATTEMPTS_MAX)
      this.#earlier = this.all;
    this.#upstream = upstream;
    this.#appId = request.upstreamApp;
    this.#target = request.upstreamTarget;
    this.#reroutes = request.reroutes;
    this.#wasReused = request.wasReused;
    this.#spanId = spanId;
    this.#result = "aborted";
    this.#status = 0;
    this.#cause = "";
    this.#startMs = startMs;
    this.#connectedMs = this.#firstByteMs = this.#endMs = -1;
  }

  /** Makes the previous attempt the current one again, after a hedge that has not provided the response. */
  resumePrevious(): void {
    const { all } = this;
    const previous = all.at(-2) as LoggedAttempt;
    this.#earlier = all.filter((attempt) => attempt !== previous);
    this.#upstream = previous.upstream;
    this.#wasReused = previous.wasReused;
    this.#spanId = previous.spanId;
    this.#result = "aborted";
    this.#status = 0;
    this.#cause = "";
    this.#startMs = previous.startMs;
    this.#connectedMs = previous.connectedMs;
    this.#firstByteMs = this.#endMs = -1;
  }

  /** Records the end of a hedged attempt, while its hedge is the current attempt. */
  endPrevious(result: AttemptResult, status: number, endMs: number): void {
    Object.assign(this.#earlier.at(-1) as LoggedAttempt, { result, status, endMs });
  }

  connected(atMs: number): void {
    this.#connectedMs = atMs;
  }

  responded(status: number, atMs: number): void {
    this.#status = status;
    this.#firstByteMs = atMs;
  }

  end(result: AttemptResult, cause: string, atMs: number): void {
    this.#result = result;
    this.#endMs = atMs;
    // After any other result, the request's cause still describes an earlier attempt.
    if (cause !== "" && RESULTS_WITH_CAUSE.has(result)) this.#cause = cause;
  }
}

const ATTEMPTS_MAX = 32;
const NO_ATTEMPTS: readonly LoggedAttempt[] = [];
const RESULTS_WITH_CAUSE: ReadonlySet<AttemptResult> = new Set([
  "connect-failed",
  "connect-timeout",
  "reset-before-response",
  "reset-mid-response",
  "bad-response",
]);
