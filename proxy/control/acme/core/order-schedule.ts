/**
 * Decides when this edge orders which certificate from which CA.
 *
 * A replicated database has no locks, so each hostname has three candidate edges, ranked by
 * rendezvous hashing. The first one orders as soon as a certificate is due. The others wait, ask
 * the edges ahead of them, and order only if none of those is handling the hostname. Both sides of
 * a partition may order, and the replicated row then converges on one of the certificates.
 *
 * An attempt consists of that question, a DNS check and the order. Backoff and rate limits are kept
 * in memory. An edge tracks only the hostnames for which it is a candidate.
 */
import { assert } from "#base/errors.ts";
import type { Prng } from "#base/prng.ts";
import {
  defaultRenewalMs,
  dnsDelayMs,
  orderDelayMs,
  outageDelayMs,
  renewalInfoDelayMs,
  suggestedRenewalMs,
} from "./delays.ts";
import { Rendezvous } from "./rendezvous.ts";
import { StatusReporter } from "./status-reporter.ts";
import type {
  HostnameFacts,
  OrderFailure,
  OrderResult,
  RenewalInfo,
  Status,
  Task,
} from "./types.ts";

export interface OrderScheduleOptions {
  readonly self: string;
  /** Number of configured CAs. */
  readonly caCount: number;
  readonly retryMs: number;
  /** How long each candidate waits for the one ahead of it. */
  readonly takeoverMs: number;
  readonly ordersMax: number;
  readonly prng: Prng;
}

export class OrderSchedule {
  readonly #options: OrderScheduleOptions;
  readonly #entries = new Map<string, Entry>();
  /** The current outage or account-wide rate limit of each CA. */
  readonly #outages: ((Block & { readonly sinceMs: number }) | undefined)[] = [];
  readonly #running = { asking: 0, checking: 0, ordering: 0, retrying: 0, fetching: 0 };
  #rendezvous: Rendezvous;
  #tasks: Task[] = [];

  constructor(options: OrderScheduleOptions) {
    this.#options = options;
    this.#rendezvous = new Rendezvous([options.self]);
  }

  /** Sets the other live edges. The caller must then pass every hostname to `update` again. */
  setEdges(others: readonly string[]): void {
    this.#rendezvous = new Rendezvous([this.#options.self, ...others]);
  }

  candidatesFor(hostname: string): string[] {
    return this.#rendezvous.candidatesFor(hostname);
  }

  /** Returns whether `update` would have any effect for a hostname. */
  concerns(hostname: string): boolean {
    return this.#entries.has(hostname) || this.candidatesFor(hostname).includes(this.#options.self);
  }

  /** Returns whether the candidates behind this edge can leave a hostname to it. */
  isHandling(hostname: string, nowMs: number): boolean {
    const entry = this.#entries.get(hostname);
    if (entry === undefined || !entry.facts.isManaged) return false;
    // Another edge may be able to reach a CA that this one cannot.
    const blocks = this.#blocksOf(entry, nowMs);
    return !blocks.every(
      (block) => block?.failure.scope === "ca" && block.failure.retryAfterMs === 0,
    );
  }

