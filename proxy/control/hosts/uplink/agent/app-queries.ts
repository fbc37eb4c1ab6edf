/** Sends the queries of `../app-comparison.ts` to the member one at a time, and responds to its `describe`. */
import { setTimeout as sleep } from "node:timers/promises";
import { withinLimit } from "#base/time-limit.ts";
import { type AppDifferences, type AppQuery, QUERY_HOSTNAMES_MAX } from "../app-comparison.ts";
import { BYTES_PER_UNIT, type MemberMessage } from "../messages.ts";
import type { Link } from "./member-links.ts";
import { listRequests, type SourceDefinitions } from "./request-list.ts";

export class AppQueries {
  /** Each source adds a function that returns its current definitions. */
  readonly sources = new Map<string, () => SourceDefinitions>();
  #link: Link | null = null;
  /** Resolves when the next query may be sent. Each source has at most one query waiting. */
  #idle: Promise<unknown> = Promise.resolve();
  #seq = 0;
  #onResponse: (differences: AppDifferences | null) => void = () => undefined;

  /** The reason why no query can be sent, or null. */
  get obstacle(): string | null {
    return this.#link === null ? "no member is connected" : null;
  }

  describe({ seq, app }: Extract<MemberMessage, { kind: "describe" }>): void {
    const all = [...this.sources.values()].map((list) => list());
    this.#link?.frames.send({ kind: "described", seq, requests: listRequests(all, app) });
  }

  setLink(link: Link | null): void {
    this.#link = link;
    this.#onResponse(null);
  }

  receive({ seq, differences }: Extract<MemberMessage, { kind: "compared" }>): void {
    if (seq === this.#seq) this.#onResponse(differences);
  }

  /** Accepts any number of hostnames. Resolves with null if no member has responded. */
  async compare({ app, settings, hostnames, rules }: AppQuery): Promise<AppDifferences | null> {
    const rest = hostnames.slice(QUERY_HOSTNAMES_MAX);
    const query = { app, settings, rules, hostnames: hostnames.slice(0, QUERY_HOSTNAMES_MAX) };
    const response = this.#idle.then(() => this.#send(query));
    const sizeCost = Math.ceil(JSON.stringify(query).length / BYTES_PER_UNIT);
    this.#idle = response.then((one) => one && sleep((sizeCost + one.cost) * PAUSE_PER_UNIT_MS));
    const first = await response;
    if (first?.isGranted !== true || rest.length === 0) return first;
    const more = await this.compare({ app, settings: {}, hostnames: rest });
    return more && { ...first, hostnames: [...first.hostnames, ...more.hostnames] };
  }

  #send(query: AppQuery): Promise<AppDifferences | null> | null {
    const message = { kind: "compare", seq: (this.#seq += 1), query } as const;
    if (this.#link?.frames.send(message) !== true) return null;
    const response = new Promise<AppDifferences | null>((resolve) => (this.#onResponse = resolve));
    return withinLimit(response, RESPONSE_MS, null);
  }
}

/** Limits queries to a quarter of the host's message allowance, so that they do not delay its machines. */
const PAUSE_PER_UNIT_MS = 10;
const RESPONSE_MS = 10_000;
