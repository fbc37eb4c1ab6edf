/** Sends a steady mix of requests to all hostnames. Each visitor knows both edges, in a random order. */
import type { Prng } from "#base/prng.ts";
import type { Protocol, Visit, VisitKind, Visitor } from "./history.ts";
import type { Journal } from "./journal.ts";
import { ALIAS, APP_NAMES, hostnameOf, TCP_APP } from "./layout.ts";
import type { Client, EdgeAddress, VisitRequest } from "./visit.ts";

export interface VisitorsOptions {
  readonly edges: readonly EdgeAddress[];
  readonly client: Client;
  readonly random: Prng;
  readonly journal: Journal;
}

export class Visitors {
  /** Hostnames that get an extra share of the requests, because the current steps concern them. */
  focus: readonly string[] = [];
  readonly #options: VisitorsOptions;
  readonly #pending: Promise<unknown>[] = [];
  #timer: NodeJS.Timeout | undefined;
  #count = 0;

  constructor(options: VisitorsOptions) {
    this.#options = options;
  }

  start(): void {
    this.#timer = setInterval(() => this.#pending.push(this.#sendRandom()), INTERVAL_MS);
  }

  /** Stops sending, and waits for the requests in flight. */
  async stop(): Promise<void> {
    clearInterval(this.#timer);
    await Promise.all(this.#pending);
  }

  /** Sends a request. It becomes part of the history unless the cluster is still being set up. */
  async send(fields: Omit<VisitRequest, "id">, edges: readonly EdgeAddress[]): Promise<Visit> {
    const { client, journal } = this.#options;
    const protocol = fields.hostname === hostnameOf(TCP_APP) ? "tcp" : fields.protocol;
    const startMs = journal.now();
    const result = await client.send({ ...fields, id: `v${++this.#count}`, protocol }, edges);
    const visit = { ...result, startMs, endMs: journal.now() };
    if (this.#timer !== undefined) journal.visits.push(visit);
    return visit;
  }

  async #sendRandom(): Promise<void> {
    const { edges, random } = this.#options;
    const isFocused = this.focus.length > 0 && random.below(2) === 0;
    const hostname = random.pick(isFocused ? this.focus : HOSTNAMES)!;
    let kind = random.pick(random.below(8) === 0 ? LONG_KINDS : SHORT_KINDS)!;
    if (kind === "websocket" && hostname === hostnameOf(TCP_APP)) kind = "download";
    const protocol = kind === "websocket" ? "http1" : random.pick(PROTOCOLS)!;
    const visitor = random.pick(VISITOR_MIX)!;
    await this.send({ kind, protocol, hostname, visitor }, random.shuffle([...edges]));
  }
}

export const HOSTNAMES = [...APP_NAMES.map(hostnameOf), ALIAS.hostname];
const SHORT_KINDS: readonly VisitKind[] = ["get", "get", "post"];
const LONG_KINDS: readonly VisitKind[] = ["poll", "download", "websocket"];
const PROTOCOLS: readonly Protocol[] = ["http1", "http1-kept", "http2"];
/** Most rules admit Alice, so she sends half of the requests. */
const VISITOR_MIX: readonly Visitor[] = ["alice", "alice", "bob", "guest"];
const INTERVAL_MS = 40;