  /** Records the replicated state of a hostname. */
  update(facts: HostnameFacts, nowMs: number): void {
    const { hostname, isManaged, certificate, status } = facts;
    const candidates = this.candidatesFor(hostname);
    const rank = candidates.indexOf(this.#options.self);
    const known = this.#entries.get(hostname);
    const isRelevant = rank >= 0 && (isManaged || certificate !== null || status !== null);
    if (!isRelevant && !isRunning(known)) return void this.#entries.delete(hostname);
    const entry = known ?? this.#createEntry(facts, nowMs);
    const before = entry.facts;
    this.#entries.set(hostname, entry);
    entry.facts = facts;
    entry.ahead = rank < 0 ? null : candidates.slice(0, rank);
    if (certificate?.at !== before.certificate?.at) {
      Object.assign(entry, newCertificateState());
      entry.reporter.reset();
      if (entry.step === "ready") entry.step = "idle";
    } else if (
      isRenewalRequested(facts) &&
      facts.renewalRequestedAtMs !== before.renewalRequestedAtMs
    ) {
      // The request overrides our own backoff, but not a wait that the CA has asked for.
      entry.retryAtMs = 0;
      entry.blocks = entry.blocks.map((block) => (block?.failure.retryAfterMs ? block : undefined));
    }
  }

  /** Returns the work that can start. O(tracked hostnames). */
  poll(nowMs: number): Task[] {
    for (const entry of this.#entries.values()) {
      if (this.#tasks.length >= TASKS_PER_POLL_MAX) break;
      if (!isRunning(entry)) this.#advance(entry, nowMs);
    }
    return this.#tasks.splice(0);
  }

  edgesAnswered(hostname: string, isHandled: boolean, nowMs: number): void {
    const entry = this.#finish(hostname, "asking");
    entry.askAtMs = isHandled ? nowMs + this.#takeoverDelayMs(entry) : null;
    if (!isHandled) entry.step = "unclaimed";
  }

  /** `problem` explains why the hostname does not point at the platform, or is null if it does. */
  dnsChecked(
    hostname: string,
    problem: { cause: string; reason: string } | null,
    nowMs: number,
  ): void {
    const entry = this.#finish(hostname, "checking");
    if (problem === null) {
      entry.step = "ready";
      entry.waitingSinceMs = null;
      return;
    }
    entry.waitingSinceMs ??= nowMs;
    entry.retryAtMs = nowMs + dnsDelayMs(nowMs - entry.waitingSinceMs, this.#options.retryMs);
    this.#report(entry, { state: "waiting-for-dns", reason: problem.reason }, problem.cause);
  }

  orderFinished(hostname: string, ca: number, result: OrderResult, nowMs: number): void {
    const entry = this.#finish(
      hostname,
      this.#entries.get(hostname)?.step === "retrying" ? "retrying" : "ordering",
    );
    const { retryMs, takeoverMs } = this.#options;
    if (result.kind !== "failed" || result.scope !== "ca") {
      // An order that was already in progress does not end a wait that the CA has asked for.
      const outage = this.#outages[ca];
      if (outage && (outage.failure.retryAfterMs === 0 || outage.untilMs <= nowMs))
        this.#outages[ca] = undefined;
    }
    if (result.kind === "failed") return this.#fail(entry, ca, result, nowMs);
    // The certificate has already been passed to `update`.
    if (entry.facts.certificate?.at !== entry.replacesAt) return;
    // Wait for our certificate or the other edge's, whose arrival resets these fields.
    entry.mayReplace = result.kind === "issued";
    entry.retryAtMs =
      nowMs + (result.kind === "issued" ? RENEWAL_GAP_RETRIES * retryMs : takeoverMs);
  }

  renewalInfoFetched(hostname: string, info: RenewalInfo | null, nowMs: number): void {
    const entry = this.#finish(hostname, "fetching");
    const { certificate } = entry.facts;
    // The certificate has changed during the request.
    if (certificate === null || entry.infoAtMs === 0) return;
    entry.infoAtMs = nowMs + renewalInfoDelayMs(info, this.#options.retryMs);
    if (info !== null) entry.suggestedAtMs = suggestedRenewalMs(certificate, info, entry.position);
  }

  #createEntry(facts: HostnameFacts, nowMs: number): Entry {
    const { prng, retryMs } = this.#options;
    const reporter = new StatusReporter();
    const entry: Entry = {
      facts,
      ahead: null,
      step: "idle",
      position: prng.next(),
      reporter,
      ...newCertificateState(),
    };
    const { status } = facts;
    if (status?.state === "waiting-for-dns") entry.waitingSinceMs = status.at;
    if (status?.state === "failed" || status?.state === "rate-limited") {
      // Continue the backoff, or every restart of an edge would retry all failing hostnames.
      entry.failingSinceMs = status.at;
      const delayMs = orderDelayMs(nowMs - status.at, retryMs);
      const isRequested = (facts.renewalRequestedAtMs ?? 0) > status.at;
      if (!isRequested)
        entry.retryAtMs =
          nowMs + Math.min(delayMs, RESUME_RETRIES_MAX * retryMs) * (0.5 + entry.position / 2);
    }
    return entry;
  }

  #advance(entry: Entry, nowMs: number): void {
    const { facts, ahead } = entry;
    const { hostname } = facts;
    if (ahead === null) return void this.#entries.delete(hostname);
    if (!facts.isManaged || nowMs < this.#dueAtMs(entry)) {
      entry.step = "idle";
      entry.askAtMs = null;
      if (ahead.length === 0) this.#maintain(entry, nowMs);
      return;
    }
    if (nowMs < entry.retryAtMs) return;
    if (ahead.length > 0 && entry.step === "idle") {
      entry.askAtMs ??= nowMs + this.#takeoverDelayMs(entry);
      if (nowMs >= entry.askAtMs)
        this.#start(entry, "asking", { kind: "ask-edges", hostname, edges: ahead });
      return;
    }
    const blocks = this.#blocksOf(entry, nowMs);
    const ca = blocks.indexOf(null);
    if (ca < 0) {
      entry.step = "idle";
      // A hostname that waits for DNS keeps that status, which is the one its owner can act on.
      if (entry.waitingSinceMs === null) this.#reportFailure(entry, (blocks[0] as Block).failure);
    } else if (entry.step === "ready") this.#order(entry, ca);
    else this.#start(entry, "checking", { kind: "check-dns", hostname });
  }

  #dueAtMs({ facts, suggestedAtMs }: Entry): number {
    const { certificate } = facts;
    if (certificate === null || isRenewalRequested(facts)) return 0;
    // A CA whose certificates are due on arrival must not cause a loop of orders.
    const earliestMs = certificate.at + RENEWAL_GAP_RETRIES * this.#options.retryMs;
    return Math.max(suggestedAtMs ?? defaultRenewalMs(certificate), earliestMs);
  }

