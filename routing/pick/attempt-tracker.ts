/**
 * Follows each attempt from its start to its end, and passes its evidence to the estimate and to outlier
 * ejection. A gateway serves all apps, so its attempts count for the app in the gateway's region.
 */
import { AVERAGE, HEALTH, TIME } from "../table/cells/health-cells.ts";
import type { TableReader } from "../table/table-reader.ts";
import type { Candidate } from "../types.ts";
import { activeStreams, countStream, noteStreamBytes, uncountStream } from "./active-streams.ts";
import type { AttemptFacts } from "./attempt-facts.ts";
import { hasEndpointFailed, recordPage } from "./broken-pages.ts";
import { OutlierDetector, type OutlierRules, type OutlierVerdict } from "./outlier-detector.ts";
import { STALE_MS } from "./response-estimate.ts";
import { ResponseRecorder } from "./response-recorder.ts";

export interface TrackerOptions {
  readonly outliers: OutlierRules;
  readonly onOutlier: (candidate: Candidate, verdict: OutlierVerdict) => void;
  readonly latencies?: LatencyObserver | undefined;
}

interface LatencyObserver {
  /** Receives the latency of each successful response that shows how fast its app works. */
  add(appId: string, facts: Readonly<AttemptFacts>): void;
  /** Receives each request that its client has abandoned because the machine seems to hang. */
  addUnanswered(appId: string, machineId: string): void;
}

/** Each thread needs its own instance. */
export class AttemptTracker {
  readonly #table: TableReader;
  readonly #recorder: ResponseRecorder;
  readonly #detector: OutlierDetector;
  readonly #onOutlier: TrackerOptions["onOutlier"];
  readonly #latencies: TrackerOptions["latencies"];

  constructor(table: TableReader, { outliers, onOutlier, latencies }: TrackerOptions) {
    this.#table = table;
    this.#recorder = new ResponseRecorder(table);
    this.#detector = new OutlierDetector(table, outliers);
    this.#onOutlier = onOutlier;
    this.#latencies = latencies;
  }

