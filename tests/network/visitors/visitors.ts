/** Sends a steady mix of requests to all hostnames. Each visitor knows both edges, in a random order. */
import { createSecureContext, type SecureContext } from "node:tls";
import type { Prng } from "#base/prng.ts";
import type { Visit, VisitKind } from "./history.ts";
import type { Journal } from "./journal.ts";
import { ALIAS, APP_NAMES, hostnameOf } from "./layout.ts";
import { type EdgeAddress, sendVisit, type VisitRequest } from "./visit.ts";

export interface VisitorsOptions {
  readonly edges: readonly EdgeAddress[];
  /** The CA that has issued the edges' certificate. */
  readonly authorityPem: string;
  readonly random: Prng;
  readonly journal: Journal;
}

export class Visitors {
  /** Hostnames that get an extra share of the requests, because the current steps concern them. */
  focus: readonly string[] = [];
  readonly #options: VisitorsOptions;
  readonly #secureContext: SecureContext;
  readonly #pending: Promise<unknown>[] = [];
  #timer: NodeJS.Timeout | undefined;
  #count = 0;

  constructor(options: VisitorsOptions) {
    this.#options = options;
    this.#secureContext = createSecureContext({ ca: options.authorityPem });
  }

  start(): void {
    this.#timer = setInterval(() => this.#pending.push(this.#sendRandom()), INTERVAL_MS);
  }

  /** Stops sending, and waits for the requests in flight. */
  async stop(): Promise<void> {
    clearInterval(this.#timer);
    await Promise.all(this.#pending);
  }

  /** Sends a request without adding it to the history. */
  async send(fields: Omit<VisitRequest, "id">, edges: readonly EdgeAddress[]): Promise<Visit> {
    const { journal } = this.#options;
    const request = { id: `v${++this.#count}`, ...fields };
    const startMs = journal.now();
    const result = await sendVisit(request, edges, this.#secureContext);
    return { ...request, ...result, startMs, endMs: journal.now() };
  }

  async #sendRandom(): Promise<void> {
    const { edges, random, journal } = this.#options;
    const isFocused = this.focus.length > 0 && random.below(2) === 0;
    const request = {
      kind: random.pick(random.below(8) === 0 ? LONG_KINDS : SHORT_KINDS)!,
      hostname: random.pick(isFocused ? this.focus : HOSTNAMES)!,
      hasCredentials: random.below(2) === 0,
    };
    journal.visits.push(await this.send(request, random.shuffle([...edges])));
  }
}

export const HOSTNAMES = [...APP_NAMES.map(hostnameOf), ALIAS.hostname];
const SHORT_KINDS: readonly VisitKind[] = ["get", "get", "post"];
const LONG_KINDS: readonly VisitKind[] = ["poll", "download", "websocket"];
const INTERVAL_MS = 40;
