/**
 * Raises `app-failing` and `gateway-unreachable`. The sample of failed requests names the apps and the
 * causes, and the usage counters of only those apps give the rates. Successful requests cost nothing more.
 */
import { evictOldest } from "#base/bounded-map.ts";
import { firstItems, raiseCondition, setCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import type { Unanswered } from "../../../data-plane/latency-sampler.ts";
import type { RecordedRequest } from "../../../data-plane/request-types.ts";
import { APP, STATUS_CLASSES } from "../../../usage/usage-counters.ts";
import type { UsageReader } from "../../../usage/usage-reader.ts";
import { failureText, isIntended, isServerFailure } from "./request-failures.ts";

interface ResponseCounts {
  errors: number;
  successes: number;
}

/** The inherited counts decay, so they describe about the last half minute of traffic. */
interface TrackedApp extends ResponseCounts {
  cause: string;
  failedMs: number;
  /** The sampled failures since the last update. */
  sampled: number;
  /** The usage counters at the last update. */
  totals: ResponseCounts;
  hasSucceededSince: boolean;
  /** Whether the app's rules have denied the request. Another condition then lasts for as long as the cause. */
  isClosed: boolean;
  /** Whether the latest failure is a hang, for which no failed request is recorded. */
  isHung: boolean;
}

export class FailingApps {
  readonly #log: Logger;
  readonly #totalsOf: (app: string) => ResponseCounts;
  readonly #apps = new Map<string, TrackedApp>();
  #logAtMs = 0;

  constructor(log: Logger, totalsOf: (app: string) => ResponseCounts) {
    this.#log = log;
    this.#totalsOf = totalsOf;
  }

  add(request: RecordedRequest, nowMs: number): void {
    let isReplayed = false;
    for (const attempt of request.attempts) {
      const { isGateway, outcome, machine, region, cause } = attempt;
      isReplayed ||= attempt.isReplay;
      // An app can give its replay a timeout that is too short for any connection.
      const isCutShort = isReplayed && outcome === "connect-timeout";
      if (!isGateway || !outcome.startsWith("connect-") || isCutShort) continue;
      const text = `this edge cannot connect to ${machine} in the region ${region}: ${cause ?? outcome}`;
      raiseCondition(this.#log, "gateway-unreachable", text, { region });
    }
    const { app, error } = request;
    if (app === null) return;
    // The usage counters include these 503 responses, which would prolong an earlier failure.
    if (isIntended(error)) this.#apps.delete(app);
    if (!isServerFailure(request)) return;
    const isClosed = error === "ACCESS_RULE_INVALID";
    this.#track(app, 1, { cause: failureText(request), failedMs: nowMs, isClosed, isHung: false });
  }

  /** Treats the unanswered requests of an app that hangs as failures. */
  addHang(app: string, { count, machine }: Unanswered, nowMs: number): void {
    const cause = `no response from ${machine}`;
    this.#track(app, count, { cause, failedMs: nowMs, isClosed: false, isHung: true });
  }

  /** Returns the cause if the app is failing because it hangs, and otherwise null. */
  hangOf(app: string): string | null {
    const tracked = this.#apps.get(app);
    return tracked?.isHung === true && this.isFailing(app) ? tracked.cause : null;
  }

  #track(
    app: string,
    count: number,
    latest: Pick<TrackedApp, "cause" | "failedMs" | "isClosed" | "isHung">,
  ): void {
    const before = this.#apps.get(app) ?? {
      errors: 0,
      successes: 0,
      sampled: 0,
      totals: this.#totalsOf(app),
    };
    this.#apps.delete(app);
    this.#apps.set(app, {
      ...before,
      ...latest,
      sampled: before.sampled + count,
      hasSucceededSince: false,
    });
    evictOldest(this.#apps, APPS_MAX);
  }

  get isIdle(): boolean {
    return this.#apps.size === 0;
  }

  list(): string[] {
    return [...this.#apps.keys()].filter((app) => this.isFailing(app));
  }

  isFailing(app: string): boolean {
    const { errors = 0, successes = 0, sampled = 0 } = this.#apps.get(app) ?? {};
    return errors + sampled > (errors + sampled + successes) * FAILING_SHARE;
  }

  /** Call it about once a second, unless `isIdle` is true. */
  update(nowMs: number): void {
    for (const [app, tracked] of this.#apps) {
      advance(tracked, this.#totalsOf(app), nowMs);
      const idleMs = tracked.isClosed ? CLOSED_IDLE_MS : IDLE_MS;
      if (nowMs - tracked.failedMs >= (tracked.hasSucceededSince ? RECOVERED_MS : idleMs))
        this.#apps.delete(app);
    }
    const failing = [...this.#apps]
      .filter(([app]) => this.isFailing(app))
      .toSorted(([, one], [, other]) => other.errors - one.errors);
    const count = failing.length;
    if (count === 0) return setCondition(this.#log, "app-failing", null);
    const apps = firstItems(failing.map(([app, { cause }]) => `${app} (${cause})`));
    const text = `requests fail for ${count === 1 ? "the app" : `${count} apps:`} ${apps}`;
    setCondition(this.#log, "app-failing", text, { count });
    if (nowMs < this.#logAtMs) return;
    this.#logAtMs = nowMs + LOG_PERIOD_MS;
    this.#log.warn?.("app-failing", text, { count });
  }
}

function advance(app: TrackedApp, totals: ResponseCounts, nowMs: number): void {
  // The counters omit requests from other regions, and all requests if usage is disabled.
  const errors = Math.max(totals.errors - app.totals.errors, app.sampled);
  const successes = totals.successes - app.totals.successes;
  if (errors > 0) {
    app.failedMs = nowMs;
    app.hasSucceededSince = false;
  } else if (successes > 0) app.hasSucceededSince = true;
  app.errors = app.errors * DECAY + errors;
  app.successes = app.successes * DECAY + successes;
  app.totals = totals;
  app.sampled = 0;
}

/** Only 2xx is a success, because the edge sends redirects and denials even while an app is down. */
export function responseCountsOf(usage: UsageReader | undefined, app: string): ResponseCounts {
  const countOf = readStatusCounts(usage, app);
  return { errors: countOf("5xx"), successes: countOf("2xx") };
}

/** Returns whether an app has responses of a status class, but no 2xx response. */
export function hasOnlyStatus(
  usage: UsageReader | undefined,
  app: string,
  status: "3xx" | "4xx",
): boolean {
  const countOf = readStatusCounts(usage, app);
  return countOf(status) > 0 && countOf("2xx") === 0;
}

function readStatusCounts(usage: UsageReader | undefined, app: string) {
  const counters = usage?.readOne(app);
  return (status: (typeof STATUS_CLASSES)[number]) =>
    counters?.[APP.statuses + STATUS_CLASSES.indexOf(status)] ?? 0;
}

/** Most busy apps return a few errors all the time. */
const FAILING_SHARE = 0.05;
const DECAY = 0.97;
/** Time without a failure after which an app that has responded again is healthy. */
const RECOVERED_MS = 5_000;
/** Time for which an app without further requests stays listed. */
const IDLE_MS = 5 * 60_000;
const CLOSED_IDLE_MS = 20_000;
const APPS_MAX = 5_000;
const LOG_PERIOD_MS = 60_000;