  /** Records the start of an attempt that `TableReader.started` has counted. */
  start(upstream: Candidate, facts: AttemptFacts, nowMs: number): void {
    const { cells, health } = this.#table;
    const subject = upstream.isGateway
      ? this.#table.regionOf(facts.host, upstream.region)
      : upstream;
    facts.subject = subject;
    facts.open = "";
    facts.isRedirect = false;
    facts.hedgeAfterMs = -1;
    const at = this.#recordOf(facts);
    if (subject === null || at === 0) return;
    if (subject.isRegion) {
      // This corrects the count after a thread has exited with requests in flight.
      if (nowMs - health.time(at, TIME.sent) > STALE_MS) health.words[at + HEALTH.regionLoad] = 0;
      facts.load = Math.max(0, Atomics.add(health.words, at + HEALTH.regionLoad, 1));
    } else facts.load = Math.max(0, cells.awaiting(subject.cell) - 1);
    const isAwaited = facts.load > 0;
    if (subject.isRegion || cells.streams(subject.cell) > 0)
      facts.load += activeStreams(health, at, nowMs);
    this.#recorder.recordStart(at, subject, facts, nowMs);
    facts.needsVariant = hasEndpointFailed(this.#table, at, facts, nowMs);
    if (health.time(at, TIME.retested) === nowMs)
      facts.hedgeAfterMs = this.#recorder.patienceMs(at, facts, nowMs);
    if (isAwaited && !facts.isPinned) this.#recorder.recordSilence(at, facts, nowMs);
  }

  /** Records a response head that a stream or a tunnel follows, as specified by `facts.open`. */
  open(upstream: Candidate, facts: AttemptFacts, nowMs: number): void {
    this.#table.cells.countOpen(upstream.cell, facts, 1);
    const at = this.#recordOf(facts);
    if (at === 0) return;
    this.#endWait(at, upstream, facts, nowMs);
    if (facts.open === "stream") countStream(this.#table.health, at, facts, nowMs);
    if (facts.evidence !== "success") return;
    // A stream can still fail, whereas a tunnel's handshake is its result.
    if (facts.open === "tunnel") this.#recordResult(at, upstream, facts, nowMs);
    else this.#table.health.setTime(at, TIME.responded, nowMs);
  }

  /** Records bytes of a stream. The first ones have a latency if the head arrived without them. */
  beginBody(facts: AttemptFacts, nowMs: number): void {
    const at = this.#recordOf(facts);
    if (at === 0) return;
    noteStreamBytes(this.#table.health, at, facts, nowMs);
    this.#recordLatency(at, facts, nowMs);
  }

  end(upstream: Candidate, facts: AttemptFacts, nowMs: number): void {
    if (facts.open !== "") this.#table.cells.countOpen(upstream.cell, facts, -1);
    const at = this.#recordOf(facts);
    if (at === 0) return;
    if (facts.open === "") this.#endWait(at, upstream, facts, nowMs);
    else if (facts.open === "stream") uncountStream(this.#table.health, at, facts);
    this.#recordResult(at, upstream, facts, nowMs);
  }

  #recordResult(at: number, upstream: Candidate, facts: AttemptFacts, nowMs: number): void {
    const { health } = this.#table;
    // Ignore the requests that were already in flight when the service was ejected.
    if (nowMs < health.time(at, TIME.ejectedUntil)) return;
    const evidence = this.#recorder.recordResult(at, facts, nowMs);
    // A machine that has left service is expected to fail its last requests.
    if (evidence !== "success" && !this.#table.isCurrent(upstream)) return;
    if (evidence === "abandoned") this.#sampleUnanswered(facts);
    recordPage(this.#table, at, evidence, facts, nowMs);
    const verdict = this.#detector.record(at, evidence, facts, nowMs);
    if (verdict !== null) this.#onOutlier(facts.subject as Candidate, verdict);
  }

  #endWait(at: number, upstream: Candidate, facts: AttemptFacts, nowMs: number): void {
    const { health } = this.#table;
    if (upstream.isGateway && (health.words[at + HEALTH.regionLoad] as number) > 0)
      Atomics.sub(health.words, at + HEALTH.regionLoad, 1);
    health.setTime(at, TIME.overdue, 0);
    this.#recordLatency(at, facts, nowMs);
  }

  #recordLatency(at: number, facts: AttemptFacts, nowMs: number): void {
    const { health } = this.#table;
    if (facts.evidence !== "success" || facts.latencyMs < 0) return;
    this.#sampleLatency(at, facts);
    if (facts.isPinned || nowMs - health.time(at, TIME.timed) < SAMPLE_GAP_MS) return;
    facts.latencyMs = Math.max(0, facts.latencyMs - health.average(at, AVERAGE.rttMs));
    this.#recorder.recordLatency(at, facts, nowMs);
  }

  /** Omits redirects, event streams and long polls. Another region's machines are sampled by its own edges. */
  #sampleLatency(at: number, facts: AttemptFacts): void {
    const { appId, isRegion } = facts.subject as Candidate;
    if (isRegion || facts.isRedirect || (facts.open !== "" && facts.isEndless)) return;
    if (facts.latencyMs >= POLL_WAIT_MS && this.#recorder.isPolled(at, facts)) return;
    this.#latencies?.add(appId, facts);
  }

  /**
   * The page is usually fast, and the machine has responded to no other request during the wait. A URL with a
   * query or an ID is omitted, because a visitor can use those to select slow work or a long poll.
   */
  #sampleUnanswered({ subject, latencyMs, needsVariant, variant }: AttemptFacts): void {
    const { appId, machineId, isRegion } = subject as Candidate;
    const isPlainUrl = needsVariant && variant === 0;
    if (!isRegion && isPlainUrl && latencyMs >= UNANSWERED_MS)
      this.#latencies?.addUnanswered(appId, machineId);
  }

  /** Returns the record that the pick has created, or 0 if another service has replaced it. */
  #recordOf({ subject }: AttemptFacts): number {
    return subject === null ? 0 : this.#table.health.find(subject.cell, subject.generation);
  }
}

/** More than 1,000 latencies per second and machine would cost CPU time without improving the estimate. */
const SAMPLE_GAP_MS = 1;
/** A client that awaits each response of a slow app resembles a poller, so shorter waits are always sampled. */
const POLL_WAIT_MS = 2_500;
/** A client that disconnects sooner is merely impatient. */
const UNANSWERED_MS = 1_500;
