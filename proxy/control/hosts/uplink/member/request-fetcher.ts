/**
 * Fetches a restricted host's requests through the member that the host is connected to, by direct message.
 *
 * A query is the JSON `{id, part, host, app}`. Its response is `{id, part, count, data}`, with one part of the
 * result's JSON in base64. All queries with the same `id` receive parts of the same result.
 */
import { randomInt } from "node:crypto";
import { z } from "zod";
import { evictOldest } from "#base/bounded-map.ts";
import { failure, type Result } from "#base/result.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import { splitBytes } from "../../../large-responses.ts";
import { evenPauses, RequestChannel } from "../../../request-channel.ts";
import { jsonCodec } from "../../../request-topic.ts";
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

type Query = z.infer<typeof querySchema>;
type Response = z.infer<typeof responseSchema>;

export class RequestFetcher {
  readonly #options: RequestFetcherOptions;
  readonly #channel: RequestChannel<Query, Response>;
  /** The results that other members are reading. */
  readonly #results = new Map<number, Promise<Buffer[]>>();

  constructor(options: RequestFetcherOptions) {
    this.#options = options;
    this.#channel = new RequestChannel(TOPIC, {
      direct: options.direct,
      serve: (query) => this.#serve(query),
    });
  }

  async fetch(member: ActorId, host: string, app?: string): Promise<FetchedRequests> {
    if (member === this.#options.self) return await this.#options.describe(host, app);
    const id = randomInt(2 ** 40);
    const fetchPart = (part: number) =>
      this.#channel.call([member], { id, host, app, part }, { pausesMs: PAUSES_MS });
    let base64 = "";
    for (let from = 0, count = 1; from < count;) {
      const length = Math.min(count - from, CONCURRENT_PARTS);
      const batch = Array.from({ length }, (_, at) => fetchPart(from + at));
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

  stop(): void {
    this.#channel.close();
  }

  async #serve({ id, host, app, part }: Query): Promise<Response[]> {
    // Only the first part starts a query, because the parts of two results must not be mixed.
    if (part === 0 && !this.#results.has(id)) {
      const split = (result: FetchedRequests) =>
        splitBytes(Buffer.from(JSON.stringify(result)), PART_BYTES);
      this.#results.set(id, this.#options.describe(host, app).then(split));
      setTimeout(() => this.#results.delete(id), RESULT_MS).unref();
      evictOldest(this.#results, RESULTS_MAX);
    }
    const parts = (await this.#results.get(id)) ?? [];
    const data = parts[part]?.toString("base64");
    return data === undefined ? [] : [{ id, part, count: parts.length, data }];
  }
}

/** Enough for the largest message of the uplink. */
const PARTS_MAX = 256;
const keySchema = z.object({ id: z.number(), part: z.number() });
const querySchema = keySchema.extend({ host: z.string(), app: z.string().optional() });
const responseSchema = keySchema.extend({ count: z.number().max(PARTS_MAX), data: z.string() });
const TOPIC = {
  name: "host-requests",
  request: jsonCodec(querySchema),
  response: jsonCodec(responseSchema),
  keyOf: ({ id, part }: Query | Response) => `${id} ${part}`,
};
const NO_RESPONSE =
  "its member does not respond; if that member runs 0.6, upgrade it, or run patina status on the host for the commands";
/** Fits a response into `DIRECT_PAYLOAD_BYTES_MAX`. A multiple of three needs no padding in base64. */
const PART_BYTES = 675;
const CONCURRENT_PARTS = 16;
/** The attempts outlast the other member's wait for the host. */
const PAUSES_MS = evenPauses(14, 500);
const RESULT_MS = 60_000;
const RESULTS_MAX = 32;
