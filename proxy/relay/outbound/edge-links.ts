/** Connects the relay of an outbound-only host to every edge of its cluster. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import type { EdgeAddress, EdgeList } from "../topics.ts";
import type { DialledSession, DialParts } from "./dialled-session.ts";
import { EdgeLink } from "./edge-link.ts";

interface EdgeLinksOptions extends Omit<DialParts, "status"> {
  readonly metrics: MetricWriter;
  readonly log: Logger;
}

export class EdgeLinks {
  readonly #options: EdgeLinksOptions;
  readonly #listed = new Map<string, EdgeLink>();
  /** Also has the links to former edges, until their sessions have drained. */
  readonly #all = new Set<EdgeLink>();
  readonly #timer = setInterval(() => this.#tick(), TICK_MS);
  readonly #handedOver = Promise.withResolvers<void>();
  #instance = "";
  #isRetiring = false;

  constructor(options: EdgeLinksOptions) {
    this.#options = options;
  }

  apply({ edges, instance }: EdgeList): void {
    if (this.#isRetiring) return;
    this.#instance = instance;
    const wanted = new Map(edges.map((edge) => [`${edge.name}@${edge.address}`, edge]));
    for (const [key, link] of this.#listed) {
      if (wanted.delete(key)) link.recheck();
      else {
        this.#listed.delete(key);
        link.leave();
      }
    }
    for (const [key, edge] of wanted) this.#listed.set(key, this.#createLink(edge));
  }

  /** Keeps serving each edge until it has a session to this relay's successor, or until the limit. */
  async handOver(limitMs: number): Promise<void> {
    this.#isRetiring = true;
    for (const link of this.#listed.values()) link.stopDialling();
    const timer = setTimeout(this.#handedOver.resolve, Math.min(limitMs, HANDOVER_MS));
    await this.#handedOver.promise;
    clearTimeout(timer);
  }

  /** Makes the edges send no more connections. */
  leave(): void {
    this.#isRetiring = true;
    for (const link of this.#all) link.leave();
    this.#handedOver.resolve();
  }

  /** Resolves when the sessions have closed, including the streams that were in transit, or at the limit. */
  async whenClosed(limitMs: number): Promise<void> {
    const closes = Promise.all(this.#sessions().map(({ closed }) => closed));
    await Promise.race([closes, sleep(limitMs, undefined, { ref: false })]);
  }

  close(): void {
    this.leave();
    clearInterval(this.#timer);
    for (const session of this.#sessions()) session.destroy();
  }

  #createLink(edge: EdgeAddress): EdgeLink {
    const status = () => ({ instance: this.#instance, isRetiring: this.#isRetiring });
    const parts = { ...this.#options, status, onChange: () => this.#countSessions() };
    const link = new EdgeLink(edge, parts, this.#options.log);
    this.#all.add(link);
    return link;
  }

  #sessions(): DialledSession[] {
    return [...this.#all].flatMap(({ sessions }) => [...sessions]);
  }

  #countSessions(): void {
    const accepted = this.#sessions().filter(({ acceptedAtMs }) => acceptedAtMs < Infinity);
    this.#options.metrics.gauge("patina_relay_outbound_connections").set(accepted.length);
  }

  #tick(): void {
    const listed = new Set(this.#listed.values());
    for (const link of this.#all) {
      link.tick(performance.now());
      if (link.sessions.size === 0 && !listed.has(link)) this.#all.delete(link);
    }
    if (this.#isRetiring && !listed.values().some(({ isNeeded }) => isNeeded))
      this.#handedOver.resolve();
  }
}

const TICK_MS = 500;
/** The successor dials only after a member has accepted its agent. */
const HANDOVER_MS = 60_000;
