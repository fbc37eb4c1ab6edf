/**
 * Requests reports from other edges, and responds to their requests. Nothing is sent unless a
 * dashboard is open. Corrosion nodes and earlier releases ignore the requests.
 */
import { randomInt } from "node:crypto";
import { LruCache } from "#base/lru-cache.ts";
import type { ActorId } from "../../../../../replica/types.ts";
import type { Cluster } from "../../../../config/host-role.ts";
import {
  decodeMessage,
  decodeReport,
  encodeReport,
  encodeRequest,
  type EdgeReport,
  type FleetMessage,
} from "./edge-report.ts";
import { STEP_MS, STEPS } from "./traffic-sampler.ts";

export interface Peer {
  readonly cluster: Cluster;
  readonly actorId: ActorId;
}

interface ReportExchangeOptions {
  readonly send: (peer: Peer, payload: Uint8Array) => void;
  /** Returns this edge's report with all of its points. */
  readonly ownReport: () => Promise<EdgeReport>;
}

/** The latest report of an edge, with the points of its earlier ones, all on this edge's clock. */
export interface ReceivedReport extends EdgeReport {
  /** Unix time of the arrival. */
  readonly receivedMs: number;
}

interface Remote {
  /** The number of the latest request. Each attempt has its own, because the responses differ. */
  round: number;
  /** The parts that have arrived, by round. */
  readonly parts: Map<number, Map<number, Uint8Array>>;
  report: ReceivedReport | null;
  /** Whether the edge has responded during or since the latest collection. */
  hasResponded: boolean;
}

export class ReportExchange {
  readonly #options: ReportExchangeOptions;
  readonly #remotes = new Map<string, Remote>();
  readonly #respondedMs = new LruCache<string, number>(PEERS_MAX);
  /** The edges that the running collection still waits for. */
  #awaited = new Set<Remote>();
  #onComplete: (() => void) | null = null;

  constructor(options: ReportExchangeOptions) {
    this.#options = options;
  }

  /**
   * Requests a report from each of the edges. Resolves when they have responded, or after a
   * timeout. An edge that did not respond last time is not waited for. Calls must not overlap.
   */
  async collect(peers: readonly Peer[]): Promise<void> {
    const targets = peers.map((peer) => {
      const remote = this.#remotes.getOrInsertComputed(keyOf(peer), newRemote);
      return { peer, remote };
    });
    this.#awaited = new Set(targets.map(({ remote }) => remote).filter((one) => one.hasResponded));
    for (const { remote } of targets) {
      remote.hasResponded = false;
      remote.parts.clear();
    }
    await this.#request(targets);
    await this.#waitForResponses();
    await this.#request(targets.filter(({ remote }) => this.#awaited.has(remote)));
    await this.#waitForResponses();
    const listed = new Set(targets.map(({ remote }) => remote));
    for (const [key, remote] of this.#remotes) {
      const ageMs = Math.abs(Date.now() - (remote.report?.receivedMs ?? 0));
      if (!listed.has(remote) && ageMs > STEPS * STEP_MS) this.#remotes.delete(key);
    }
  }

  reportOf(peer: Peer): ReceivedReport | null {
    return this.#remotes.get(keyOf(peer))?.report ?? null;
  }

  /** Handles a direct message. Rejects if this edge cannot create its own report. */
  async receive(peer: Peer, payload: Uint8Array): Promise<void> {
    const message = decodeMessage(payload);
    if (message === null) return;
    if (message.kind === "part") return this.#receivePart(peer, message);
    const nowMs = performance.now();
    if (nowMs - (this.#respondedMs.get(keyOf(peer)) ?? -Infinity) < RESPONSE_GAP_MS) return;
    this.#respondedMs.set(keyOf(peer), nowMs);
    const report = await this.#options.ownReport();
    const points = report.points.slice(Math.max(report.points.length - message.points, 0));
    for (const part of encodeReport(message.round, { ...report, points, timeMs: Date.now() })) {
      this.#options.send(peer, part);
    }
  }

  /** Sends requests in batches, so that the responses do not overflow the socket's buffer. */
  async #request(targets: readonly { peer: Peer; remote: Remote }[]): Promise<void> {
    for (const [at, { peer, remote }] of targets.entries()) {
      if (at > 0 && at % BATCH === 0) await new Promise((done) => setTimeout(done, BATCH_GAP_MS));
      remote.round = (remote.round + 1) % 2 ** 32;
      remote.parts.set(remote.round, new Map());
      const ageMs = Math.abs(Date.now() - (remote.report?.receivedMs ?? 0));
      const points = Math.min(Math.ceil(ageMs / STEP_MS) + 1, STEPS);
      this.#options.send(peer, encodeRequest(remote.round, points));
    }
  }

  async #waitForResponses(): Promise<void> {
    if (this.#awaited.size === 0) return;
    const { promise, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, WAIT_MS);
    this.#onComplete = resolve;
    await promise;
    clearTimeout(timer);
  }

  #receivePart(peer: Peer, part: Extract<FleetMessage, { kind: "part" }>): void {
    const remote = this.#remotes.get(keyOf(peer));
    const parts = remote?.parts.get(part.round)?.set(part.index, part.bytes);
    if (remote === undefined || parts?.size !== part.count) return;
    remote.parts.delete(part.round);
    const ordered = [...parts].toSorted(([one], [other]) => one - other);
    const report = decodeReport(ordered.map(([, bytes]) => bytes));
    if (report === null) return;
    remote.report = merge(remote.report, report, Date.now());
    remote.hasResponded = true;
    this.#awaited.delete(remote);
    if (this.#awaited.size === 0) this.#onComplete?.();
  }
}

function merge(before: ReceivedReport | null, report: EdgeReport, nowMs: number): ReceivedReport {
  const skew = Math.round((nowMs - report.timeMs) / STEP_MS);
  const added = report.points.map((point) => ({ ...point, step: point.step + skew }));
  const firstStep = added[0]?.step ?? Infinity;
  const earlier = before?.points.filter(({ step }) => step < firstStep) ?? [];
  return { ...report, points: [...earlier, ...added].slice(-STEPS - 1), receivedMs: nowMs };
}

function newRemote(): Remote {
  return { round: randomInt(2 ** 32), parts: new Map(), report: null, hasResponded: true };
}

function keyOf({ cluster, actorId }: Peer): string {
  return `${cluster} ${actorId}`;
}

/** Longer than a round trip around the world. A collection waits twice. */
const WAIT_MS = 350;
/** Minimum time between responses to one edge. It is short enough to allow that edge's retry. */
const RESPONSE_GAP_MS = 200;
const BATCH = 32;
const BATCH_GAP_MS = 10;
const PEERS_MAX = 4_096;
