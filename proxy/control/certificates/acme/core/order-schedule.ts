/**
 * Decides when this edge orders which certificate from which CA.
 *
 * A replicated database has no locks, so each hostname has three candidate edges, ranked by
 * rendezvous hashing. The first one orders as soon as a certificate is due. The others wait, ask
 * the edges ahead of them, and order only if none of those is handling the hostname. Both sides of
 * a partition may order, and the replicated row then converges on one of the certificates.
 *
 * An attempt consists of that question, a DNS check and the order (see `entry-state.ts`). Apps share the slots for each step
 * and have a budget of new orders, so one app cannot delay another. Backoff and rate limits are kept
 * in memory. An edge tracks only the hostnames for which it is a candidate.
 *
 * Every wait uses the monotonic `nowMs`. Only validity periods and stored times are compared with the wall
 * clock `wallMs`, so a suspension or a step of that clock can make a certificate due, but prolongs no wait.
 */
import { assert } from "#base/errors.ts";
import type { Prng } from "#base/prng.ts";
import { APP_LIMIT_REASON, AppBudgets } from "./app-budgets.ts";
import { type Block, CaBlocks } from "./ca-blocks.ts";
import {
  dnsDelayMs,
  orderDelayMs,
  outageDelayMs,
  renewalInfoDelayMs,
  requestedWaitMs,
  suggestedRenewalMs,
} from "./delays.ts";
import { DnsFindings, hasFailedLookup } from "./dns-findings.ts";
import { DnsWatch, doubtAbout } from "./dns-watch.ts";
import { EntryAgenda } from "./entry-agenda.ts";
import { IDLE, isRunning, type RunningState, type RunningStep } from "./entry-state.ts";
import { FairSlots } from "./fair-slots.ts";
import { Rendezvous } from "./rendezvous.ts";
import {
  createEntry,
  deadlinesOf,
  type Entry,
  hasUsableCertificate,
  isDue,
  isNewOrder,
  isRenewalRequested,
  needsBudget,
  RENEWAL_GAP_RETRIES,
  RESUME_RETRIES_MAX,
  startOver,
} from "./schedule-entry.ts";
import { createSlots } from "./step-slots.ts";
import type {
  DnsProblem,
  DnsRecords,
  DnsTask,
  FailureOrigin,
  HostnameFacts,
  OrderFailure,
  OrderResult,
  RenewalInfo,
  Status,
  Task,
} from "./types.ts";

interface OrderScheduleOptions {
  readonly self: string;
  /** Number of configured CAs. */
  readonly caCount: number;
  readonly retryMs: number;
  /** How long each candidate waits for the one ahead of it. */
  readonly takeoverMs: number;
  readonly ordersMax: number;
  /** New orders per app in three hours, or 0 for no limit. */
  readonly appOrdersMax: number;
  readonly prng: Prng;
}

export class OrderSchedule {
  readonly #options: OrderScheduleOptions;
  readonly #entries = new Map<string, Entry>();
  readonly #agenda = new EntryAgenda();
  #lastOrder = 0;
  /** The reason why the entry that is being advanced cannot start its next step, unless that is a time. */
  #obstacle: "slot" | "block" | null = null;
  readonly #cas: readonly CaBlocks[];
  readonly #slots: Readonly<Record<RunningStep, FairSlots>>;
  readonly #budgets: AppBudgets;
  /**
   * Limits how often a failing hostname's backoff is skipped, by a request or by publishing the hostname
   * again. Each of those orders uses the budget that it shares with its app's other hostnames.
   */
  readonly #restarts = new AppBudgets(RESTARTS_MAX);
  readonly #dnsWatch = new DnsWatch();
  readonly #findings: DnsFindings;
  /** Number of hostnames whose DNS records are being checked repeatedly. */
  #waitingCount = 0;
  /** The last hostname that each app has added since the previous poll. */
  readonly #newest = new Map<string, Entry>();
  /** The wall clock at the latest poll. */
  #wallMs = 0;
  #edgeCount = 1;
  #rendezvous: Rendezvous;
  #tasks: Task[] = [];

