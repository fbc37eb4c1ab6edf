/**
 * Runs the background work of `[signer]` and `[renewal]` on the replica's thread. No failure here
 * stops the process, because an edge must keep serving. Failures are logged and retried.
 */
import { readFile } from "node:fs/promises";
import { clearCondition, raiseCondition, setCondition } from "#model/conditions/conditions.ts";
import { listEarlyCertificate } from "#model/conditions/expiry-log.ts";
import { backoffMs } from "#base/backoff.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { RenewalClock } from "#base/net/renewal-rule.ts";
import { ClockSteps } from "../../../certificates/clock-steps.ts";
import { Alarm } from "./alarm.ts";
import {
  currentSigners,
  isRemoval,
  isRenewalDue,
  renewCertificates,
  type RenewalSource,
} from "./host/renewal.ts";
import { readCertificate } from "./host/renewed-files.ts";
import type { EnrollmentOptions, SignerHost } from "./signer/signer-host.ts";

export class Enrollment {
  /** The signers from the last renewal, or the configured ones. */
  signers: readonly string[] = [];
  readonly #options: EnrollmentOptions;
  readonly #source: RenewalSource;
  readonly #stopping = new AbortController();
  readonly #alarm = new Alarm();
  readonly #clockSteps = new ClockSteps();
  readonly #tasks: Promise<void>[] = [];
  #signer: SignerHost | null = null;
  /** The addresses from the latest announcement of an unknown signer. A contact verifies them. */
  #announced: readonly string[] = [];

  constructor(options: EnrollmentOptions) {
    this.#options = options;
    this.#source = { ...options.config, stateFolder: options.stateFolder };
  }

