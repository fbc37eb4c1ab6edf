/**
 * Requests reports from other edges, and responds to their requests. Nothing is sent unless a
 * dashboard is open. Corrosion nodes receive no requests.
 */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { LruCache } from "#base/lru-cache.ts";
import { withinLimit } from "#base/time-limit.ts";
import type { ActorId } from "#replica/types.ts";
import type { Cluster } from "#proxy/config/host-role.ts";
import { pauseUnreferenced } from "../../../polling.ts";
import { RequestChannel } from "../../../request-channel.ts";
import type { Frame } from "../../../large-responses.ts";
import { type EdgeReport, FLEET_TOPIC, splitReport } from "./edge-report.ts";
import { STEP_MS, STEPS } from "./traffic-sampler.ts";

export interface Peer {
  readonly cluster: Cluster;
  readonly actorId: ActorId;
}

interface ReportExchangeOptions {
  readonly send: (peer: Peer, payload: Uint8Array) => void;
  /** Returns this edge's report with all of its points. */
  readonly ownReport: () => Promise<EdgeReport>;
  readonly log: Logger;
}

/** The latest report of an edge, with the points of its earlier ones, all on this edge's clock. */
export interface ReceivedReport extends EdgeReport {
  /** Unix time of the arrival. */
  readonly receivedMs: number;
}

interface Remote {
  report: ReceivedReport | null;
  /** Whether the edge has responded during or since the latest collection. */
  hasResponded: boolean;
}

export class ReportExchange {
  readonly #options: ReportExchangeOptions;
  readonly #remotes = new Map<string, Remote>();
  readonly #respondedMs = new LruCache<string, number>(PEERS_MAX);
  /** Connects both clusters, so it identifies each edge by `keyOf`. */
  readonly #channel: RequestChannel<Frame, Frame>;
  #deliver: ((key: string, payload: Uint8Array) => void) | undefined;

  constructor(options: ReportExchangeOptions) {
    this.#options = options;
    this.#channel = new RequestChannel(FLEET_TOPIC, {
      direct: {
        send(key, _topic, payload) {
          options.send(peerOf(key), payload);
          return true;
        },
        listen: (_topic, handler) => {
          this.#deliver = handler;
          return () => (this.#deliver = undefined);
        },
      },
      serve: (request, key) => this.#serve(request, key),
    });
  }

  /**
   * Requests a report from each of the edges. Resolves when they have responded, or after a
   * timeout. An edge that did not respond last time is not waited for. Calls must not overlap.
   */
  async collect(peers: readonly Peer[]): Promise<void> {
    const keys = peers.map(keyOf);
    await Promise.all(keys.map((key, at) => this.#collectOne(key, Math.floor(at / BATCH))));
    const listed = new Set(keys);
    for (const [key, remote] of this.#remotes) {
      const ageMs = Math.abs(Date.now() - (remote.report?.receivedMs ?? 0));
      if (!listed.has(key) && ageMs > STEPS * STEP_MS) this.#remotes.delete(key);
    }
  }

  reportOf(peer: Peer): ReceivedReport | null {
    return this.#remotes.get(keyOf(peer))?.report ?? null;
  }

  /** Handles a direct message. */
  receive(peer: Peer, payload: Uint8Array): void {
    this.#deliver?.(keyOf(peer), payload);
  }

  /** Requests are sent in batches, so that the responses do not overflow the socket's buffer. */
  async #collectOne(key: string, batch: number): Promise<void> {
    if (batch > 0) await pauseUnreferenced(batch * BATCH_GAP_MS);
    const remote = this.#remotes.getOrInsert(key, { report: null, hasResponded: true });
    if (!remote.hasResponded) return void this.#fetch(key, remote, [LATE_MS]);
    remote.hasResponded = false;
    await withinLimit(this.#fetch(key, remote, [WAIT_MS, LATE_MS]), 2 * WAIT_MS, undefined);
  }

  async #fetch(key: string, remote: Remote, pausesMs: readonly number[]): Promise<void> {
    const ageMs = Math.abs(Date.now() - (remote.report?.receivedMs ?? 0));
    const body = Uint8Array.of(Math.min(Math.ceil(ageMs / STEP_MS) + 1, STEPS));
    const report = await FLEET_TOPIC.fetch(this.#channel, [key], { body, pausesMs });
    if (report === undefined) return;
    remote.report = merge(remote.report, report, Date.now());
    remote.hasResponded = true;
  }

  async #serve({ id, body: [count = 0] }: Frame, key: string): Promise<Frame[]> {
    const nowMs = performance.now();
    if (nowMs - (this.#respondedMs.get(key) ?? -Infinity) < RESPONSE_GAP_MS) return [];
    this.#respondedMs.set(key, nowMs);
    try {
      const report = await this.#options.ownReport();
      const points = report.points.slice(Math.max(report.points.length - count, 0));
      return splitReport({ ...report, points, timeMs: Date.now() }).map((body) => ({ id, body }));
    } catch (error) {
      const text = `cannot report to another edge's dashboard: ${errorText(error)}`;
      this.#options.log.debug?.("fleet-report-failed", text);
      return [];
    }
  }
}

function merge(before: ReceivedReport | null, report: EdgeReport, nowMs: number): ReceivedReport {
  const skew = Math.round((nowMs - report.timeMs) / STEP_MS);
  const added = report.points.map((point) => ({ ...point, step: point.step + skew }));
  const firstStep = added[0]?.step ?? Infinity;
  const earlier = before?.points.filter(({ step }) => step < firstStep) ?? [];
  return { ...report, points: [...earlier, ...added].slice(-STEPS - 1), receivedMs: nowMs };
}

function keyOf({ cluster, actorId }: Peer): string {
  return `${cluster} ${actorId}`;
}

function peerOf(key: string): Peer {
  const [cluster, actorId = ""] = key.split(" ");
  return { cluster: cluster as Cluster, actorId };
}

/** Longer than a round trip around the world. A collection waits twice. */
const WAIT_MS = 350;
/** A report that is too late for its collection is stored for the next one, which starts after this time. */
const LATE_MS = 3_000;
/** Minimum time between responses to one edge. It is short enough to allow that edge's retry. */
const RESPONSE_GAP_MS = 200;
const BATCH = 32;
const BATCH_GAP_MS = 10;
const PEERS_MAX = 4_096;
