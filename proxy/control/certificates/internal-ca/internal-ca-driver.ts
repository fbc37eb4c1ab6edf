/**
 * Finds the hostnames that need work from the internal CA. Every edge can do that work, and a duplicate
 * costs only a write. The edges therefore just wait in a fixed order, and most find nothing left to do.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { RenewalClock } from "#base/net/renewal-rule.ts";
import type { Replica } from "#replica/replica.ts";
import { watchKeys } from "#replica/store/thread/table-follower.ts";
import type { CertificateService } from "../../../certificates/certificate-service.ts";
import { ClockSteps } from "../../../certificates/clock-steps.ts";
import { INTERNAL_CA_PREFIX } from "../../../certificates/records.ts";
import { InternalCa } from "./internal-ca.ts";

interface InternalCaDriverOptions extends Pick<RenewalClock, "isClockDisputed"> {
  readonly zones: readonly string[];
  readonly replica: Pick<Replica, "actorId" | "direct" | "query" | "watchTable">;
  readonly certificates: Pick<CertificateService, "store" | "onChange">;
  readonly log: Logger;
}

export class InternalCaDriver {
  readonly #options: InternalCaDriverOptions;
  readonly #ca: InternalCa;
  readonly #clockSteps = new ClockSteps();
  /** Names that have `tls: "internal"` or a certificate from the internal CA. */
  readonly #known = new Set<string>();
  /** Names to inspect. */
  readonly #changed = new Set<string>();
  /** Names that need work, each with the time until which this edge leaves it to the others. */
  readonly #due = new Map<string, number>();
  /** The last name that the scan at startup has reached, or null once it has finished. */
  #cursor: string | null = "";
  #reviewAtMs = 0;
  #pausedUntilMs = 0;
  #watch: { close(): void } | null = null;
  #timer: NodeJS.Timeout | undefined;
  /** True while a change may start the next round immediately. */
  #isIdle = false;
  #hasWritten = false;
  #isStopped = false;

  constructor(options: InternalCaDriverOptions) {
    const { zones, replica, certificates, log } = options;
    this.#options = options;
    const query: Replica["query"] = (statement) => replica.query(statement);
    const isClockDisputed = async (): Promise<boolean> => {
      if ((await options.isClockDisputed?.()) !== true) return false;
      // The correction of another host's clock causes no event here.
      this.#reviewAtMs = Math.min(this.#reviewAtMs, performance.now() + RETRY_MS);
      return true;
    };
    this.#ca = new InternalCa({ zones, store: certificates.store, query, isClockDisputed, log });
  }

  /** Until `synced` resolves, the CA or a certificate may just be late. */
  async start(synced: Promise<void>): Promise<void> {
    const { replica, certificates } = this.#options;
    certificates.onChange((name, kind) => {
      if (name.startsWith(INTERNAL_CA_PREFIX)) this.#reviewAtMs = 0;
      else if (kind === "tls" || this.#known.has(name)) this.#changed.add(name);
      this.#wake();
    });
    this.#watch = await watchKeys(replica, "hostnames", {
      onKeys: (keys) => {
        for (const [name] of keys)
          if (this.#known.has(String(name))) this.#changed.add(String(name));
        this.#wake();
      },
    });
    void synced.then(() => this.#run());
  }

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    this.#watch?.close();
  }

  #wake(): void {
    if (this.#isIdle && (this.#changed.size > 0 || this.#reviewAtMs === 0)) void this.#run();
  }

  /** Runs one round, and schedules the next. A change starts a round early, except during a pause. */
  async #run(): Promise<void> {
    this.#isIdle = false;
    clearTimeout(this.#timer);
    if (this.#isStopped) return;
    this.#hasWritten = false;
    await this.#work().catch(this.#pause);
    if (this.#isStopped) return;
    const nowMs = performance.now();
    const isBusy =
      this.#hasWritten || this.#cursor !== null || this.#changed.size >= NAMES_PER_ROUND;
    const pauseMs = Math.max(this.#pausedUntilMs - nowMs, isBusy ? PAUSE_MS : 0);
    const [dueMs = Infinity] = this.#due.values();
    const nextMs = Math.min(dueMs, this.#reviewAtMs, nowMs + CLOCK_CHECK_MS);
    this.#timer = setTimeout(
      () => void this.#run(),
      pauseMs || Math.max(nextMs - nowMs, 0),
    ).unref();
    this.#isIdle = pauseMs === 0;
    this.#wake();
  }

  async #work(): Promise<void> {
    await this.#scan();
    if (this.#clockSteps.hasStepped() || performance.now() >= this.#reviewAtMs) {
      this.#reviewAtMs = performance.now() + REVIEW_MS;
      for (const name of this.#known) this.#changed.add(name);
    }
    await this.#inspectChanged();
    for (const [name, atMs] of this.#due) {
      if (this.#isStopped || atMs > performance.now()) return;
      this.#due.delete(name);
      this.#hasWritten = true;
      await this.#ca.maintain(name).catch((error: unknown) => {
        this.#changed.add(name);
        // One hostname that cannot be stored must not block the others.
        if (error instanceof PatinaError) this.#pause(error);
        else throw error;
      });
      if (performance.now() < this.#pausedUntilMs) return;
      await sleep(0);
    }
  }

  async #scan(): Promise<void> {
    for (let pages = 0; this.#cursor !== null && pages < PAGES_PER_ROUND; pages += 1) {
      const rows = await this.#options.replica.query({ sql: PAGE, params: [this.#cursor] });
      for (const [name, isInternal] of rows)
        if (Number(isInternal) > 0) this.#changed.add(String(name));
      this.#cursor = rows.length === 0 ? null : String(rows.at(-1)?.[0]);
    }
  }

  async #inspectChanged(): Promise<void> {
    const names = this.#changed.values().take(NAMES_PER_ROUND).toArray();
    if (names.length === 0) return;
    for (const name of names) {
      this.#changed.delete(name);
      // A change during the query must not be lost.
      this.#known.add(name);
    }
    try {
      const plans = await this.#ca.inspect(names);
      const waitMs = plans.some(({ action }) => action !== null) ? await this.#waitMs() : 0;
      for (const { hostname, isInternal, action } of plans) {
        if (!isInternal) this.#known.delete(hostname);
        if (action !== null) this.#due.getOrInsert(hostname, performance.now() + waitMs);
      }
    } catch (error) {
      for (const name of names) this.#changed.add(name);
      throw error;
    }
  }

  async #waitMs(): Promise<number> {
    const { replica } = this.#options;
    const live = new Set(replica.direct.members());
    const earlier = await replica.query({ sql: EDGES });
    const rank = earlier.filter(
      ([id]) => String(id) < replica.actorId && live.has(String(id)),
    ).length;
    // The square root keeps the wait short where many edges have an older version or other zones.
    return Math.sqrt(rank) * TURN_MS;
  }

  readonly #pause = (error: unknown): void => {
    if (this.#isStopped) return;
    this.#pausedUntilMs = performance.now() + RETRY_MS;
    const text = `the internal CA cannot issue a certificate, and will retry: ${errorText(error)}`;
    this.#options.log.warn?.("internal-ca-failed", text);
  };
}

const EDGES = "SELECT actor_id FROM patina_nodes WHERE kind = 'edge'";
const PAGE = `SELECT name, max(instr(record, '"mode":"internal"') OR instr(record, '"ca":"${INTERNAL_CA_PREFIX}'))
  FROM patina_certificates WHERE name > ? AND typeof(name) = 'text' AND kind IN ('tls', 'acme')
  GROUP BY name ORDER BY name LIMIT 200`;
/** Pause after a round that has written or left a backlog. It limits the rate of both. */
const PAUSE_MS = 250;
/** Interval of the checks for a step of the wall clock, which causes no event. */
const CLOCK_CHECK_MS = 5_000;
const PAGES_PER_ROUND = 10;
const NAMES_PER_ROUND = 500;
/** Time in which the first edge usually finishes, and its result arrives. */
const TURN_MS = 3_000;
const RETRY_MS = 10_000;
/** Time between checks for certificates that are due for renewal. */
const REVIEW_MS = 3_600_000;