  /** Resolves after the signer's first attempt to listen, if this host is a signer. */
  async start(): Promise<void> {
    const { signer, renewal } = this.#options.config;
    const { signal } = this.#stopping;
    if (signer !== undefined) {
      this.#signer = new (await import("./signer/signer-host.ts")).SignerHost(
        signer,
        this.#options,
      );
      await this.#signer.listen();
      this.#tasks.push(this.#signer.run(signal));
    }
    this.signers = renewal?.signers ?? [];
    if (renewal !== undefined) this.#tasks.push(this.#keepRenewing(signal));
  }

  /** Contacts a signer soon, which also updates the lists of signers and members. */
  contactSigner(): void {
    this.#alarm.ring();
  }

  /** Handles addresses at which a signer or a member has announced a signer. */
  meetSigners(addresses: readonly string[]): void {
    this.#signer?.meet(addresses);
    const unknown = addresses.filter((address) => !this.signers.includes(address));
    if (unknown.length === 0) return;
    this.#announced = unknown;
    this.contactSigner();
  }

  /** Resolves once the signer's port is free and no certificate is being written. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    await Promise.all(this.#tasks);
  }

  /**
   * Contacts a signer long before a renewal is due, to learn about new signers and CAs while the known
   * ones still work. A host that is isolated or shares its name does so every minute, to find out whether
   * it has been removed or replaced.
   */
  async #keepRenewing(signal: AbortSignal): Promise<void> {
    const { log } = this.#options;
    const backoff = { firstMs: RETRY_FIRST_MS, maxMs: CONTACT_INTERVAL_MS };
    let failures = 0;
    while (!signal.aborted) {
      const signers = this.#announced;
      const isDone = await attemptRenewal(this.#source, {
        log,
        nowMs: Date.now(),
        isClockDisputed: this.#options.isClockDisputed,
        signal,
        signers,
      });
      if (!isDone) await this.#options.onRenewalFailed?.();
      await this.#checkUplinkStart();
      if (isDone && this.#announced === signers) this.#announced = [];
      // A file that cannot be read has just failed the renewal too, which is logged.
      this.signers = await currentSigners(this.#source).catch(() => this.signers);
      const delayMs = isDone ? await this.#contactIntervalMs() : backoffMs(failures, backoff);
      failures = isDone ? 0 : failures + 1;
      // The jitter spreads out hosts that were started together.
      if (!(await this.#pause(delayMs * (0.5 + Math.random() / 2), isDone, signal))) continue;
      failures = 0;
      await new Alarm().wait(Math.random() * CONTACT_SPREAD_MS, signal);
    }
  }

  /** Certificates stay due while another host's clock is wrong, and its correction causes no event here. */
  async #contactIntervalMs(): Promise<number> {
    // The next attempt reports a file that cannot be read.
    const isDue = await isRenewalDue(this.#source, { nowMs: Date.now() }).catch(() => true);
    return isDue ? ISOLATED_INTERVAL_MS : CONTACT_INTERVAL_MS;
  }

  /** Waits for the next attempt. Returns true if the alarm, a new date or a suspension has ended the wait. */
  async #pause(delayMs: number, isDone: boolean, signal: AbortSignal): Promise<boolean> {
    const failedWith = isDone ? null : await this.#readCertificate();
    for (let waitedMs = 0; waitedMs < delayMs && !signal.aborted; waitedMs += POLL_MS) {
      if ((await this.#alarm.wait(POLL_MS, signal)) || this.#clockSteps.hasStepped()) return true;
      // If a command has renewed the certificates meanwhile, the next attempt clears the condition.
      if (!isDone && failedWith !== (await this.#readCertificate())) break;
      // After a failure, the backoff applies instead.
      if (signal.aborted || !isDone || (waitedMs + POLL_MS) % ISOLATED_INTERVAL_MS > 0) continue;
      const { isolation, namesake } = this.#options.replica.status() as Record<string, unknown>;
      if (isolation || namesake) break;
    }
    return false;
  }

  /** Reports an uplink certificate that is not valid yet. The replica checks the gossip certificates. */
  async #checkUplinkStart(): Promise<void> {
    const file = this.#source.uplink?.cert_file;
    if (file === undefined) return;
    // The renewal has just reported a file that cannot be read.
    const certificate = await readCertificate(file).catch(() => null);
    const notBeforeMs = certificate?.validFromDate.getTime() ?? 0;
    listEarlyCertificate(this.#options.log, file, notBeforeMs, Date.now());
  }

  /** Returns null if the file cannot be read, which a renewal reports. */
  #readCertificate(): Promise<string | null> {
    const { uplink, gossip } = this.#source;
    return readFile((uplink ?? gossip.tls)?.cert_file ?? "", "utf8").catch(() => null);
  }
}

/**
 * Makes one renewal attempt, logs its outcome and returns whether it succeeded. A failure is an alert
 * if the certificates are due or the host has been removed, and a warning otherwise.
 */
export async function attemptRenewal(
  config: RenewalSource,
  options: RenewalClock & { log: Logger; signal: AbortSignal; signers?: readonly string[] },
): Promise<boolean> {
  const { log, signal } = options;
  // If the certificates cannot be read, the failure needs attention too.
  let isDue = true;
  const kind = config.uplink === undefined ? "gossip" : "uplink";
  try {
    isDue = await isRenewalDue(config, options);
    const { signer, replaced: files } = await renewCertificates(config, options);
    if (files.length > 0) {
      const text = `installed new ${kind} certificates or CAs from the signer at ${signer}`;
      log.info?.("certificate-renewed", text, { signer, files });
    }
    clearCondition(log, "signer-unreachable");
    clearCondition(log, "certificate-renewal-failed");
    return true;
  } catch (error) {
    if (signal.aborted) return false;
    const reason = errorText(error).replaceAll("\n", "; ");
    const isUrgent = isDue || isRemoval(error);
    const text = isUrgent
      ? `the ${kind} certificates cannot be renewed: ${reason}`
      : `the ${kind} certificates are not due yet, but a renewal would fail: ${reason}`;
    setCondition(log, "signer-unreachable", isUrgent ? null : text);
    if (isUrgent) raiseCondition(log, "certificate-renewal-failed", text);
    else log.warn?.("signer-unreachable", text);
    return false;
  }
}

const CONTACT_INTERVAL_MS = 3_600_000;
const ISOLATED_INTERVAL_MS = 60_000;
/** An operator who has run the remedy or set the clock expects a prompt effect. */
const POLL_MS = 2_000;
const RETRY_FIRST_MS = 10_000;
/** A new signer announces itself to all hosts at once, and accepts 200 connections per second. */
const CONTACT_SPREAD_MS = 3_000;
