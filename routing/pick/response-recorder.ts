/**
 * Updates a candidate's moving averages with the result of each request. `response-estimate.ts` reads them.
 *
 * The main average is the delay: a response's latency, less the usual latency of its endpoint. It is near
 * zero on a healthy machine whatever the mix of requests, and rises with a queue or a slowdown.
 */
import { ENDPOINT, type EndpointCells, NEW_ENDPOINTS } from "../table/cells/endpoint-cells.ts";
import { AVERAGE, HEALTH, type HealthCells, TIME } from "../table/cells/health-cells.ts";
import { hashText } from "../table/memory/texts.ts";
import type { TableReader } from "../table/table-reader.ts";
import type { Candidate } from "../types.ts";
import type { AttemptFacts, Evidence } from "./attempt-facts.ts";
import { isBrokenPage, isServed } from "./broken-pages.ts";
import { learnSensitivity } from "./load-sensitivity.ts";
import { countStart, isConfirmedPoll, isPolled, mayBePolled, recordWait } from "./long-polls.ts";
import {
  classify,
  decayRequests,
  isQueued,
  NOTICEABLE_MS,
  SAMPLES_MIN,
  STALE_MS,
  WARM_SAMPLES,
} from "./response-estimate.ts";

/** One thread's recorder. Its methods take the offset of a record in `HealthCells`. */
export class ResponseRecorder {
  readonly #table: TableReader;
  readonly #health: HealthCells;
  readonly #endpoints: EndpointCells;
  /** The delay that `#addDelay` has last recorded. Returning a fraction would allocate. */
  #sampleMs = 0.5;

  constructor(table: TableReader) {
    this.#table = table;
    this.#health = table.health;
    this.#endpoints = table.endpoints;
  }

