/** What one request has tried so far, and whether it tries again. Reused with its exchange. */
import type { AttemptOutcome, AttemptResult, Upstream } from "../types.ts";
import { isIdempotent } from "./core/methods.ts";
import { decideRetry, type FailedAttempt, type RetryDecision } from "./core/retry.ts";
import type { EngineParts } from "./engine-parts.ts";
import type { ProxyErrorCode } from "./errors.ts";
import type { ExchangeContext } from "./exchange-context.ts";
import type { RequestRecord } from "./request-record.ts";
import type { RequestUpload } from "./request-upload.ts";

export class Attempts {
  /** What the last failed attempt would be answered with. */
  lastCode: ProxyErrorCode | null = null;
  /** A stale pooled connection was made up for: the next one is dialled. */
  wasRepeated = false;
  #wasMoved = false;
  #connectUntilMs = 0;
  readonly #parts: EngineParts;
  readonly #record: RequestRecord;
  readonly #upload: RequestUpload;
  readonly #answer = { host: "", isFailure: false, latencyMs: -1 };

  constructor({ parts, record }: ExchangeContext, upload: RequestUpload) {
    this.#record = record;
    this.#upload = upload;
    this.#parts = parts;
  }

  reset(): void {
    this.lastCode = null;
    this.wasRepeated = false;
    this.#wasMoved = false;
  }

  /** Time for connecting counts from here. */
  begin(): void {
    const { deadlines, settings } = this.#parts;
    this.#connectUntilMs = deadlines.nowMs + settings.times.connectTotalMs;
  }

  /** Milliseconds that are left for connecting. */
  get connectLeftMs(): number {
    return this.#connectUntilMs - this.#parts.deadlines.nowMs;
  }

  /** Decides after a failed attempt; `exclude` = what failed is left out of the next picks. */
  judge(stage: FailedAttempt["stage"]): RetryDecision {
    const record = this.#record;
    const upload = this.#upload;
    const { retryBudget, settings } = this.#parts;
    const decision = decideRetry({
      stage,
      wasReused: record.wasReused,
      isIdempotent: isIdempotent(record.methodId),
      hasBody: upload.hasBody,
      bodySent: upload.bodySent,
      attempts: record.attempts,
      attemptsMax: settings.sizes.attemptsMax,
      wasRepeated: this.wasRepeated,
      wasMoved: this.#wasMoved,
      isBudgetSpent: retryBudget.isSpent,
      isOutOfTime: this.connectLeftMs <= 0,
    });
    if (decision.kind === "skip") return decision;
    const wasSent = stage === "sent" || stage === "lost-elsewhere";
    const isMoved = wasSent && decision.kind === "exclude";
    // Another thread may have had the last of the budget since it was looked at.
    if (isMoved && !retryBudget.spend()) return { kind: "skip", reason: "budget-spent" };
    if (isMoved) this.#wasMoved = true;
    if (decision.kind === "again") this.wasRepeated = true;
    else record.excluded = [...record.excluded, ...this.#failedKeys(stage, record)];
    return decision;
  }

  /** The attempt is over: tells router, queue and observer. */
  end(outcome: AttemptOutcome, result: AttemptResult): void {
    const { router, observer } = this.#parts.settings;
    const upstream = this.#record.upstream as Upstream;
    if (this.#showsHealth(outcome, result)) this.#reportHealth(upstream, outcome);
    router.finished(upstream, outcome);
    this.#parts.queue.freed();
    observer.upstreamAttempt(upstream, result);
  }

  /** Failed connects have rules of their own. */
  #showsHealth(outcome: AttemptOutcome, result: AttemptResult): boolean {
    switch (result) {
      case "answered":
      case "reset-mid-response":
      case "bad-response":
        return outcome !== "retried";
      case "reset-before-response":
        // A healthy machine may close an idle connection while a request is on its way.
        return outcome === "failed" && !this.#record.wasReused;
      case "timeout":
        // An event stream may be silent on purpose.
        return this.#record.status === 0;
      default:
        return false;
    }
  }

  #reportHealth(upstream: Upstream, outcome: AttemptOutcome): void {
    const { host, status, attempts, queueMs, connectMs, firstByteMs } = this.#record;
    const answer = this.#answer;
    answer.host = host;
    // Any client can cause 501 and 505, by a method or a version that the app does not know.
    answer.isFailure = outcome === "failed" || (status >= 500 && status !== 501 && status !== 505);
    // The time of an upload is the client's.
    const isTimed = attempts === 1 && !this.#upload.hasBody && !upstream.isGateway;
    const sentMs = Math.max(queueMs, connectMs);
    answer.latencyMs = isTimed ? Math.max(0, firstByteMs - sentMs - upstream.rttMs) : -1;
    this.#parts.settings.router.judge(upstream, answer);
  }

  #failedKeys(stage: FailedAttempt["stage"], record: RequestRecord): readonly string[] {
    const upstream = record.upstream as Upstream;
    if (stage !== "elsewhere" && stage !== "lost-elsewhere") return [upstream.key];
    return this.#parts.settings.router.keysElsewhere(upstream);
  }
}
