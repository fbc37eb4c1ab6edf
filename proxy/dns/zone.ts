/**
 * Answers questions about the zone from the routing table, and decides which apps a client may see.
 *
 * Encoded answers are cached. The client's access is checked before the cache, so all clients share
 * it. An entry is used only while its app's revision is unchanged and the services that it lists are
 * healthy, so a removal takes effect with the next query. The end of an ejection or of a host's outage
 * changes neither, so the cache is also emptied several times per second.
 */
import type { MetricCounter } from "#base/shared-memory/metric-slots.ts";
import type { DirectoryReader } from "#routing/directory/directory-reader.ts";
import type { DnsConfig } from "../config/dns-section.ts";
import { AppAnswer } from "./app-answer.ts";
import { AppNames, type Endpoint } from "./app-names.ts";
import { idOfLabel } from "./labels.ts";
import { HEADER_BYTES, type Query } from "./query.ts";
import { encodeRecord, errorAnswer, type Answer, type EncodedRecord } from "./response.ts";

interface ZoneOptions {
  readonly config: Pick<DnsConfig, "zone" | "ttl_secs">;
  readonly directory: DirectoryReader;
  /** The clock that the data planes use for ejections. */
  readonly nowMs: () => number;
  readonly random: () => number;
  readonly cacheHits: MetricCounter;
}

interface CachedAnswer extends Answer {
  readonly revision: number;
  readonly sources: readonly Endpoint[];
}

interface AppRead {
  readonly app: number;
  /** Number of the query's labels before the zone. */
  readonly depth: number;
  readonly revision: number;
  readonly nowMs: number;
}

export class Zone {
  /** Queries get SERVFAIL until this is set, because clients would cache a wrong NXDOMAIN. */
  isReady = false;
  readonly #options: ZoneOptions;
  readonly #name: string;
  readonly #labels: readonly string[];
  /** The SOA record, by the offset of the zone's name in a response. */
  readonly #soaByOffset = new Map<number, readonly EncodedRecord[]>();
  readonly #answers = new Map<string, CachedAnswer>();
  /**
   * Apps that were queried recently. Only their answers are cached, because an entry that is never
   * used again costs more in garbage collection than the lookup itself.
   */
  readonly #recentApps = new Int32Array(RECENT_APPS);
  readonly #largeApps = new Map<string, AppNames>();
  readonly #waits = new ChangeWaits();
  /** Number of answers, records and sources in `#answers`. */
  #cachedItems = 0;
  /** Number of machines in `#largeApps`. */
  #cachedMachines = 0;
  #clearedAtMs = 0;

  constructor(options: ZoneOptions) {
    this.#options = options;
    this.#name = options.config.zone.toLowerCase().replace(/\.$/, "");
    this.#labels = this.#name.split(".");
  }

  /**
   * `client` is the canonical source address, or null for a client that may see every app. Returns a
   * reason instead of an answer if the address does not identify a tenant.
   */
  answer(query: Query, client: string | null): Answer | "unknown" | "shared" {
    const { labels } = query;
    const depth = labels.length - this.#labels.length;
    if (this.#labels.some((label, at) => label !== labels[depth + at])) return REFUSED;
    if (depth === 0) return this.#answerApex(query);
    if (!this.isReady) return SERVFAIL;
    const { directory } = this.#options;
    try {
      if (!directory.begin()) return SERVFAIL;
      const tenant = client === null ? null : directory.tenantAt(client);
      if (typeof tenant === "string") return tenant;
      const id = idOfLabel(labels[depth - 1] as string);
      const app = id === null ? 0 : directory.findApp(id);
      const isVisible = app !== 0 && (tenant === null || directory.isVisibleTo(tenant, app));
      // Another tenant's app gets the same response as one that does not exist.
      return isVisible ? this.#answerApp(query, app, depth) : this.#negative(query, "NXDOMAIN");
    } finally {
      directory.end();
    }
  }

  #answerApex(query: Query): Answer {
    const { type } = query;
    const found = errorAnswer("NOERROR");
    if (type === "SOA" || type === "ANY") return { ...found, answers: this.#soa(HEADER_BYTES) };
    if (type !== "NS") return this.#negative(query, "NOERROR");
    const ttl = this.#options.config.ttl_secs;
    const record = encodeRecord(HEADER_BYTES, { name: ".", type, ttl, data: NAME_SERVER });
    return { ...found, answers: [record] };
  }

  /**
   * While the table thread replaces an app's last machine, the app appears to have none. Resolvers would
   * cache that, so an empty answer is computed again after the change.
   */
  #answerApp(query: Query, app: number, depth: number): Answer {
    const { directory } = this.#options;
    const nowMs = this.#options.nowMs();
    for (;;) {
      const revision = directory.revisionOf(app);
      const answer = this.#cachedOrNew(query, { app, depth, revision, nowMs });
      const isUnsure = answer.answers.length === 0 && directory.hasChanged(app, revision);
      if (!isUnsure || !this.#waits.wait(nowMs)) return answer;
    }
  }

  #cachedOrNew(query: Query, read: AppRead): Answer {
    const { directory, cacheHits } = this.#options;
    const { app, revision, nowMs } = read;
    const slot = app % RECENT_APPS;
    if (this.#recentApps[slot] !== app) {
      this.#recentApps[slot] = app;
      return this.#lookUp(query, read);
    }
    if (nowMs - this.#clearedAtMs >= CACHE_AGE_MAX_MS || this.#cachedItems > CACHED_ITEMS_MAX) {
      this.#answers.clear();
      this.#cachedItems = 0;
      this.#clearedAtMs = nowMs;
    }
    // A label may contain dots, so each one is preceded by its length.
    const key = query.labels.reduce((text, one) => `${text} ${one.length} ${one}`, query.type);
    const cached = this.#answers.get(key);
    const isHealthy = ([machine, service]: Endpoint): boolean =>
      directory.healthOf(machine, service, nowMs) === "healthy";
    if (cached?.revision === revision && cached.sources.every(isHealthy)) {
      cacheHits.add();
      return cached;
    }
    const answer = this.#lookUp(query, read);
    this.#answers.set(key, answer);
    const { answers, additionals, sources } = answer;
    this.#cachedItems += 1 + answers.length + additionals.length + sources.length;
    return answer;
  }

