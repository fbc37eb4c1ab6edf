/**
 * Deduplicates alerts, queues them for the webhook and schedules retries.
 *
 * After an alert is raised, further alerts with the same kind and subject are only counted, until
 * it is `resolved` or `repeatMs` has passed. Alerts are posted one at a time, in order. Retries use
 * exponential backoff with up to 50% jitter, so that a fleet does not hit the receiver all at once.
 * Most 4xx responses are not retried. A hanging receiver delays later alerts and nothing else. The
 * queue is bounded and drops the newest alerts, because the earliest ones usually show the cause.
 *
 *   raise ──► waiting ──► posting ── 2xx ──────────────► delivered
 *                            │  ▲
 *                            ▼  │ after a delay
 *                         no response, 408, 425, 429, 5xx ── last attempt ──► lost
 *
 * The queue is persisted across restarts, so an alert may be delivered twice. Receivers can
 * deduplicate by its ID. This state machine does no I/O and reads no clock.
 */
import { setNewest } from "#base/bounded-map.ts";
import { CONDITION_CODES, CONDITIONS, isAlerting } from "#model/conditions/declarations.ts";
import { backoffMs } from "#base/backoff.ts";
import type { StateMachine } from "#base/state-machine.ts";
import type { Alert, AlertKind, SupervisorAlertKind } from "../types.ts";

interface AlertRule {
  /** The syslog severity: 2 is critical, and 3 is error. */
  readonly severity: 2 | 3;
  /** The field that holds the alert's subject. */
  readonly subject: string | null;
}

const SUPERVISOR_ALERTS: Readonly<Record<SupervisorAlertKind, AlertRule>> = {
  "edge-bounced": { severity: 2, subject: "stall" },
  "crash-loop": { severity: 2, subject: null },
  "loop-stalled": { severity: 3, subject: "stall" },
  "loop-crashed": { severity: 3, subject: "stall" },
  "upgrade-rolled-back": { severity: 3, subject: null },
};

/** The supervisor's own events, and the conditions whose severity raises an alert. */
export const ALERT_KINDS = {
  ...SUPERVISOR_ALERTS,
  ...Object.fromEntries(
    CONDITION_CODES.filter(isAlerting).map((code) => {
      const { severity, subject = null } = CONDITIONS[code];
      return [code, { severity: severity === "critical" ? 2 : 3, subject }];
    }),
  ),
} as Readonly<Record<AlertKind, AlertRule>>;

export interface PostOutcome {
  /** HTTP status, or null if there was no response. */
  readonly status: number | null;
  /** Delay from the `Retry-After` header, or null if there was none. */
  readonly retryAfterMs: number | null;
  /** Human-readable description of the failure. */
  readonly problem: string;
}

export type AlertInput =
  /** `time` is in ISO 8601 format, and `id` is globally unique. */
  | { readonly kind: "raise"; readonly alert: Alert; readonly id: string; readonly time: string }
  /** The alert's condition has cleared, so its next occurrence is not a duplicate. */
  | { readonly kind: "resolved"; readonly alertKind: AlertKind; readonly subject: string }
  | { readonly kind: "posted"; readonly id: string; readonly outcome: PostOutcome }
  | { readonly kind: "tick" };

export type AlertOutput =
  /** Log the alert. `isRepeat` marks a duplicate. */
  | { readonly kind: "line"; readonly alert: Alert; readonly isRepeat: boolean }
  /** Post the body as JSON. The driver must always follow up with a `posted` input. */
  | { readonly kind: "post"; readonly id: string; readonly body: string }
  /** The alert was dropped or abandoned, and will not reach the webhook. */
  | { readonly kind: "lost"; readonly id: string; readonly why: string }
  /** The state has changed and must be persisted. */
  | { readonly kind: "save" };

/** An alert that is queued for the webhook. */
interface WaitingAlert {
  readonly id: string;
  /** The request body, as JSON. */
  readonly body: string;
}

/** Cumulative alert counters. */
export interface AlertTotals {
  readonly raised: Readonly<Partial<Record<AlertKind, number>>>;
  readonly repeated: number;
  readonly delivered: number;
  /** Alerts whose delivery was abandoned. */
  readonly failed: number;
  /** Alerts dropped because the queue was full. */
  readonly dropped: number;
}

/** State that is persisted across restarts. */
export interface AlertState {
  readonly format: 1;
  readonly totals: AlertTotals;
  readonly waiting: readonly WaitingAlert[];
}

