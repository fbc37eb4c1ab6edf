/**
 * Sends status notifications to the service manager. It runs `systemd-notify`, because Node cannot
 * send datagrams to a Unix socket. Notifications are sent in order, and a keep-alive is skipped
 * while the previous one is in flight. Nothing is sent unless `NOTIFY_SOCKET` is set.
 *
 * During a start, reload or stop, the notifier keeps extending the service manager's timeout, so
 * that a replica that is catching up with a large cluster is not restarted. The supervisor itself
 * checks that the edge process is responsive, and enforces the drain timeout.
 */
import { execFile } from "node:child_process";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import {
  type Environment,
  type ServicePhase,
  extensionNotice,
  phaseAfter,
  watchdogPeriodMs,
} from "../../core/systemd.ts";

export class ServiceNotifier {
  readonly #environment: Environment;
  readonly #log: Logger;
  readonly #isEnabled: boolean;
  #sending: Promise<void> = Promise.resolve();
  #phase: ServicePhase = "starting";
  #isFailing = false;
  readonly #extendPeriodMs: number;
  readonly #timers: NodeJS.Timeout[] = [];

  /** `environment` holds the variables that the service manager set. */
  constructor(environment: Environment, log: Logger, extendPeriodMs = EXTEND_PERIOD_MS) {
    this.#environment = environment;
    this.#log = log;
    this.#extendPeriodMs = extendPeriodMs;
    this.#isEnabled = (environment["NOTIFY_SOCKET"] ?? "") !== "";
  }

  /** Starts sending keep-alives, if the service manager wants them, and timeout extensions. */
  start(): void {
    if (!this.#isEnabled) return;
    const lifePeriodMs = watchdogPeriodMs(this.#environment, process.pid);
    if (lifePeriodMs !== null) this.#repeat(lifePeriodMs, () => "WATCHDOG=1");
    const periodMs = this.#extendPeriodMs;
    this.#repeat(periodMs, () => extensionNotice(this.#phase, periodMs));
  }

  /** Queues a notification with these sd_notify(3) assignments. */
  notify(...assignments: readonly string[]): void {
    this.#phase = phaseAfter(this.#phase, assignments);
    if (this.#isEnabled) void this.#queue(assignments);
  }

  /** Sends a `STATUS=` assignment, unless the service is stopping, which explains itself. */
  update(status: string): void {
    if (this.#phase !== "stopping") this.notify(status);
  }

  /** Reports that a reload is in progress, until the next `READY=1`. */
  notifyReloading(): void {
    // systemd requires the start time on the monotonic clock, which is also the clock of
    // `process.hrtime`.
    this.notify("RELOADING=1", `MONOTONIC_USEC=${process.hrtime.bigint() / 1000n}`);
  }

  /** Stops the periodic notifications, and waits up to `limitMs` for pending ones to be sent. */
  async settle(limitMs: number): Promise<void> {
    for (const timer of this.#timers) clearInterval(timer);
    const limit = new Promise<void>((resolve) => setTimeout(resolve, limitMs).unref());
    await Promise.race([this.#sending, limit]);
  }

  /**
   * Periodically sends the result of `notice`, unless it is null or the previous one is still in
   * flight.
   */
  #repeat(periodMs: number, notice: () => string | null): void {
    let isWaiting = false;
    const timer = setInterval(() => {
      const assignment = isWaiting ? null : notice();
      if (assignment === null) return;
      isWaiting = true;
      void this.#queue([assignment]).then(() => (isWaiting = false));
    }, periodMs);
    this.#timers.push(timer);
  }

  #queue(assignments: readonly string[]): Promise<void> {
    this.#sending = this.#sending.then(() => this.#send(assignments));
    return this.#sending;
  }

  async #send(assignments: readonly string[]): Promise<void> {
    const env = { ...process.env, ...this.#environment };
    try {
      await new Promise<void>((resolve, reject) => {
        execFile("systemd-notify", assignments, { env, timeout: SEND_LIMIT_MS }, (error) =>
          error === null ? resolve() : reject(error),
        );
      });
      this.#isFailing = false;
    } catch (error) {
      const msg = `could not notify the service manager: ${errorText(error)}`;
      if (!this.#isFailing) this.#log.warn?.("notice-failed", msg, { assignments });
      this.#isFailing = true;
    }
  }
}

const SEND_LIMIT_MS = 5000;
/**
 * Period of timeout extensions. Each one spawns a process, and start and stop timeouts are a minute
 * or more.
 */
const EXTEND_PERIOD_MS = 10_000;
