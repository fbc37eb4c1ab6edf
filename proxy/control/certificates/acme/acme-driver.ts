/**
 * Runs the order schedule on an edge's replica thread. It feeds the schedule with the database's
 * rows and the list of edges, and carries out its tasks.
 */
import { randomInt, randomUUID } from "node:crypto";
import { setMaxListeners } from "node:events";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { adaptively, type AdaptiveTask, every, type PeriodicTask } from "#base/periodic-task.ts";
import { createPrng } from "#base/prng.ts";
import type { Replica } from "#replica/replica.ts";
import { controlsZoneOf } from "../../../certificates/certificate-obstacles.ts";
import type { CertificateService } from "../../../certificates/certificate-service.ts";
import { ClockSteps } from "../../../certificates/clock-steps.ts";
import type { ThreadBus } from "../../../threads/thread-bus.ts";
import type { AcmeConfig } from "../../../config/acme-section.ts";
import { FIND_HTTP_CHALLENGE, IS_PUBLIC_IN_REGION } from "../../../certificates/topics.ts";
import { Challenges } from "./challenges.ts";
import { EdgeRoster } from "./core/edge-roster.ts";
import { OrderSchedule } from "./core/order-schedule.ts";
import type { Task } from "./core/types.ts";
import { DnsCheck } from "./dns-check.ts";
import { DnsChallenges } from "./dns/dns-challenges.ts";
import { DnsLookup } from "./dns/dns-lookup.ts";
import { EdgeLink, type Question } from "./edge-link.ts";
import { allHostnames, hostnamesBelow, readFacts } from "./hostname-facts.ts";
import { Issuer } from "./issuer.ts";
import { RegionConsent } from "./region-consent.ts";
import { type RowKey, watchKeys } from "#replica/store/thread/table-follower.ts";

interface AcmeDriverOptions {
  readonly config: AcmeConfig;
  /** The name of this edge. */
  readonly node: string;
  /** The region of this edge if `replica` belongs to the global cluster, and otherwise null. */
  readonly region: string | null;
  readonly replica: Pick<Replica, "actorId" | "direct" | "query" | "watchTable">;
  readonly certificates: Pick<CertificateService, "store" | "onChange" | "answerChallenges">;
  /** The driver closes the bus when it stops. */
  readonly bus: ThreadBus;
  /** Resolves when the replica has caught up. Until then, a missing certificate may just be late. */
  readonly synced: Promise<void>;
  readonly stateFolder: string;
  readonly log: Logger;
  readonly metrics: MetricWriter;
}

export class AcmeDriver {
  readonly #options: AcmeDriverOptions;
  readonly #stopping = new AbortController();
  readonly #roster = new EdgeRoster();
  readonly #clockSteps = new ClockSteps();
  readonly #schedule: OrderSchedule;
  readonly #link: EdgeLink;
  readonly #challenges: Challenges;
  readonly #issuer: Issuer;
  readonly #dns: DnsCheck;
  readonly #dnsChallenges: DnsChallenges;
  readonly #isPublicHere: (hostname: string) => Promise<boolean>;
  readonly #consent: RegionConsent | null;
  #cleanups: PeriodicTask | undefined;
  /** Hostnames to read again, each with the earliest time at which to do so. */
  readonly #changed = new Map<string, number>();
  /** Changed wildcards whose names must be read again. */
  readonly #wildcards = new Set<string>();
  /** Writes that have not succeeded yet. A later one of the same kind replaces an earlier one. */
  readonly #writes = new Map<string, () => Promise<unknown>>();
  /** An open watch keeps the thread alive. */
  readonly #watches: ({ close(): void } | null)[] = [];
  /** Actor IDs of the hosts that are edges. */
  #edgeActors: ReadonlySet<string> = new Set();
  #hasNodeChanges = true;
  #presentEdges = "";
  #scan: AsyncGenerator<string[]> | null = null;
  #scanAtMs = 0;
  #metricsAtMs = 0;
  #ordersFromMs = Infinity;
  #pausedUntilMs = 0;
  #ticks: AdaptiveTask | undefined;

