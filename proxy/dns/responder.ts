/** Turns one DNS message into its response, for either transport, and counts the outcome. */
import type { MetricCounter, MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { addressValue, NetworkSet } from "#base/net/network-set.ts";
import type { DirectoryReader } from "#routing/directory/directory-reader.ts";
import type { DnsConfig } from "../config/dns-section.ts";
import { clientAddress } from "../sockets/core/client-address.ts";
import { CLOSE_REASONS, DENIAL_REASONS, DROP_REASONS, RCODE, type Rcode } from "./metrics.ts";
import { parseQuery, type Query } from "./query.ts";
import { encodeResponse, errorAnswer, type Answer } from "./response.ts";
import { Zone } from "./zone.ts";

export interface ResponderOptions {
  readonly config: DnsConfig;
  readonly directory: DirectoryReader;
  readonly metrics: MetricWriter;
  readonly nowMs: () => number;
  /**
   * Returns a number in [0, 1) that orders equally near machines. Defaults to `Math.random`. A counter
   * would give a client the same order every time if its queries alternate with another client's.
   */
  readonly random?: () => number;
}

export interface DnsClient {
  /** The canonical source address. */
  readonly address: string;
  readonly access: "trusted" | "tenant" | "none";
}

export class Responder {
  readonly zone: Zone;
  readonly counters: ReturnType<typeof countersOf>;
  readonly #allowed: NetworkSet;
  readonly #trusted: NetworkSet;
  readonly #clients = new Map<string, DnsClient>();
  readonly #random: () => number;

  constructor({ config, directory, metrics, nowMs, random = Math.random }: ResponderOptions) {
    this.#random = random;
    const cacheHits = metrics.counter("patina_dns_cache_hits_total");
    this.zone = new Zone({ config, directory, nowMs, random, cacheHits });
    this.counters = countersOf(metrics);
    this.#allowed = new NetworkSet(config.allowed_networks);
    this.#trusted = new NetworkSet(config.trusted_networks);
  }

  /** Classifies a source address as a socket reports it. */
  clientAt(source: string): DnsClient {
    let client = this.#clients.get(source);
    if (client === undefined) {
      if (this.#clients.size === CLIENTS_MAX) this.#clients.clear();
      client = this.#classify(source);
      this.#clients.set(source, client);
    }
    return client;
  }

  #classify(source: string): DnsClient {
    const address = clientAddress(source);
    const value = addressValue(address);
    if (value === null) return { address, access: "none" };
    if (this.#trusted.hasValue(value)) return { address, access: "trusted" };
    return { address, access: this.#allowed.hasValue(value) ? "tenant" : "none" };
  }

  /** Returns null if the message is dropped. */
  respond(message: Buffer, client: DnsClient, transport: "udp" | "tcp"): Buffer | null {
    const query = parseQuery(message);
    if (typeof query === "string") {
      this.counters.dropped[query].add();
      return null;
    }
    const answer = this.#answer(query, client);
    this.counters.responses[answer.rcode].add();
    return encodeResponse(query, answer, transport, this.#random());
  }

  #answer(query: Query, { address, access }: DnsClient): Answer {
    if (access === "none") return this.#deny("network");
    if (query.error !== null) return errorAnswer(query.error);
    const answer = this.zone.answer(query, access === "trusted" ? null : address);
    return typeof answer === "string" ? this.#deny(answer) : answer;
  }

  #deny(reason: (typeof DENIAL_REASONS)[number]): Answer {
    this.counters.denied[reason].add();
    return errorAnswer("REFUSED");
  }
}

const CLIENTS_MAX = 4_096;

function countersOf(metrics: MetricWriter) {
  const byLabel = <Value extends string>(name: string, label: string, values: readonly Value[]) =>
    Object.fromEntries(
      values.map((value) => [value, metrics.counter(name, { [label]: value })]),
    ) as Record<Value, MetricCounter>;
  return {
    responses: byLabel("patina_dns_responses_total", "rcode", Object.keys(RCODE) as Rcode[]),
    dropped: byLabel("patina_dns_dropped_total", "reason", DROP_REASONS),
    denied: byLabel("patina_dns_denied_total", "reason", DENIAL_REASONS),
    closed: byLabel("patina_dns_tcp_closed_total", "reason", CLOSE_REASONS),
  };
}