/** Outbox settings. All times are in milliseconds. */
export interface AlertConfig {
  /** True if a webhook is configured. */
  readonly isPosted: boolean;
  /** Host name to include in every request body. */
  readonly host: string;
  readonly attemptsMax: number;
  readonly retryFirstMs: number;
  readonly retryMaxMs: number;
  readonly queuedMax: number;
  readonly repeatMs: number;
  /** Returns a random number in [0, 1). */
  readonly nextRandom: () => number;
}

/** Initial state, before any alert has been raised. */
export const NO_ALERTS: AlertState = {
  format: 1,
  totals: { raised: {}, repeated: 0, delivered: 0, failed: 0, dropped: 0 },
  waiting: [],
};

/** Tracks alerts from the time they are raised until they are delivered or abandoned. */
export class AlertOutbox implements StateMachine<AlertInput, AlertOutput> {
  readonly #config: AlertConfig;
  readonly #outbox: AlertOutput[] = [];
  #totals: AlertTotals;
  #waiting: WaitingAlert[];
  /** Time at which each alert was last raised, by kind and subject. Used for deduplication. */
  readonly #raisedMs = new Map<string, number>();
  /** Number of failed attempts for the alert at the head of the queue. */
  #failures = 0;
  #isPosting = false;
  /** Time of the next post. Infinity if the queue is empty or a post is in flight. */
  #dueMs: number;

  /** Alerts that the previous process left queued in `state` are posted first. */
  constructor(config: AlertConfig, state: AlertState = NO_ALERTS) {
    this.#config = config;
    this.#totals = state.totals;
    this.#waiting = config.isPosted ? state.waiting.slice(0, config.queuedMax) : [];
    this.#dueMs = this.#waiting.length > 0 ? 0 : Infinity;
  }

  handle(input: AlertInput, nowMs: number): void {
    switch (input.kind) {
      case "raise":
        return this.#onRaise(input, nowMs);
      case "resolved":
        this.#raisedMs.delete(keyOf(input.alertKind, input.subject));
        return;
      case "posted":
        return this.#onPosted(input.id, input.outcome, nowMs);
      case "tick":
        return this.#postIfDue(nowMs);
    }
  }

  drain(): AlertOutput[] {
    return this.#outbox.splice(0);
  }

  deadlineMs(): number {
    return this.#dueMs;
  }

  /** Snapshot of the state to persist. */
  get state(): AlertState {
    return { format: 1, totals: this.#totals, waiting: [...this.#waiting] };
  }

  #onRaise({ alert, id, time }: Extract<AlertInput, { kind: "raise" }>, nowMs: number): void {
    const key = keyOf(alert.kind, alert.subject);
    const before = this.#raisedMs.get(key);
    const isRepeat = before !== undefined && nowMs - before < this.#config.repeatMs;
    this.#outbox.push({ kind: "line", alert, isRepeat }, { kind: "save" });
    if (isRepeat) return this.#count("repeated");
    const { raised } = this.#totals;
    const count = (raised[alert.kind] ?? 0) + 1;
    this.#totals = { ...this.#totals, raised: { ...raised, [alert.kind]: count } };
    this.#note(key, nowMs);
    if (!this.#config.isPosted) return;
    if (this.#waiting.length >= this.#config.queuedMax) {
      this.#count("dropped");
      this.#outbox.push({ kind: "lost", id, why: "the webhook queue is full" });
      return;
    }
    this.#waiting.push({ id, body: this.#body(alert, { id, time }) });
    if (this.#waiting.length === 1) this.#dueMs = nowMs;
    this.#postIfDue(nowMs);
  }

  #onPosted(id: string, { status, retryAfterMs, problem }: PostOutcome, nowMs: number): void {
    const [first] = this.#waiting;
    // Ignore an outcome for an alert that is not in flight.
    if (first === undefined || first.id !== id || !this.#isPosting) return;
    this.#isPosting = false;
    if (status !== null && status >= 200 && status < 300) return this.#next("delivered", nowMs);
    this.#failures += 1;
    const isRefused = status !== null && !isRetryable(status);
    if (isRefused || this.#failures >= this.#config.attemptsMax) {
      this.#outbox.push({ kind: "lost", id, why: problem });
      return this.#next("failed", nowMs);
    }
    this.#dueMs = nowMs + this.#delayMs(retryAfterMs);
  }

  #next(outcome: "delivered" | "failed", nowMs: number): void {
    this.#count(outcome);
    this.#waiting.shift();
    this.#failures = 0;
    this.#dueMs = this.#waiting.length > 0 ? nowMs : Infinity;
    this.#outbox.push({ kind: "save" });
    this.#postIfDue(nowMs);
  }

  #postIfDue(nowMs: number): void {
    const [first] = this.#waiting;
    if (first === undefined || this.#isPosting || nowMs < this.#dueMs) return;
    this.#isPosting = true;
    this.#dueMs = Infinity;
    this.#outbox.push({ kind: "post", id: first.id, body: first.body });
  }

  #delayMs(retryAfterMs: number | null): number {
    const { retryFirstMs, retryMaxMs, nextRandom } = this.#config;
    const backoff = { firstMs: retryFirstMs, maxMs: retryMaxMs };
    const delayMs = backoffMs(this.#failures - 1, backoff, 1 - nextRandom());
    return Math.max(delayMs, Math.min(retryAfterMs ?? 0, retryMaxMs));
  }

  #body(alert: Alert, { id, time }: { readonly id: string; readonly time: string }): string {
    const { host } = this.#config;
    const { kind, subject, msg, fields } = alert;
    const severity = severityOf(alert);
    // Custom fields are spread first, so that they cannot override the standard ones.
    const texts = { subject: subject.slice(0, TEXT_MAX), msg: msg.slice(0, TEXT_MAX) };
    const frame = { id, time, host, event: kind, severity, ...texts };
    const { dropped: alertsDropped } = this.#totals;
    const body = JSON.stringify({ ...fields, ...frame, alertsDropped });
    return body.length <= BODY_MAX
      ? body
      : JSON.stringify({ ...frame, alertsDropped, isCut: true });
  }