  #lookUp(query: Query, { app, depth, revision, nowMs }: AppRead): CachedAnswer {
    const { directory, config, random } = this.#options;
    const label = query.labels[depth - 1] as string;
    const { exists, answers, additionals, groupEnds, choices, sources } = new AppAnswer({
      directory,
      names: this.#namesOf(app, label, revision),
      query,
      below: query.labels.slice(0, depth - 1),
      domain: `${label}.${this.#name}`,
      ttl: config.ttl_secs,
      nowMs,
      random,
    });
    const rcode = exists ? "NOERROR" : "NXDOMAIN";
    const authorities = answers.length > 0 ? [] : this.#negative(query, rcode).authorities;
    return { rcode, answers, authorities, additionals, groupEnds, choices, revision, sources };
  }

  /** Reads an app's machines. Those of a large app are cached, because all of its names need them. */
  #namesOf(app: number, label: string, revision: number): AppNames {
    const cached = this.#largeApps.size === 0 ? undefined : this.#largeApps.get(label);
    if (cached?.revision === revision) return cached;
    const names = new AppNames(revision, this.#options.directory.machinesOf(app));
    if (names.machines.length < LARGE_APP_MACHINES) return names;
    this.#cachedMachines += names.machines.length - (cached?.machines.length ?? 0);
    if (this.#cachedMachines > CACHED_MACHINES_MAX) {
      this.#largeApps.clear();
      this.#cachedMachines = names.machines.length;
    }
    this.#largeApps.set(label, names);
    return names;
  }

  /** Returns NXDOMAIN or NODATA, with the SOA record that lets resolvers cache it (RFC 2308). */
  #negative({ questionEnd }: Query, rcode: "NOERROR" | "NXDOMAIN"): Answer {
    // The question ends with the zone's name, which is two bytes longer than its text, and four more.
    const authorities = this.#soa(questionEnd - this.#name.length - 6);
    return { rcode, answers: [], authorities, additionals: [] };
  }

  #soa(ownerAt: number): readonly EncodedRecord[] {
    let records = this.#soaByOffset.get(ownerAt);
    if (records === undefined) {
      const ttl = this.#options.config.ttl_secs;
      const data = { ...SOA, rname: `hostmaster.${this.#name}`, minimum: ttl };
      records = [encodeRecord(ownerAt, { name: ".", type: "SOA", ttl, data })];
      this.#soaByOffset.set(ownerAt, records);
    }
    return records;
  }
}

const REFUSED = errorAnswer("REFUSED");
const SERVFAIL = errorAnswer("SERVFAIL");
/** The zone is not delegated, and any name inside it could be an app's. */
const NAME_SERVER = "localhost";
/** Only secondary servers use the serial and the timers, and the zone cannot be transferred. */
const SOA = { mname: NAME_SERVER, serial: 1, refresh: 3_600, retry: 600, expire: 86_400 };
/** A prime, so that records of equal size use all slots. */
const RECENT_APPS = 1_021;
const CACHE_AGE_MAX_MS = 250;
/** Each item uses about 150 bytes. */
const CACHED_ITEMS_MAX = 20_000;
/** Each machine uses about 300 bytes. */
const CACHED_MACHINES_MAX = 100_000;
const LARGE_APP_MACHINES = 32;

/**
 * Pauses the DNS thread while the table thread finishes a change, which normally takes less than a
 * millisecond. The pauses delay every tenant's queries, so they have a budget. A full or stalled table
 * can leave a change unfinished for much longer.
 */
class ChangeWaits {
  #periodEndMs = Number.NEGATIVE_INFINITY;
  #left = 0;

  /** Pauses briefly. Returns false, without a pause, if the budget is used up. */
  wait(nowMs: number): boolean {
    if (nowMs >= this.#periodEndMs) {
      this.#periodEndMs = nowMs + PAUSE_PERIOD_MS;
      this.#left = PAUSES_PER_PERIOD;
    }
    if (this.#left === 0) return false;
    this.#left -= 1;
    Atomics.wait(NEVER_NOTIFIED, 0, 0, PAUSE_MS);
    return true;
  }
}

const NEVER_NOTIFIED = new Int32Array(new SharedArrayBuffer(4));
const PAUSE_MS = 0.5;
const PAUSES_PER_PERIOD = 40;
const PAUSE_PERIOD_MS = 1_000;
