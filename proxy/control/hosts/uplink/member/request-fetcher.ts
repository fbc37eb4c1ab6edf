/**
 * Fetches a restricted host's requests through the member that the host is connected to, by direct message.
 *
 * A query is the JSON `{id, part, host, app}`. Its response is `{id, part, count, data}`, with one part of the
 * result's JSON in base64. All queries with the same `id` receive parts of the same result.
 */
import { randomInt } from "node:crypto";
import { failure, type Result } from "#base/result.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type { ActorId, DirectMessages } from "../../../../../replica/types.ts";
import { evenPauses, resendQuery } from "../../../edge-queries.ts";
import type { AppRequests } from "../app-requests.ts";

export interface HostRequests extends AppRequests {
  /** The problems that the host has reported for its sources, such as a file that it cannot parse. */
  readonly problems: readonly string[];
}

/** The API's response. It adds the pool in the host's certificate, and the config that the warnings depend on. */
export interface RequestsResponse extends HostRequests {
  readonly pool: string | null;
  readonly reserved_domains: readonly string[];
  readonly app_defaults: AppSettings;
}

export type FetchedRequests = Result<HostRequests, string>;

interface RequestFetcherOptions {
  readonly self: ActorId;
  readonly direct: Pick<DirectMessages, "send" | "listen">;
  /** Queries a host that is connected to this member. It must not reject. */
  readonly describe: (host: string, app?: string) => Promise<FetchedRequests>;
}

interface Query {
  readonly id: number;
  readonly host: string;
  readonly app?: string | undefined;
}

interface Part {
  readonly count: number;
  readonly data: string;
}

export class RequestFetcher {
  readonly stop: () => void;
  readonly #options: RequestFetcherOptions;
  readonly #waiting = new Map<string, (part: Part) => void>();
  /** The results that other members are reading, in base64. */
  readonly #results = new Map<number, Promise<string>>();

  constructor(options: RequestFetcherOptions) {
    this.#options = options;
    this.stop = options.direct.listen(TOPIC, (sender, payload) => {
      const { id, part, host, app, count, data } =
        parseObject(Buffer.from(payload).toString()) ?? {};
      if (typeof id !== "number" || typeof part !== "number") return;
      if (typeof host === "string")
        void this.#respond(
          sender,
          { id, host, app: typeof app === "string" ? app : undefined },
          part,
        );
      else if (typeof count === "number" && count <= PARTS_MAX && typeof data === "string")
        this.#waiting.get(`${sender} ${id} ${part}`)?.({ count, data });
    });
  }

  async fetch(member: ActorId, host: string, app?: string): Promise<FetchedRequests> {
    if (member === this.#options.self) return await this.#options.describe(host, app);
    const query = { id: randomInt(2 ** 40), host, app };
    let base64 = "";
    for (let from = 0, count = 1; from < count;) {
      const length = Math.min(count - from, CONCURRENT_PARTS);
      const batch = Array.from({ length }, (_, at) => this.#fetchPart(member, query, from + at));
      for (const part of await Promise.all(batch)) {
        if (part === undefined) return failure(NO_RESPONSE);
        base64 += part.data;
        count = part.count;
      }
      from += length;
    }
    const result = parseObject(Buffer.from(base64, "base64").toString());
    return (result as FetchedRequests | null) ?? failure(NO_RESPONSE);
  }

  #fetchPart(member: ActorId, query: Query, part: number): Promise<Part | undefined> {
    const key = `${member} ${query.id} ${part}`;
    const response = new Promise<Part>((resolve) => this.#waiting.set(key, resolve));
    const send = () => this.#send(member, { ...query, part });
    return resendQuery({ pausesMs: PAUSES_MS, send, response }).finally(() =>
      this.#waiting.delete(key),
    );
  }

  async #respond(sender: ActorId, { id, host, app }: Query, part: number): Promise<void> {
    // Only the first part starts a query, because the parts of two results must not be mixed.
    if (part === 0 && !this.#results.has(id)) {
      const encode = (result: FetchedRequests) =>
        Buffer.from(JSON.stringify(result)).toString("base64");
      this.#results.set(id, this.#options.describe(host, app).then(encode));
      setTimeout(() => this.#results.delete(id), RESULT_MS).unref();
      const [oldest = id] = this.#results.keys();
      if (this.#results.size > RESULTS_MAX) this.#results.delete(oldest);
    }
    const base64 = await this.#results.get(id);
    if (base64 === undefined) return;
    const data = base64.slice(part * PART_LENGTH, (part + 1) * PART_LENGTH);
    this.#send(sender, { id, part, count: Math.ceil(base64.length / PART_LENGTH), data });
  }

  #send(target: ActorId, message: object): boolean {
    return this.#options.direct.send(target, TOPIC, Buffer.from(JSON.stringify(message)));
  }
}

const TOPIC = "host-requests";
const NO_RESPONSE =
  "its member does not respond; if that member runs 0.6, upgrade it, or run patina status on the host for the commands";
/** Fits a response into `DIRECT_PAYLOAD_BYTES_MAX`. */
const PART_LENGTH = 900;
/** Enough for the largest message of the uplink. */
const PARTS_MAX = 256;
const CONCURRENT_PARTS = 16;
/** The attempts outlast the other member's wait for the host. */
const PAUSES_MS = evenPauses(14, 500);
const RESULT_MS = 60_000;
const RESULTS_MAX = 32;