  #note(key: string, nowMs: number): void {
    setNewest(this.#raisedMs, key, nowMs, SUBJECTS_MAX);
  }

  #count(total: "repeated" | "delivered" | "failed" | "dropped"): void {
    this.#totals = { ...this.#totals, [total]: this.#totals[total] + 1 };
  }
}

export function severityOf({ kind, severity = 3 }: Alert): 2 | 3 {
  return Object.hasOwn(ALERT_KINDS, kind) ? ALERT_KINDS[kind].severity : severity;
}

/**
 * Validates an alert from another process. Returns null if it is malformed. The supervisor outlives
 * upgrades, so it also accepts the kinds that a later release has added.
 */
export function readAlert(value: unknown): Alert | null {
  if (!isObject(value)) return null;
  const { kind, subject, msg, fields, severity } = value;
  if (typeof kind !== "string" || !KIND.test(kind)) return null;
  if (typeof subject !== "string" || typeof msg !== "string" || !isObject(fields)) return null;
  return { kind: kind as AlertKind, subject, msg, fields, ...(severity === 2 && { severity }) };
}

/** Validates persisted state. Returns null if it is malformed. */
export function readAlertState(value: unknown): AlertState | null {
  if (!isObject(value) || value["format"] !== 1) return null;
  const { totals, waiting } = value;
  if (!isObject(totals) || !isObject(totals["raised"]) || !Array.isArray(waiting)) return null;
  const { repeated, delivered, failed, dropped } = totals;
  const numbers = [repeated, delivered, failed, dropped, ...Object.values(totals["raised"])];
  if (!numbers.every((one) => Number.isSafeInteger(one) && Number(one) >= 0)) return null;
  const areValid = waiting.every(
    (one: unknown) =>
      isObject(one) && typeof one["id"] === "string" && typeof one["body"] === "string",
  );
  return areValid ? (value as unknown as AlertState) : null;
}

/**
 * Formats a decoded breadcrumb (a loop's record of its current work) as text: `what` first, then
 * its other scalar fields in order. Returns null if there is no breadcrumb.
 */
export function workText(breadcrumb: unknown): string | null {
  if (typeof breadcrumb === "string") return breadcrumb.slice(0, WORK_MAX);
  if (!isObject(breadcrumb)) return null;
  const { what, ...rest } = breadcrumb;
  const parts = Object.entries(rest)
    .filter(([, one]) => typeof one === "string" || typeof one === "number")
    .map(([name, one]) => `${name} ${String(one)}`);
  const text = [...(typeof what === "string" ? [what] : []), parts.join(", ")].join(": ");
  return text === "" ? null : text.slice(0, WORK_MAX);
}

/** Returns true for temporary failures: server errors, timeouts, "too early" and rate limiting. */
function isRetryable(status: number): boolean {
  return status >= 500 || status === 408 || status === 425 || status === 429;
}

function keyOf(kind: AlertKind, subject: string): string {
  return `${kind}\n${subject}`;
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}

/**
 * Maximum body length in characters. Webhook receivers accept this size, and descriptions of
 * stalled work are far smaller.
 */
const BODY_MAX = 16_384;
const TEXT_MAX = 1_000;
/** Maximum length of the description of a stalled loop's current work, in characters. */
const WORK_MAX = 300;
const KIND = /^(?!constructor$)[a-z][a-z0-9-]{0,63}$/;
/** Maximum number of subjects remembered for deduplication. */
const SUBJECTS_MAX = 256;