  /** Throws `CERTIFICATE_UNREADABLE` if a `ca_file` cannot be read. */
  constructor(options: AcmeDriverOptions) {
    const { config, replica, certificates, stateFolder, log } = options;
    const { signal } = this.#stopping;
    setMaxListeners(0, signal);
    this.#options = options;
    this.#schedule = new OrderSchedule({
      self: replica.actorId,
      caCount: config.fallback ? 2 : 1,
      retryMs: config.retry_ms,
      takeoverMs: config.takeover_ms,
      ordersMax: config.orders_max,
      appOrdersMax: config.app_orders_max,
      prng: createPrng(randomInt(2 ** 32)),
    });
    const queryEdges = (question: Question): Promise<string | null> => {
      const others = this.#schedule
        .candidatesFor(question.hostname)
        .filter((id) => id !== replica.actorId);
      return this.#link.ask(others, question);
    };
    const lookup = new DnsLookup(config.dns_servers, signal);
    const isPublished = async (names: readonly string[]): Promise<boolean> =>
      (await replica.query({ sql: ANY_PUBLISHED, params: [JSON.stringify(names)] })).length > 0;
    const dnsChallenges = new DnsChallenges({
      config,
      node: options.node,
      lookup,
      store: certificates.store,
      isPublished,
      stateFolder,
      signal,
      log,
    });
    this.#dnsChallenges = dnsChallenges;
    this.#challenges = new Challenges({ config, dns: dnsChallenges, queryEdges, signal });
    this.#issuer = new Issuer({
      config,
      store: certificates.store,
      challenges: this.#challenges,
      lookup,
      dnsChallenges,
      signal,
      log,
    });
    const readCaaIdentities = () => this.#issuer.caaIdentities();
    this.#dns = new DnsCheck({ config, lookup, dnsChallenges, readCaaIdentities });
    this.#link = new EdgeLink({
      direct: replica.direct,
      accept: (sender) => {
        const isEdge = this.#edgeActors.has(sender);
        if (isEdge) this.#roster.received(sender, performance.now());
        return isEdge;
      },
      answer: (question) => this.#answer(question),
    });
    this.#isPublicHere = options.bus.caller(IS_PUBLIC_IN_REGION, LOOKUP_TIMEOUT_MS);
    this.#consent = options.region === null ? null : this.#createConsent(options.region);
  }

  async start(): Promise<void> {
    const { config, replica, certificates, bus, log } = this.#options;
    certificates.answerChallenges((hostname) => this.#challenges.alpnCertificate(hostname));
    bus.serve(FIND_HTTP_CHALLENGE, ({ hostname, token }) =>
      this.#challenges.httpResponse(hostname, token),
    );
    certificates.onChange((name, kind) => {
      if (kind === "account" || kind === "chain") return;
      const isDelegated = config.dns_providers.length > 0 && !controlsZoneOf(name, config);
      const affectsCoverage = ["tls", "uploaded", isDelegated ? "acme" : "status"].includes(kind);
      this.#hostnameChanged(name, 0, affectsCoverage);
    });
    // A hostname's `tls: "off"` is a separate row, which may arrive from another region a little later.
    const delayMs = config.default_tls === "auto" ? SETTLE_MS : 0;
    const onHostnames = (keys: readonly RowKey[]): void => {
      for (const [name] of keys) this.#hostnameChanged(String(name), delayMs, true);
    };
    const onNodes = (): void => void (this.#hasNodeChanges = true);
    this.#watches.push(await watchKeys(replica, "hostnames", { onKeys: onHostnames }));
    this.#watches.push(await watchKeys(replica, "nodes", { onKeys: onNodes }));
    // The first seconds are for finding the other edges.
    void this.#options.synced.then(() => {
      this.#ordersFromMs = performance.now() + SETTLE_MS;
      this.#ticks?.wake();
    });
    const cleanUp = () => this.#dnsChallenges.removeLeftovers();
    const logFailure = (error: unknown): void => {
      const text = `cannot read the list of TXT records to remove, and will retry: ${errorText(error)}`;
      log.warn?.("acme-dns-cleanup-failed", text);
    };
    cleanUp().catch(logFailure);
    this.#cleanups = every(CLEANUP_RETRIES * config.retry_ms, cleanUp, logFailure);
    if (!this.#stopping.signal.aborted) this.#ticks = adaptively(TICK_MS, () => this.#tick());
  }

  /** Abandons the orders in progress, which another edge then takes over. */
  stop(): void {
    this.#stopping.abort();
    this.#ticks?.stop();
    this.#link.close();
    for (const watch of this.#watches) watch?.close();
    this.#cleanups?.stop();
    this.#options.bus.close();
  }

  #answer(question: Question): string | null | Promise<string> {
    const { kind, hostname, app = "", token } = question;
    if (kind === "budget") return String(this.#schedule.grantOrder(app, token, performance.now()));
    // The other edge repeats its question after a failure, as after any "false".
    if (kind === "is-public") return this.#isPublicHere(hostname).then(String, () => "false");
    if (kind !== "is-handling") return this.#challenges.answer(question);
    return this.#schedule.isHandling(hostname, performance.now()) ? "yes" : null;
  }

  #createConsent(region: string): RegionConsent {
    const { replica } = this.#options;
    return new RegionConsent({
      region,
      query: (statement) => replica.query(statement),
      members: () => replica.direct.members(),
      isPublicHere: this.#isPublicHere,
      isPublicAt: async (edges, hostname) => {
        const answer = await this.#link.ask(edges, { kind: "is-public", hostname, token: "" });
        return answer === null ? null : answer === "true";
      },
    });
  }

  /** Returns whether the hostname's region allows an order. If not, the schedule skips the name for a while. */
  async #confirm(hostname: string): Promise<boolean> {
    const isAllowed = await this.#consent
      ?.allows(hostname, performance.now())
      .catch((error: unknown) => {
        if (!(error instanceof PatinaError)) throw error;
        const text = `cannot read the tls value of ${hostname}, and will retry: ${errorText(error)}`;
        if (!this.#stopping.signal.aborted) this.#options.log.warn?.("acme-store-failed", text);
        return false;
      });
    if (isAllowed !== false) return true;
    this.#schedule.suspend(hostname);
    this.#hostnameChanged(hostname, FAILED_TICK_MS, false);
    return false;
  }

  #hostnameChanged(name: string, delayMs: number, affectsCoverage: boolean): void {
    this.#changed.set(name, Math.max(this.#changed.get(name) ?? 0, performance.now() + delayMs));
    // A wildcard certificate decides whether the names below it need their own.
    const isDefaultAuto = this.#options.config.default_tls === "auto";
    if (isDefaultAuto && affectsCoverage && name.startsWith("*.")) this.#wildcards.add(name);
    this.#ticks?.wake();
  }

  /** Returns whether there is more work within the next second. */
  async #tick(): Promise<boolean> {
    if (performance.now() < this.#pausedUntilMs) return false;
    try {
      await this.#updateEdges();
      if (performance.now() >= this.#ordersFromMs) await this.#work();
    } catch (error) {
      if (this.#stopping.signal.aborted) return false;
      if (!(error instanceof PatinaError)) throw error;
      this.#pausedUntilMs = performance.now() + FAILED_TICK_MS;
      // A failed query has ended the scan, or has lost some changed names.
      this.#scan = null;
      this.#scanAtMs = 0;
      const text = `cannot read or write the state of automatic certificates, and will retry: ${errorText(error)}`;
      this.#options.log.warn?.("acme-store-failed", text);
    }
    const hasBacklog = this.#scan !== null || this.#changed.size + this.#wildcards.size > 0;
    const dueMs = hasBacklog ? 0 : Math.min(this.#scanAtMs, this.#schedule.dueMs);
    return Math.max(dueMs, this.#ordersFromMs) < performance.now() + 1_000;
  }

  async #updateEdges(): Promise<void> {
    const { replica } = this.#options;
    if (this.#hasNodeChanges) {
      this.#hasNodeChanges = false;
      const rows = await replica.query({ sql: EDGE_ACTORS }).catch((error: unknown) => {
        this.#hasNodeChanges = true;
        throw error;
      });
      this.#edgeActors = new Set(rows.map(([actorId]) => String(actorId)));
    }
    const live = replica.direct
      .members()
      .filter((id) => id !== replica.actorId && this.#edgeActors.has(id));
    for (const edge of this.#roster.poll(live, performance.now())) this.#link.ping(edge);
    const present = this.#roster.present().toSorted();
    if (present.join() === this.#presentEdges) return;
    this.#presentEdges = present.join();
    this.#schedule.setEdges(present);
    this.#scanAtMs = 0;
  }

  async #work(): Promise<void> {
    const { config, replica } = this.#options;
    if (this.#clockSteps.hasStepped()) this.#scanAtMs = 0;
    const isScanDue = performance.now() >= this.#scanAtMs;
    if (this.#scan === null && (isScanDue || this.#wildcards.size > 0)) {
      const query: Replica["query"] = (statement) => replica.query(statement);
      this.#scan = isScanDue
        ? allHostnames(query, config)
        : hostnamesBelow(query, [...this.#wildcards]);
      this.#wildcards.clear();
      if (isScanDue) this.#scanAtMs = performance.now() + SCAN_MS;
    }
    for (let pages = 0; this.#scan !== null && pages < PAGES_PER_TICK; pages += 1) {
      const page = await this.#scan.next();
      if (page.done === true) this.#scan = null;
      else await this.#read(page.value);
    }
    const nowMs = performance.now();
    const due = this.#changed.entries().filter(([, atMs]) => atMs <= nowMs);
    const names = due
      .take(CHANGES_PER_TICK)
      .map(([name]) => name)
      .toArray();
    for (const name of names) this.#changed.delete(name);
    await this.#read(names);
    if (this.#stopping.signal.aborted) return;
    for (const task of this.#schedule.poll(performance.now(), Date.now()))
      void this.#run(task).then(() => this.#ticks?.wake());
    this.#updateMetrics();
    for (const [key, write] of this.#writes) {
      await write();
      this.#writes.delete(key);
    }
  }

  #updateMetrics(): void {
    if (performance.now() < this.#metricsAtMs) return;
    this.#metricsAtMs = performance.now() + METRICS_MS;
    for (const [cause, count] of Object.entries(this.#schedule.countFailing())) {
      this.#options.metrics.gauge("patina_acme_failing_hostnames", { cause }).set(count);
    }
  }

  async #read(names: readonly string[]): Promise<void> {
    const { config, replica } = this.#options;
    const ours = names.filter((name) => this.#schedule.concerns(name) && !this.#changed.has(name));
    if (ours.length === 0) return;
    const all = await readFacts((statement) => replica.query(statement), config, ours);
    for (const facts of all) this.#schedule.update(facts, performance.now(), Date.now());
  }

  async #run(task: Task): Promise<void> {
    const { certificates, metrics } = this.#options;
    const { hostname } = task;
    const schedule = this.#schedule;
    switch (task.kind) {
      case "ask-edges": {
        const answer = await this.#link.ask(task.edges, {
          kind: "is-handling",
          hostname,
          token: "",
        });
        return schedule.edgesAnswered(hostname, answer !== null, performance.now());
      }
      case "request-budget": {
        const { app, keeper } = task;
        const question = { kind: "budget", hostname: "", token: randomUUID(), app } as const;
        const answer = (await this.#link.ask([keeper], question)) ?? "";
        return schedule.budgetAnswered(
          app,
          /^\d+$/.test(answer) ? Number(answer) : null,
          performance.now(),
        );
      }
      case "check-dns": {
        const precedesOrder = task.purpose === "check" || task.purpose === "check-and-read";
        if (precedesOrder && !(await this.#confirm(hostname))) return;
        const { problem, records } = await this.#dns.check(task);
        return schedule.dnsChecked(hostname, problem, performance.now(), records);
      }
      case "order": {
        const result = await this.#issuer.order(task);
        if (result.kind === "issued")
          metrics.counter("patina_acme_certificates_issued_total").add(1);
        if (result.kind === "failed") metrics.counter("patina_acme_orders_failed_total").add(1);
        return schedule.orderFinished(hostname, task.ca, result, performance.now());
      }
      case "fetch-renewal-info":
        return schedule.renewalInfoFetched(
          hostname,
          await this.#issuer.renewalInfo(hostname),
          performance.now(),
        );
      case "set-status":
        return void this.#writes.set(`status ${hostname}`, () =>
          certificates.store.setStatus(hostname, task.status),
        );
      case "remove-certificate":
        return void this.#writes.set(`remove ${hostname}`, () =>
          certificates.store.removeCertificate(hostname, "acme"),
        );
    }
  }
}

const EDGE_ACTORS = "SELECT actor_id FROM patina_nodes WHERE kind = 'edge'";
const ANY_PUBLISHED =
  "SELECT 1 FROM patina_hostnames WHERE hostname IN (SELECT value FROM json_each(?)) LIMIT 1";
/** Time between attempts to remove leftover TXT records, in multiples of `acme.retry_ms`. */
const CLEANUP_RETRIES = 15;
const TICK_MS = 250;
const FAILED_TICK_MS = 5_000;
const LOOKUP_TIMEOUT_MS = 1_500;
const METRICS_MS = 2_000;
const SETTLE_MS = 2_000;
/** Time between complete scans, which notice uploaded certificates that are about to expire. */
const SCAN_MS = 3_600_000;
const PAGES_PER_TICK = 10;
const CHANGES_PER_TICK = 500;