  /** Keeps the status and the renewal time of a hostname that needs no order up to date. */
  #maintain(entry: Entry, nowMs: number): void {
    const { hostname, isManaged, certificate, status } = entry.facts;
    // The stored status is the cause, so that each late status from another edge is corrected once.
    const isSettled = status === null || (isManaged && status.state === "active");
    const cause = isSettled ? (status?.state ?? "") : String(status.at);
    if (isManaged) {
      this.#report(entry, { state: "active", reason: "" }, cause);
      const task: Task = { kind: "fetch-renewal-info", hostname };
      if (nowMs >= entry.infoAtMs && this.#start(entry, "fetching", task))
        entry.infoAtMs = Infinity;
      return;
    }
    this.#report(entry, null, cause);
    // The certificate is kept until it expires, so that publishing the hostname again needs no order.
    if (certificate === null || nowMs < Math.max(certificate.notAfterMs, entry.retryAtMs)) return;
    entry.retryAtMs = nowMs + this.#options.retryMs;
    this.#tasks.push({ kind: "remove-certificate", hostname });
  }

  #order(entry: Entry, ca: number): void {
    const { facts, failedValidations, mayReplace, failingSinceMs } = entry;
    const { hostname, certificate, status } = facts;
    const step = failingSinceMs === null ? "ordering" : "retrying";
    if (!this.#start(entry, step, { kind: "order", hostname, ca, failedValidations, mayReplace }))
      return;
    entry.replacesAt = certificate?.at;
    const isFirst = status === null || status.state === "waiting-for-dns";
    if (isFirst && certificate === null) this.#report(entry, { state: "ordering", reason: "" }, "");
  }