  recordStart(at: number, { appId }: Candidate, facts: AttemptFacts, nowMs: number): void {
    const health = this.#health;
    if (health.words[at + HEALTH.appHash] === 0)
      health.words[at + HEALTH.appHash] = hashText(appId, ...this.#table.memory.salt) >>> 2 || 1;
    // The count decays in steps, which saves an exponential for most requests.
    if (nowMs - health.time(at, TIME.sent) > DECAY_STEP_MS) decayRequests(health, at, nowMs);
    (health.floats[at + AVERAGE.requests] as number) += 1;
    // Using an existing entry here would shorten the idle time, which weights the response.
    const entry =
      this.#endpoints.find(health.words[at + HEALTH.appHash] as number, facts.endpoint) ||
      this.#entryOf(at, facts, nowMs);
    if (entry === 0) facts.endpointStarts = 0;
    else countStart(this.#endpoints, entry, facts, nowMs | 0);
  }

  /** Returns the whole milliseconds within which most responses to this request arrive from a healthy machine. */
  patienceMs(at: number, facts: Readonly<AttemptFacts>, nowMs: number): number {
    const entry = this.#entryOf(at, facts, nowMs);
    const { floats } = this.#endpoints;
    const usualMs =
      (floats[entry + ENDPOINT.samples] as number) < SAMPLES_MIN
        ? 2 * this.#health.average(at, AVERAGE.usualMs)
        : (floats[entry + ENDPOINT.usualMs] as number) +
          2 * (floats[entry + ENDPOINT.spreadMs] as number);
    return Math.ceil(usualMs + this.#health.average(at, AVERAGE.rttMs)) + NOTICEABLE_MS;
  }

  /** Returns whether the recent requests for this endpoint have waited like long polls. */
  isPolled(at: number, { endpoint }: Readonly<AttemptFacts>): boolean {
    const entry = this.#endpoints.find(this.#health.words[at + HEALTH.appHash] as number, endpoint);
    return entry !== 0 && isPolled(this.#endpoints, entry);
  }

  /** Records the latency of a successful response, from which the caller has subtracted the RTT. */
  recordLatency(at: number, facts: Readonly<AttemptFacts>, nowMs: number): void {
    const health = this.#health;
    if (health.words[at + HEALTH.samples] === 1) {
      // Requests that were sent before the first response have met the same cold machine or gateway.
      const sentMs = nowMs - facts.latencyMs - health.average(at, AVERAGE.rttMs);
      if (sentMs < health.time(at, TIME.timed)) return;
    }
    const entry = this.#entryOf(at, facts, nowMs);
    if (entry === 0) return;
    const samples = this.#endpoints.floats[entry + ENDPOINT.samples] as number;
    if (samples < ENDPOINT_SAMPLES_MIN) this.#seedEndpoint(at, entry, facts, nowMs);
    const isKnown =
      (this.#endpoints.floats[entry + ENDPOINT.samples] as number) >= ENDPOINT_SAMPLES_MIN;
    if (isKnown && recordWait(this.#endpoints, entry, at, facts))
      this.#forgetDelay(at, entry, facts, nowMs);
    else this.#learn(at, entry, facts, isKnown, nowMs);
    // Polls wait longer when there are more of them, although another region would not shorten that wait.
    if (mayBePolled(this.#endpoints, entry)) health.words[at + HEALTH.busyLoad] = 0;
    else learnSensitivity(health, at, facts, this.#endpoints.floats, entry);
  }

  /** Discards a delay that the first waiting polls may have caused, unless a later response has updated it. */
  #forgetDelay(at: number, entry: number, facts: Readonly<AttemptFacts>, nowMs: number): void {
    const health = this.#health;
    if (!isConfirmedPoll(this.#endpoints, entry)) return;
    if (health.time(at, TIME.timed) < nowMs - facts.latencyMs)
      health.words[at + HEALTH.samples] = 0;
  }

  /**
   * Records a delay at the start of a request, if an earlier one is overdue and the machine has been silent
   * since. Otherwise a hung machine would give no evidence until its requests time out.
   */
  recordSilence(at: number, facts: Readonly<AttemptFacts>, nowMs: number): void {
    const health = this.#health;
    if (nowMs - health.time(at, TIME.responded) < PATIENCE_MIN_MS) return;
    const entry = this.#entryOf(at, facts, nowMs);
    const { floats } = this.#endpoints;
    if ((floats[entry + ENDPOINT.samples] as number) < ENDPOINT_SAMPLES_MIN) return;
    if (isPolled(this.#endpoints, entry)) return;
    const usualMs = floats[entry + ENDPOINT.usualMs] as number;
    const spreadMs = floats[entry + ENDPOINT.spreadMs] as number;
    const overdueMs = health.time(at, TIME.overdue) || Infinity;
    health.setTime(
      at,
      TIME.overdue,
      Math.min(overdueMs, nowMs + PATIENCE_MIN_MS + usualMs + 4 * spreadMs),
    );
    if (nowMs < overdueMs) return;
    const latencyMs = usualMs + PATIENCE_MIN_MS + nowMs - overdueMs;
    this.#addDelay(at, entry, { ...facts, latencyMs }, nowMs);
  }

  /** An app with a path for each article would take long to learn, so its endpoints start from the others'. */
  #seedEndpoint(at: number, entry: number, facts: Readonly<AttemptFacts>, nowMs: number): void {
    const { floats } = this.#endpoints;
    const others = this.#entryOf(
      at,
      { endpoint: NEW_ENDPOINTS, isRedirect: facts.isRedirect },
      nowMs,
    );
    if ((floats[others + ENDPOINT.samples] as number) >= MANY_ENDPOINTS) {
      floats.copyWithin(
        entry + ENDPOINT.usualMs,
        others + ENDPOINT.usualMs,
        others + ENDPOINT.lastMs + 1,
      );
      floats[entry + ENDPOINT.samples] = ENDPOINT_SAMPLES_MIN;
    } else if (others !== 0 && floats[entry + ENDPOINT.samples] === 0)
      this.#learn(at, others, facts, false, nowMs);
  }

  /** Updates an endpoint and, if its usual latency is known, the machine's delay. */
  #learn(
    at: number,
    entry: number,
    facts: Readonly<AttemptFacts>,
    isKnown: boolean,
    nowMs: number,
  ): void {
    const health = this.#health;
    const { floats, idleMs } = this.#endpoints;
    const samples = (floats[entry + ENDPOINT.samples] as number) + 1;
    const usualMs = floats[entry + ENDPOINT.usualMs] as number;
    const isLate = isQueued(health, at, nowMs);
    if (!isLate) health.setTime(at, TIME.punctual, nowMs);
    const ownMs = facts.latencyMs - (isLate ? health.average(at, AVERAGE.delayMs) : 0);
    if (!isKnown) {
      floats[entry + ENDPOINT.usualMs] = Math.max(0, usualMs + (ownMs - usualMs) / samples);
    } else {
      this.#addDelay(at, entry, facts, nowMs);
      if (!this.#isRepresentative(at, isLate, nowMs)) return;
      // A lasting change of the app must become the usual latency, but a long queue must not do so any sooner.
      const rate = isLate ? idleMs / LATE_LEARNING_MS : Math.max(1 / samples, idleMs / LEARNING_MS);
      const stepMs = isLate ? Math.min(this.#sampleMs, usualMs + NOTICEABLE_MS) : this.#sampleMs;
      floats[entry + ENDPOINT.usualMs] = usualMs + Math.min(rate, 1 / 8) * stepMs;
    }
    if (samples > 1) {
      const spreadMs = floats[entry + ENDPOINT.spreadMs] as number;
      const stepMs = Math.abs(ownMs - (floats[entry + ENDPOINT.lastMs] as number));
      floats[entry + ENDPOINT.spreadMs] =
        spreadMs + (stepMs - spreadMs) / Math.min(samples - 1, SPREAD_SAMPLES);
    }
    floats[entry + ENDPOINT.lastMs] = ownMs;
    floats[entry + ENDPOINT.samples] = samples;
  }

  /** Overflow is measured against the usual latency, so neither of its two sides may change that. */
  #isRepresentative(at: number, isLate: boolean, nowMs: number): boolean {
    if (this.#health.words[at + HEALTH.isAtypical] === 1) return false;
    const overflowedMs = isLate ? this.#health.time(at, TIME.overflowed) : 0;
    return overflowedMs === 0 || nowMs - overflowedMs > STALE_MS;
  }

  /** Records how an attempt ended. Returns the evidence that it gives for an ejection. */
  recordResult(at: number, facts: Readonly<AttemptFacts>, nowMs: number): Evidence {
    const health = this.#health;
    const { floats } = health;
    let { evidence } = facts;
    if (evidence === "abandoned") evidence = this.#weighAbandonment(at, facts, nowMs);
    else if (evidence === "unavailable") evidence = this.#weighUnavailable(at, facts, nowMs);
    if (evidence === "none") return evidence;
    if (evidence === "success" || evidence === "rejection")
      health.setTime(at, TIME.responded, nowMs);
    if (facts.isPinned) return evidence;
    if (evidence === "success") {
      const servedLoad = floats[at + AVERAGE.servedLoad] as number;
      floats[at + AVERAGE.servedLoad] = Math.max(facts.load, servedLoad * SERVED_LOAD_DECAY);
    } else if (evidence !== "rejection" && isBrokenPage(this.#table, at, facts, nowMs))
      return evidence;
    if (evidence === "success" && health.words[at + HEALTH.isUnusual] === 0) {
      health.setTime(at, TIME.reported, nowMs);
      return evidence;
    }
    const keep = nowMs - health.time(at, TIME.reported) > STALE_MS ? 0 : 1 - RESULT_RATE;
    const unsuccessful = health.average(at, AVERAGE.unsuccessful) * keep;
    const failures = health.average(at, AVERAGE.failures) * keep;
    floats[at + AVERAGE.unsuccessful] =
      evidence === "success" ? flushed(unsuccessful) : unsuccessful + RESULT_RATE;
    floats[at + AVERAGE.failures] =
      evidence === "failure" ? failures + RESULT_RATE : flushed(failures);
    health.setTime(at, TIME.reported, nowMs);
    // A machine that seems to have recovered gets the next request too.
    if (evidence === "success" && unsuccessful > 2 * RESULT_RATE)
      health.setTime(at, TIME.retest, 0);
    classify(health, at, nowMs);
    return evidence;
  }

  #addDelay(at: number, entry: number, facts: Readonly<AttemptFacts>, nowMs: number): void {
    const health = this.#health;
    const { floats, words } = health;
    const usualMs = this.#endpoints.floats[entry + ENDPOINT.usualMs] as number;
    const spreadMs = this.#endpoints.floats[entry + ENDPOINT.spreadMs] as number;
    const ageMs = Math.max(0, nowMs - health.time(at, TIME.timed));
    const samples = ageMs > STALE_MS ? 0 : (words[at + HEALTH.samples] as number);
    const ownWeight = 1 / Math.max(spreadMs, PRECISE_MS);
    const replacedWeight = (floats[at + AVERAGE.weight] as number) * forgottenAfter(ageMs, false);
    this.#sampleMs = facts.latencyMs - usualMs;
    if (samples >= 2 && ownWeight < replacedWeight * WEIGHT_SHARE_MIN) return;
    const delayMs = samples === 0 ? 0 : (floats[at + AVERAGE.delayMs] as number);
    const lastMs = samples === 0 ? 0 : (floats[at + AVERAGE.lastDelayMs] as number);
    const sentMs = nowMs - facts.latencyMs;
    // An endpoint that mixes fast and slow work, as GraphQL does, shows a queue only by its fast responses.
    // A response that a later request has overtaken was slow work, and has not waited any longer.
    const isMixed = spreadMs > MIXED_SPREAD * usualMs;
    const isOvertaken = isMixed && sentMs < health.time(at, TIME.lastDelay);
    if (!isOvertaken) {
      floats[at + AVERAGE.lastDelayMs] = facts.latencyMs - usualMs;
      health.setTime(at, TIME.lastDelay, sentMs);
    }
    // A very late response counts in full only if the previous one was late too.
    const limitMs = isOvertaken ? lastMs : Math.max(delayMs + 3 * spreadMs, lastMs);
    const sampleMs = Math.min(facts.latencyMs - usualMs, limitMs);
    const hasChanged = Math.abs(sampleMs - delayMs) > 3 * spreadMs;
    // The first response may have met a cold machine, so the second replaces it.
    const keep = samples < 2 ? 0 : 1 - forgottenAfter(ageMs, hasChanged);
    const weight = (floats[at + AVERAGE.weight] as number) * keep + ownWeight;
    const rate = ownWeight / weight;
    const rest = 1 - rate;
    const nextMs = delayMs * rest + sampleMs * rate;
    floats[at + AVERAGE.weight] = weight;
    floats[at + AVERAGE.delayMs] = nextMs;
    floats[at + AVERAGE.usualMs] = (floats[at + AVERAGE.usualMs] as number) * rest + usualMs * rate;
    floats[at + AVERAGE.load] = (floats[at + AVERAGE.load] as number) * rest + facts.load * rate;
    floats[at + AVERAGE.variance] =
      (floats[at + AVERAGE.variance] as number) * rest * rest + spreadMs * spreadMs * rate * rate;
    this.#updateFloor(at, samples, facts.load);
    words[at + HEALTH.samples] = Math.min(samples + 1, WARM_SAMPLES);
    health.setTime(at, TIME.timed, nowMs);
    if (delayMs > spreadMs && sampleMs < delayMs / 4) health.setTime(at, TIME.retest, 0);
    classify(health, at, nowMs);
    this.#sampleMs = sampleMs;
  }

  #updateFloor(at: number, samples: number, load: number): void {
    const health = this.#health;
    const delayMs = health.average(at, AVERAGE.delayMs);
    const boundMs = delayMs + Math.sqrt(health.average(at, AVERAGE.variance));
    let floorMs = health.average(at, AVERAGE.floorMs);
    floorMs = samples < FLOOR_SAMPLES ? delayMs : Math.min(floorMs, boundMs);
    // A floor that is too low by chance would stop overflow. Requests that meet no load correct it.
    if (load < 1 && delayMs > floorMs && health.words[at + HEALTH.isAtypical] === 1)
      floorMs += (delayMs - floorMs) * RESULT_RATE;
    health.floats[at + AVERAGE.floorMs] = Math.max(0, floorMs);
  }

  /** An abandoned request counts only if it has waited much longer than its endpoint needs. */
  #weighAbandonment(at: number, facts: Readonly<AttemptFacts>, nowMs: number): Evidence {
    const entry = facts.latencyMs < PATIENCE_MIN_MS ? 0 : this.#entryOf(at, facts, nowMs);
    const { floats } = this.#endpoints;
    if (entry === 0 || (floats[entry + ENDPOINT.samples] as number) < SAMPLES_MIN) return "none";
    if (isPolled(this.#endpoints, entry)) return "none";
    const usualMs = floats[entry + ENDPOINT.usualMs] as number;
    const spreadMs = floats[entry + ENDPOINT.spreadMs] as number;
    if (facts.latencyMs < 2 * (usualMs + spreadMs)) return "none";
    if (!facts.isPinned) this.#addDelay(at, entry, facts, nowMs);
    const hasResponded = this.#health.time(at, TIME.responded) > nowMs - facts.latencyMs;
    return hasResponded ? "none" : "abandoned";
  }

  /**
   * A machine is full, and not broken, if it has been serving requests at a lower load. Its capacity is known
   * only if load explains the response: the page works, and either the load is higher than any that the
   * machine has recently served, or such responses are frequent, as when other edges fill the machine.
   */
  #weighUnavailable(at: number, facts: Readonly<AttemptFacts>, nowMs: number): Evidence {
    const health = this.#health;
    const silenceMs = nowMs - health.time(at, TIME.responded);
    const isServing = silenceMs < SHED_MS + 2 * health.average(at, AVERAGE.usualMs);
    if (!isServing || facts.load <= health.average(at, AVERAGE.load) / 2) return "failure";
    if (facts.isPinned) return "none";
    if (!isServed(this.#table, at, facts, nowMs)) return "unavailable";
    const isRare = health.average(at, AVERAGE.unsuccessful) < 2 * RESULT_RATE;
    if (isRare && facts.load <= health.average(at, AVERAGE.servedLoad)) return "unavailable";
    const isKnown = nowMs < health.time(at, TIME.shedUntil);
    if (isKnown && facts.load >= health.average(at, AVERAGE.shedLoad)) return "unavailable";
    health.floats[at + AVERAGE.shedLoad] = facts.load;
    health.setTime(at, TIME.shedUntil, nowMs + SHED_MS);
    return "unavailable";
  }

  #entryOf(
    at: number,
    { endpoint, isRedirect }: Pick<AttemptFacts, "endpoint" | "isRedirect">,
    nowMs: number,
  ): number {
    const appHash = this.#health.words[at + HEALTH.appHash] as number;
    return appHash === 0 ? 0 : this.#endpoints.use(appHash, endpoint, isRedirect, nowMs);
  }
}

/**
 * Returns the fraction of its weight that an average loses with a new sample. The average covers about 8
 * responses, or up to 128 if they arrive within 200 ms. It follows a change sooner if they are seconds apart.
 */
function forgottenAfter(ageMs: number, hasChanged: boolean): number {
  const usual = Math.min(1 / 8, Math.max(1 / 128, ageMs / 200));
  return hasChanged ? usual + Math.min(3 / 8, ageMs / 8_000) : usual;
}

/** Rounds a negligible fraction to zero, so that equal machines are tied again. */
function flushed(fraction: number): number {
  return fraction < 0.01 ? 0 : fraction;
}

/** Number of responses from which an endpoint's usual latency is known. */
const ENDPOINT_SAMPLES_MIN = 8;
/** Number of responses that set the floor. They are few, because overflow may delay the later ones. */
const FLOOR_SAMPLES = 6;
/** Ratio of spread to latency that one kind of work does not reach. Exponential times have a ratio of 1. */
const MIXED_SPREAD = 1.5;
const MANY_ENDPOINTS = 24;
const SPREAD_SAMPLES = 128;
/** Time in which the usual latency follows machines without a delay, and machines with one. */
const LEARNING_MS = 30_000;
const LATE_LEARNING_MS = 300_000;
/** All endpoints with a smaller spread have the same weight. Otherwise static files would hide a queue. */
const PRECISE_MS = 50;
/** A sample must have this share of the weight that it replaces. Otherwise long polls would erase the average. */
const WEIGHT_SHARE_MIN = 1 / 16;
const RESULT_RATE = 1 / 8;
/** Visitors often cancel a request sooner than this, for example by typing another letter. */
const PATIENCE_MIN_MS = 200;
/** The highest load that a machine has served is forgotten within about 64 responses. */
const SERVED_LOAD_DECAY = 63 / 64;
/** Time for which the load of a shed request is taken as the machine's capacity. */
const SHED_MS = 3_000;
const DECAY_STEP_MS = 100;