  constructor(options: OrderScheduleOptions) {
    this.#options = options;
    this.#rendezvous = new Rendezvous([options.self]);
    this.#cas = Array.from({ length: options.caCount }, () => new CaBlocks(options.retryMs));
    this.#budgets = new AppBudgets(options.appOrdersMax);
    this.#findings = new DnsFindings(options.retryMs);
    this.#slots = createSlots(options.ordersMax);
  }

  /** Sets the other live edges. The caller must then pass every hostname to `update` again. */
  setEdges(others: readonly string[]): void {
    this.#rendezvous = new Rendezvous([this.#options.self, ...others]);
    this.#edgeCount = others.length + 1;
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
    // Another edge may have the DNS provider's secret.
    if (entry.watch.lastCause === "dns-secret") return false;
    // Another edge would need a new order, and possibly a second certificate.
    const graceMs = RESUME_RETRIES_MAX * this.#options.retryMs;
    if (entry.attempts.wasInterruptedWithin(graceMs, nowMs)) return true;
    // Another edge may be able to reach a CA that this one cannot.
    const blocks = this.#blocksOf(entry, nowMs);
    return !blocks.every(
      (block) => block?.failure.scope === "ca" && block.failure.retryAfterMs === 0,
    );
  }

  /** Records the replicated state of a hostname. */
  update(facts: HostnameFacts, nowMs: number, wallMs: number): void {
    const { hostname, isManaged, certificate, status } = facts;
    const candidates = this.candidatesFor(hostname);
    const rank = candidates.indexOf(this.#options.self);
    const known = this.#entries.get(hostname);
    const isRelevant = rank >= 0 && (isManaged || certificate !== null || status !== null);
    if (!isRelevant && !isRunning(known?.state ?? IDLE)) return known && this.#delete(known);
    const entry = known ?? createEntry(facts, this.#options, nowMs, wallMs);
    if (known === undefined) {
      entry.order = ++this.#lastOrder;
      this.#newest.set(facts.app, entry);
    }
    this.#agenda.wake(entry);
    const before = entry.facts;
    this.#entries.set(hostname, entry);
    entry.facts = facts;
    entry.ahead = rank < 0 ? null : candidates.slice(0, rank);
    if (certificate?.at !== before.certificate?.at) {
      startOver(entry, this.#options.retryMs, nowMs, wallMs);
    } else if (
      isRenewalRequested(facts) &&
      facts.renewalRequestedAtMs !== before.renewalRequestedAtMs
    ) {
      const isFree = entry.watch.isPrompted || !entry.attempts.hasFailed;
      if (!isFree && this.#restarts.withdraw(hostname, 1, nowMs) > 0) return;
      entry.watch.isPrompted = true;
      entry.attempts.endBackoff();
    }
  }

  /** The earliest time at which `poll` may return work, unless another method is called first. */
  get dueMs(): number {
    return this.#agenda.dueMs;
  }

  /** Returns the work that can start. It skips the hostnames that only wait for a later time. */
  poll(nowMs: number, wallMs: number): Task[] {
    this.#wallMs = wallMs;
    this.#budgets.prune(nowMs);
    this.#restarts.prune(nowMs);
    const share = new FairSlots(TASKS_PER_POLL_MAX);
    this.#waitingCount = this.#agenda.tally().waiting;
    const advance = (entry: Entry): void => {
      const { app } = entry.facts;
      if (isRunning(entry.state)) return this.#agenda.sleep(entry, Infinity);
      if (!share.isAvailable(app)) return;
      const before = this.#tasks.length;
      const wasIdle = entry.state.name === "idle";
      this.#obstacle = null;
      this.#advance(entry, nowMs);
      if (this.#tasks.length > before) share.acquire(app);
      else if (wasIdle) this.#sleep(entry, nowMs);
    };
    const unchecked: Entry[] = [];
    for (const entry of this.#agenda.listDue(nowMs, wallMs)) {
      if (entry.facts.status === null && entry.state.name !== "ready") unchecked.push(entry);
      else advance(entry);
    }
    // The newest come first, so that an import of unresponsive domains does not delay later hostnames.
    for (const entry of unchecked.toReversed()) advance(entry);
    this.#newest.clear();
    return this.#tasks.splice(0);
  }

  /** Counts the hostnames that this edge has failed to get a certificate for, by where the cause lies. */
  countFailing(): Record<FailureOrigin, number> {
    const { platform, hostname, app_limit } = this.#agenda.tally();
    return { platform, hostname, app_limit };
  }

  /** Responds to another edge's request for one order of an app: 0 if granted, otherwise the wait. */
  grantOrder(app: string, requestId: string, nowMs: number): number {
    return this.#budgets.respond(app, requestId, nowMs);
  }

  /** `waitMs` is the keeper's response, or null if it is unreachable or predates budgets. */
  budgetAnswered(app: string, waitMs: number | null, nowMs: number): void {
    // Every edge may be in this situation, so each one then allows only its fraction of the limit.
    const resultMs = waitMs ?? this.#budgets.withdraw(app, this.#edgeCount, nowMs);
    this.#budgets.finishRequest(app, resultMs, nowMs);
    this.#agenda.wakeBlocked();
  }

  edgesAnswered(hostname: string, isHandled: boolean, nowMs: number): void {
    const { entry } = this.#finish(hostname, "asking");
    entry.attempts.takeoverAtMs = isHandled ? nowMs + this.#takeoverDelayMs(entry) : null;
    if (!isHandled) entry.state = { name: "unclaimed" };
  }

  /** `problem` is null if the hostname can be validated. `records` is null unless the task needs them. */
  dnsChecked(
    hostname: string,
    problem: DnsProblem | null,
    nowMs: number,
    records: DnsRecords | null = null,
  ): void {
    const { entry, purpose, startedAtMs } = this.#finish(hostname, "looking-up");
    const { attempts } = entry;
    if (hasFailedLookup(problem?.findings) || records?.fingerprint === null)
      entry.nextLookupStep = "rechecking";
    else entry.nextLookupStep = nowMs - startedAtMs >= SLOW_LOOKUP_MS ? "checking-slowly" : null;
    if (purpose === "inspect") return this.#inspected(entry, problem, nowMs);
    if (purpose === "watch") {
      attempts.watchAtMs = nowMs + this.#dnsDelayMs(entry, nowMs);
      if (records === null || !attempts.isFailing) return;
      if (!this.#dnsWatch.observe(hostname, entry.watch, records, nowMs)) return;
      // The CA may still have the old records in its cache, so the next retries must follow soon.
      if (entry.watch.isPrompted) attempts.sinceMs.failure = nowMs;
      return attempts.endBackoff();
    }
    entry.watch.records = records;
    if (problem !== null) return this.#waitForDns(entry, problem, nowMs);
    entry.state = { name: "ready", hasRecords: purpose === "check-and-read" };
    // A hostname that `#admit` has postponed keeps the time since which it has waited.
    if (typeof records?.unverified !== "string" || attempts.isFailing) attempts.sinceMs.dns = null;
  }

  /** Ends a DNS check without a result, and treats the hostname as unmanaged until its next `update`. */
  suspend(hostname: string): void {
    const { entry } = this.#finish(hostname, "looking-up");
    entry.facts = { ...entry.facts, isManaged: false };
  }

  orderFinished(hostname: string, ca: number, result: OrderResult, nowMs: number): void {
    const { entry, slot, isCharged, replacesAt } = this.#finish(hostname, "ordering");
    const { retryMs, takeoverMs } = this.#options;
    this.#cas[ca]?.record(result, nowMs);
    this.#agenda.wakeBlocked();
    this.#dnsWatch.record(entry.watch, result);
    const order = result.kind === "failed" ? result.order : "spent";
    if (isCharged && order === "none") this.#budgets.addCredit(slot.app, 1, nowMs);
    entry.attempts.setResumable(ca, order === "resumable", nowMs);
    if (result.kind === "failed") return this.#fail(entry, ca, result, nowMs);
    // The certificate has already been passed to `update`.
    if (entry.facts.certificate?.at !== replacesAt) return;
    // Wait for our certificate or the other edge's, whose arrival resets these fields.
    entry.renewal.mayReplace = result.kind === "issued";
    entry.attempts.retryAtMs =
      nowMs + (result.kind === "issued" ? RENEWAL_GAP_RETRIES * retryMs : takeoverMs);
  }

  renewalInfoFetched(hostname: string, info: RenewalInfo | null, nowMs: number): void {
    const { entry, renewal } = this.#finish(hostname, "fetching");
    const { certificate } = entry.facts;
    // The certificate has changed during the request.
    if (certificate === null || renewal !== entry.renewal) return;
    renewal.fetchAtMs = nowMs + renewalInfoDelayMs(info, this.#options.retryMs);
    if (info !== null)
      renewal.suggestedAtMs = suggestedRenewalMs(certificate, info, entry.position);
  }

  /** Lets an idle entry that has just started nothing sleep until the next time that concerns it. */
  #sleep(entry: Entry, nowMs: number): void {
    if (this.#obstacle === "slot") return;
    const isBlocked = this.#obstacle === "block";
    const times = deadlinesOf(entry, nowMs, this.#wallMs);
    times.push(this.#findings.nextInspectionMs(entry));
    if (isBlocked) {
      times.push(this.#budgets.exhaustedUntilMs(entry.facts.app));
      for (const block of this.#blocksOf(entry, nowMs)) times.push(block?.untilMs ?? 0);
    }
    const untilMs = Math.min(nowMs + SLEEP_MAX_MS, ...times.filter((atMs) => atMs > nowMs));
    this.#agenda.sleep(entry, untilMs, { isBlocked });
  }

  #delete(entry: Entry): void {
    this.#entries.delete(entry.facts.hostname);
    this.#agenda.delete(entry);
  }

  #advance(entry: Entry, nowMs: number): void {
    const { facts, ahead, attempts } = entry;
    const { hostname, app } = facts;
    if (ahead === null) return this.#delete(entry);
    if (!facts.isManaged || !isDue(entry, nowMs, this.#wallMs)) {
      entry.state = IDLE;
      attempts.takeoverAtMs = null;
      if (ahead.length === 0) this.#maintain(entry, nowMs);
      return;
    }
    if (nowMs < attempts.retryAtMs) return this.#watch(entry, nowMs);
    if (ahead.length > 0 && entry.state.name === "idle") {
      attempts.takeoverAtMs ??= nowMs + this.#takeoverDelayMs(entry);
      if (nowMs < attempts.takeoverAtMs) return;
      const slot = { step: "asking", app } as const;
      this.#start(entry, { name: "asking", slot }, { kind: "ask-edges", hostname, edges: ahead });
      return;
    }
    const blocks = this.#blocksOf(entry, nowMs);
    const ca = blocks.indexOf(null);
    // From here on, only a block or a lack of slots keeps an idle entry from starting a task.
    this.#obstacle = "block";
    if (ca < 0) {
      entry.state = IDLE;
      // A hostname that waits for DNS keeps that status, which is the one its owner can act on.
      if (!attempts.isWaitingForDns) this.#reportFailure(entry, (blocks[0] as Block).failure);
      if (entry.watch.lastCause === "caa") this.#watch(entry, nowMs);
    } else if (needsBudget(entry, ca, this.#wallMs) && this.#budgets.isExhausted(app, nowMs)) {
      // The checks continue, so that the status stops reporting records that have been corrected.
      if (attempts.isWaitingForDns && facts.status?.problems) this.#lookUp(entry, "check", nowMs);
      else this.#waitForBudget(entry);
    } else {
      // The first failure can occur while this hostname waits for a slot.
      const needsRecords = this.#dnsWatch.isActive || attempts.isFailing;
      if (entry.state.name === "ready" && (entry.state.hasRecords || !needsRecords))
        this.#order(entry, ca, nowMs);
      else this.#lookUp(entry, needsRecords ? "check-and-read" : "check", nowMs);
    }
  }

  /** Looks for a change of DNS during the backoff after a failed validation. */
  #watch(entry: Entry, nowMs: number): void {
    const { attempts } = entry;
    const isResponsible = entry.ahead?.length === 0 || entry.watch.lastCause !== null;
    const isBackingOff = attempts.isFailing && !attempts.isWaitingForDns;
    if (isResponsible && isBackingOff && nowMs >= attempts.watchAtMs)
      this.#lookUp(entry, "watch", nowMs);
  }

  #lookUp(entry: Entry, purpose: DnsTask["purpose"], nowMs: number): void {
    const { hostname, app, status } = entry.facts;
    const task: Task = {
      kind: "check-dns",
      hostname,
      purpose,
      needsCaa: entry.watch.lastCause === "caa",
      hasCertificate: hasUsableCertificate(entry, this.#wallMs),
    };
    const isImported = status === null && this.#newest.get(app) !== entry;
    const check = isImported ? "importing" : "checking";
    const usual = purpose === "watch" || purpose === "inspect" ? "watching" : check;
    const slot = { step: entry.nextLookupStep ?? usual, app };
    this.#start(entry, { name: "looking-up", slot, purpose, startedAtMs: nowMs }, task);
  }

  /** Reports new DNS findings. They do not change the state or the reason. */
  #inspected(entry: Entry, problem: DnsProblem | null, nowMs: number): void {
    const problems = problem?.findings ?? [];
    if (this.#findings.inspected(entry, problems, nowMs))
      this.#report(entry, { state: "active", reason: "", problems }, "", true);
  }

  /** Keeps the status and the renewal time of a hostname that needs no order up to date. */
  #maintain(entry: Entry, nowMs: number): void {
    const { hostname, app, isManaged, certificate, status } = entry.facts;
    // The stored status is the cause, so that each late status from another edge is corrected once.
    const isSettled = status === null || (isManaged && status.state === "active");
    const cause = isSettled ? (status?.state ?? "") : String(status.at);
    if (isManaged) {
      this.#report(entry, { state: "active", reason: "" }, cause);
      // A hostname that is published again reuses its certificate, wherever it points now.
      if (status === null) {
        entry.findings.inspectedAtMs = -Infinity;
        entry.findings.written = null;
      }
      const { renewal } = entry;
      if (nowMs >= renewal.fetchAtMs) {
        const state = { name: "fetching", slot: { step: "fetching", app }, renewal } as const;
        if (this.#start(entry, state, { kind: "fetch-renewal-info", hostname })) return;
      }
      if (status?.state === "active" && nowMs >= this.#findings.nextInspectionMs(entry))
        this.#lookUp(entry, "inspect", nowMs);
      return;
    }
    this.#report(entry, null, cause);
    // The certificate is kept until it expires, so that publishing the hostname again needs no order.
    // One from staging is not, because it would hide a wildcard certificate.
    if (
      certificate === null ||
      hasUsableCertificate(entry, this.#wallMs) ||
      nowMs < entry.attempts.retryAtMs
    )
      return;
    entry.attempts.retryAtMs = nowMs + this.#options.retryMs;
    this.#tasks.push({ kind: "remove-certificate", hostname });
  }

  #waitForDns(entry: Entry, { cause, reason, findings }: DnsProblem, nowMs: number): void {
    const { attempts } = entry;
    attempts.failureOrigin = entry.facts.certificate === null ? null : "hostname";
    attempts.sinceMs.dns ??= nowMs;
    attempts.retryAtMs = nowMs + this.#dnsDelayMs(entry, nowMs);
    const isNew = findings !== undefined && this.#findings.admitWrite(entry, findings, nowMs);
    this.#report(entry, { state: "waiting-for-dns", reason, problems: findings }, cause, isNew);
  }

  #dnsDelayMs({ attempts: { sinceMs } }: Entry, nowMs: number): number {
    const waitingForMs = nowMs - (sinceMs.dns ?? sinceMs.failure ?? nowMs);
    return dnsDelayMs(waitingForMs, this.#waitingCount, this.#options.retryMs);
  }

  /** Returns whether a new order may be placed although others have failed, and otherwise postpones it. */
  #admit(entry: Entry, nowMs: number): boolean {
    const { attempts } = entry;
    const isRetry = attempts.isFailing;
    const waitMs = attempts.hasFailed ? 0 : this.#restarts.waitMs(entry.facts.hostname, 1, nowMs);
    if (waitMs > 0) {
      entry.state = IDLE;
      attempts.retryAtMs = nowMs + waitMs;
      const reason = "several orders for this hostname have failed, so the next one is delayed";
      this.#report(entry, { state: "rate-limited", reason, isTransient: true }, "restarts");
      return false;
    }
    if (this.#dnsWatch.admit(entry.watch, isRetry, this.#edgeCount, nowMs)) return true;
    entry.state = IDLE;
    // After a failure, the status keeps the CA's reason, and the watch continues.
    if (isRetry) attempts.retryAtMs = nowMs + RESUME_RETRIES_MAX * this.#options.retryMs;
    else this.#waitForDns(entry, doubtAbout(entry.facts.hostname, entry.watch.records), nowMs);
    return false;
  }

  #waitForBudget(entry: Entry): void {
    entry.state = IDLE;
    // An earlier failure stays in the status. It is more useful, and alternating would write rows.
    if (entry.attempts.isWaitingForDns || entry.attempts.isFailing) return;
    entry.attempts.failureOrigin = "app_limit";
    const reason =
      `${APP_LIMIT_REASON} of ${this.#options.appOrdersMax} new certificate` +
      " orders in three hours, so this order is delayed";
    this.#report(entry, { state: "rate-limited", reason, isTransient: true }, "app-limit");
  }

  /** Returns whether an app has a credit for one order, and requests one if it has none. */
  #obtainCredit({ app, hostname }: HostnameFacts, nowMs: number): boolean {
    const budgets = this.#budgets;
    if (!budgets.hasCredit(app) && budgets.startRequest(app, nowMs)) {
      const { self } = this.#options;
      const [keeper = self] = this.candidatesFor(app);
      if (keeper === self) this.budgetAnswered(app, budgets.withdraw(app, 1, nowMs), nowMs);
      else this.#tasks.push({ kind: "request-budget", hostname, app, keeper });
    }
    return budgets.hasCredit(app);
  }

  #order(entry: Entry, ca: number, nowMs: number): void {
    const { facts, attempts } = entry;
    const { failedValidations } = attempts;
    const { mayReplace } = entry.renewal;
    const { hostname, app, certificate, status } = facts;
    // Retries and hostnames whose lookup has failed have their own slots, so they delay no first order.
    const isFresh = !attempts.hasFailed && entry.watch.records?.fingerprint !== null;
    const step = isFresh ? "ordering" : "retrying";
    if (!this.#slots[step].isAvailable(app)) return;
    const isCharged = needsBudget(entry, ca, this.#wallMs);
    if (isCharged) {
      if (!this.#obtainCredit(facts, nowMs) || !this.#admit(entry, nowMs)) return;
      this.#budgets.addCredit(app, -1, nowMs);
    }
    attempts.sinceMs.dns = null;
    const state = {
      name: "ordering",
      slot: { step, app },
      isCharged,
      replacesAt: certificate?.at,
    } as const;
    this.#start(entry, state, { kind: "order", hostname, ca, failedValidations, mayReplace });
    const isFirst = status === null || status.state === "waiting-for-dns";
    if (isFirst && certificate === null) this.#report(entry, { state: "ordering", reason: "" }, "");
  }

  #fail(entry: Entry, ca: number, failure: OrderFailure, nowMs: number): void {
    const { attempts } = entry;
    const { scope, cause, isOutage } = failure;
    attempts.failureOrigin = originOf(failure);
    // A renewal that the limit on new orders has rejected is not exempt, so it must wait by itself.
    if (scope === "ca" || (scope === "new-orders" && isNewOrder(entry, ca))) return;
    if (failure.order === "spent" && !attempts.hasFailed)
      this.#restarts.withdraw(entry.facts.hostname, 1, nowMs);
    const backoffMs = this.#backoffMs(entry, failure, nowMs);
    const untilMs = nowMs + Math.max(requestedWaitMs(failure), backoffMs);
    // ZeroSSL keeps validating a hostname that it cannot reach, so a timeout also changes the type.
    const isTimedOut = cause === "validation-timeout" && failure.order === "spent";
    if (isTimedOut || (scope === "hostname" && !isOutage)) attempts.failedValidations += 1;
    if (scope !== "hostname") return attempts.block(ca, { failure, untilMs });
    attempts.retryAtMs = untilMs;
    this.#reportFailure(entry, failure);
  }

  #backoffMs(entry: Entry, { scope, isOutage, order }: OrderFailure, nowMs: number): number {
    const { attempts } = entry;
    const { retryMs } = this.#options;
    if (isOutage || scope === "new-orders") {
      attempts.sinceMs.outage ??= nowMs;
      const delayMs = outageDelayMs(nowMs - attempts.sinceMs.outage, retryMs);
      // A new order counts towards rate limits, which a resumed one does not.
      return order === "spent" ? Math.max(delayMs, retryMs) : delayMs;
    }
    attempts.sinceMs.failure ??= nowMs;
    const { certificate } = entry.facts;
    // A renewal must get several more attempts before the certificate expires.
    const leftMs = certificate === null ? 0 : certificate.notAfterMs - this.#wallMs;
    const mostMs = leftMs > 0 ? Math.max(leftMs / 4, RESUME_RETRIES_MAX * retryMs) : Infinity;
    return Math.min(orderDelayMs(nowMs - attempts.sinceMs.failure, retryMs), mostMs);
  }

  /** Returns, for each CA, the block that prevents an order for the hostname, or null. */
  #blocksOf(entry: Entry, nowMs: number): (Block | null)[] {
    return this.#cas.map(
      (shared, ca) =>
        entry.attempts.activeBlock(ca, nowMs) ?? shared.find(isNewOrder(entry, ca), nowMs),
    );
  }

  #takeoverDelayMs({ ahead }: Entry): number {
    return (ahead?.length ?? 0) * this.#options.takeoverMs;
  }

  /** Enters a running state and starts its task, unless its slot is unavailable. */
  #start(entry: Entry, state: RunningState, task: Task): boolean {
    if (!this.#slots[state.slot.step].acquire(state.slot.app)) {
      this.#obstacle = "slot";
      return false;
    }
    entry.state = state;
    this.#tasks.push(task);
    return true;
  }

  /** Makes a hostname idle, and returns its entry with the fields of the state that has ended. */
  #finish<Name extends RunningState["name"]>(hostname: string, name: Name) {
    const entry = this.#entries.get(hostname);
    assert(entry?.state.name === name, "a result belongs to the task that is running");
    const state = entry.state as Extract<RunningState, { name: Name }>;
    this.#slots[state.slot.step].release(state.slot.app);
    this.#agenda.wake(entry);
    entry.state = IDLE;
    // Moving the entry to the end gives the others the next free slots.
    entry.order = ++this.#lastOrder;
    return { ...state, entry };
  }

  #reportFailure(entry: Entry, failure: OrderFailure): void {
    const { isRateLimit, reason, cause } = failure;
    entry.attempts.failureOrigin = originOf(failure);
    const isTransient =
      failure.isOutage || failure.scope === "ca" || failure.scope === "new-orders";
    this.#report(
      entry,
      { state: isRateLimit ? "rate-limited" : "failed", reason, isTransient },
      cause,
    );
  }

  #report({ facts, reporter }: Entry, status: Status | null, cause: string, isNew = false): void {
    if (status !== null && !facts.isManaged) return;
    if (!reporter.report(status, cause, facts.status) && !isNew) return;
    this.#tasks.push({ kind: "set-status", hostname: facts.hostname, status });
  }
}

function originOf({ scope, cause, isOutage }: OrderFailure): FailureOrigin {
  const isShared = scope === "ca" || scope === "new-orders";
  // A hostname that the CA cannot reach can also cause a timeout.
  const isOurs = cause === "dns-command" || (isOutage && cause !== "validation-timeout");
  return isShared || isOurs ? "platform" : "hostname";
}

/** Spreads out the status writes when many hostnames are affected at the same time. One app has half. */
const TASKS_PER_POLL_MAX = 200;
/** Restarts of one hostname's backoff in three hours. Let's Encrypt also allows a burst of five failures. */
const RESTARTS_MAX = 5;
/** Limits the time for which the agenda stores the alarm of an entry that was woken early or deleted. */
const SLEEP_MAX_MS = 3_600_000;
/** The timeout of one DNS query. */
const SLOW_LOOKUP_MS = 2_000;