  #fail(entry: Entry, ca: number, failure: OrderFailure, nowMs: number): void {
    const { retryMs } = this.#options;
    if (failure.scope === "ca") {
      const before = this.#outages[ca];
      const sinceMs = before?.sinceMs ?? nowMs;
      const untilMs =
        nowMs + Math.max(failure.retryAfterMs, outageDelayMs(nowMs - sinceMs, retryMs));
      if (before?.failure.retryAfterMs && before.untilMs > untilMs) return;
      this.#outages[ca] = { failure, sinceMs, untilMs };
      return;
    }
    entry.failingSinceMs ??= nowMs;
    const { certificate } = entry.facts;
    // A renewal must get several more attempts before the certificate expires.
    const leftMs = certificate === null ? 0 : certificate.notAfterMs - nowMs;
    const mostMs = leftMs > 0 ? Math.max(leftMs / 4, RESUME_RETRIES_MAX * retryMs) : Infinity;
    const backoffMs = Math.min(orderDelayMs(nowMs - entry.failingSinceMs, retryMs), mostMs);
    const untilMs = nowMs + Math.max(failure.retryAfterMs, backoffMs);
    if (failure.scope === "hostname-at-ca") return void (entry.blocks[ca] = { failure, untilMs });
    entry.failedValidations += 1;
    entry.retryAtMs = untilMs;
    this.#reportFailure(entry, failure);
  }

  /** Returns, for each CA, what currently prevents an order for the hostname, or null. */
  #blocksOf(entry: Entry, nowMs: number): (Block | null)[] {
    return Array.from({ length: this.#options.caCount }, (_, ca) => {
      return (
        [entry.blocks[ca], this.#outages[ca]].find((one) => one && one.untilMs > nowMs) ?? null
      );
    });
  }

  #takeoverDelayMs({ ahead }: Entry): number {
    return (ahead?.length ?? 0) * this.#options.takeoverMs;
  }

  /** Starts a step if it has a free slot. Retries have their own slots, so they delay no first order. */
  #start(entry: Entry, step: RunningStep, task: Task): boolean {
    const isOrder = step === "ordering" || step === "retrying";
    if (this.#running[step] >= (isOrder ? this.#options.ordersMax : SLOTS[step])) return false;
    this.#running[step] += 1;
    entry.step = step;
    this.#tasks.push(task);
    return true;
  }

  #finish(hostname: string, step: RunningStep): Entry {
    const entry = this.#entries.get(hostname);
    assert(entry?.step === step, "a result belongs to the step that is running");
    this.#running[step] -= 1;
    entry.step = "idle";
    // Moving the entry to the end gives the others the next free slots.
    this.#entries.delete(hostname);
    this.#entries.set(hostname, entry);
    return entry;
  }

  #reportFailure(entry: Entry, { isRateLimit, reason, cause }: OrderFailure): void {
    this.#report(entry, { state: isRateLimit ? "rate-limited" : "failed", reason }, cause);
  }

  #report({ facts, reporter }: Entry, status: Status | null, cause: string): void {
    if (status !== null && !facts.isManaged) return;
    if (!reporter.report(status, cause, facts.status)) return;
    this.#tasks.push({ kind: "set-status", hostname: facts.hostname, status });
  }
}

type RunningStep = "asking" | "checking" | "ordering" | "retrying" | "fetching";

interface Block {
  readonly failure: OrderFailure;
  readonly untilMs: number;
}

interface Entry extends CertificateState {
  facts: HostnameFacts;
  /** The candidates that rank above this edge, or null if it is not a candidate. */
  ahead: readonly string[] | null;
  /** `unclaimed` follows the question to other edges, and `ready` follows the DNS check. */
  step: RunningStep | "idle" | "unclaimed" | "ready";
  /** A random number from 0 to 1, which spreads out the renewals and retries of hostnames. */
  readonly position: number;
  readonly reporter: StatusReporter;
  /** The `at` of the certificate that was current when the last order started. */
  replacesAt?: number | undefined;
}

/** State that starts over with each new certificate. */
interface CertificateState {
  retryAtMs: number;
  askAtMs: number | null;
  waitingSinceMs: number | null;
  failingSinceMs: number | null;
  failedValidations: number;
  /** The last failure at each CA that concerns only this hostname. */
  blocks: (Block | undefined)[];
  mayReplace: boolean;
  infoAtMs: number;
  suggestedAtMs: number | null;
}

function newCertificateState(): CertificateState {
  return {
    retryAtMs: 0,
    askAtMs: null,
    waitingSinceMs: null,
    failingSinceMs: null,
    failedValidations: 0,
    blocks: [],
    mayReplace: true,
    infoAtMs: 0,
    suggestedAtMs: null,
  };
}

function isRunning(entry: Entry | undefined): boolean {
  const step = entry?.step ?? "idle";
  return step !== "idle" && step !== "unclaimed" && step !== "ready";
}

function isRenewalRequested({ renewalRequestedAtMs, certificate }: HostnameFacts): boolean {
  return renewalRequestedAtMs !== null && renewalRequestedAtMs > (certificate?.at ?? 0);
}

const SLOTS = { asking: 64, checking: 64, fetching: 4 };
/** Spreads out the status writes when many hostnames are affected at the same time. */
const TASKS_PER_POLL_MAX = 100;
/** Minimum age of a certificate before it is renewed, in multiples of `retryMs`. */
const RENEWAL_GAP_RETRIES = 10;
/** Longest wait for a failing hostname that this edge has just taken on, in multiples of `retryMs`. */
const RESUME_RETRIES_MAX = 15;
