/** Changes TXT records through version 4 of Cloudflare's API (https://developers.cloudflare.com/api/). */
import type { IncomingMessage } from "node:http";
import { z } from "zod";
import { errorText } from "#base/errors.ts";
import { createOutboundAgent, transportFor } from "#base/net/outbound.ts";
import { isWithin } from "#base/net/public-names.ts";
import { tryParseJson } from "#base/text/json.ts";
import { readBody, retryAfterOf } from "../ca-connection.ts";
import type { DnsProvider, TxtRecord } from "./dns-provider.ts";

/** An error response of the API. */
export class CloudflareError extends Error {
  override readonly name = "CloudflareError";
  /** The value of `Retry-After`, or 0. */
  readonly retryAfterMs: number;
  readonly status: number;

  constructor(message: string, status: number, retryAfterMs: number) {
    super(message);
    this.status = status;
    this.retryAfterMs = retryAfterMs;
  }
}

interface Call {
  readonly method: "GET" | "POST" | "DELETE";
  readonly path: string;
  readonly body?: object;
  /** Error codes that mean that the call's goal has been reached already. */
  readonly tolerated?: readonly number[];
  readonly signal: AbortSignal;
}

export class Cloudflare implements DnsProvider {
  readonly #token: string;
  readonly #zones: readonly string[];
  readonly #apiUrl: string;

  /** Throws if `token` cannot be an API token. */
  constructor(
    token: string,
    zones: readonly string[],
    apiUrl = "https://api.cloudflare.com/client/v4",
  ) {
    if (!/^[\w.~+/-]+$/.test(token))
      throw new Error("the secret must be only the API token, without a name, quotes or spaces");
    this.#token = token;
    this.#zones = zones;
    this.#apiUrl = apiUrl;
  }

  async add({ name, value }: TxtRecord, signal: AbortSignal): Promise<void> {
    const path = await this.#findRecordsPath(name, signal);
    const body = { type: "TXT", name, content: `"${value}"`, ttl: TTL_SECS, comment: COMMENT };
    await this.#call({ method: "POST", path, body, tolerated: RECORD_EXISTS, signal });
  }

  async remove({ name, value }: TxtRecord, signal: AbortSignal): Promise<void> {
    const path = await this.#findRecordsPath(name, signal);
    for (const record of await this.#list(path, { type: "TXT", name }, signal)) {
      if (record.name !== name || record.content?.replaceAll('"', "") !== value) continue;
      const call = { method: "DELETE", path: `${path}/${record.id}`, signal } as const;
      await this.#call({ ...call, tolerated: RECORD_MISSING });
    }
  }

  /**
   * Searches upwards from the closest configured zone, which may be only a part of a Cloudflare zone.
   * A token for one zone can get 403 for any other name.
   */
  async #findRecordsPath(name: string, signal: AbortSignal): Promise<string> {
    const [start = name] = this.#zones
      .filter((zone) => isWithin(name, zone))
      .toSorted((one, other) => other.length - one.length);
    const labels = start.split(".");
    let denial: CloudflareError | undefined;
    for (let at = 0; at < labels.length - 1; at += 1) {
      const domain = labels.slice(at).join(".");
      const zones = await this.#list("/zones", { name: domain }, signal).catch((error: unknown) => {
        if (!(error instanceof CloudflareError) || error.status !== 403) throw error;
        denial ??= error;
        return [];
      });
      // A token can also see an inactive copy of a zone, in another account.
      const matching = zones.filter((zone) => zone.name === domain);
      const zone = matching.find(({ status }) => status === "active") ?? matching[0];
      if (zone !== undefined) return `/zones/${zone.id}/dns_records`;
    }
    throw denial ?? new Error(`the Cloudflare token has no zone for ${name}; ${PERMISSIONS}`);
  }

  async #list(path: string, filter: Record<string, string>, signal: AbortSignal): Promise<Item[]> {
    const items: Item[] = [];
    for (let page = 1; page <= PAGES_MAX; page += 1) {
      const query = new URLSearchParams({ ...filter, page: `${page}`, per_page: `${PAGE_SIZE}` });
      const response = await this.#call({
        method: "GET",
        path: `${path}?${query.toString()}`,
        signal,
      });
      const found = itemsSchema.safeParse(response.result).data;
      if (found === undefined) throw new Error("Cloudflare did not return a list");
      items.push(...found);
      const lastPage =
        response.result_info?.total_pages ?? (found.length < PAGE_SIZE ? page : Infinity);
      if (page >= lastPage) return items;
    }
    throw new Error(`Cloudflare returned more than ${PAGES_MAX} pages`);
  }

  async #call(call: Call): Promise<z.infer<typeof envelopeSchema>> {
    const { status, text, retryAfterMs } = await this.#send(call);
    const envelope = envelopeSchema.safeParse(tryParseJson(text)).data;
    const errors = envelope?.errors ?? [];
    const isTolerated = errors.some(({ code }) => call.tolerated?.includes(code));
    if (envelope !== undefined && (envelope.success || isTolerated)) return envelope;
    const details = errors
      .flatMap((error) => [error, ...(error.error_chain ?? [])])
      .map(({ code, message }) => `: ${message.replaceAll(this.#token, "TOKEN")} (${code})`);
    const fix = status === 401 || status === 403 ? `; ${PERMISSIONS}` : "";
    const message = `Cloudflare responded with status ${status}${details.join("")}${fix}`;
    throw new CloudflareError(message, status, retryAfterMs);
  }

  async #send({ method, path, body, signal }: Call) {
    const url = new URL(this.#apiUrl + path);
    const headers = {
      authorization: `Bearer ${this.#token}`,
      "user-agent": "patina",
      ...(body && { "content-type": "application/json" }),
    };
    try {
      const agent = createOutboundAgent(url, { timeoutMs: TUNNEL_TIMEOUT_MS });
      const response = await new Promise<IncomingMessage>((resolve, reject) => {
        transportFor(url)
          .request(url, { method, headers, signal, agent }, resolve)
          .on("error", reject)
          .end(body && JSON.stringify(body));
      });
      return {
        status: response.statusCode ?? 0,
        text: await readBody(response),
        retryAfterMs: retryAfterOf(response),
      };
    } catch (cause) {
      const reason = signal.aborted ? "no response" : errorText(cause);
      throw new Error(`the request to Cloudflare failed: ${reason}`, { cause });
    }
  }
}

const messageSchema = z.object({ code: z.number(), message: z.string() });
const envelopeSchema = z.object({
  success: z.boolean(),
  errors: z
    .array(messageSchema.extend({ error_chain: z.array(messageSchema).nullish() }))
    .nullish(),
  result: z.unknown().optional(),
  result_info: z.object({ total_pages: z.number().optional() }).nullish(),
});
/** Zones or records. */
const itemsSchema = z.array(
  z.object({
    id: z.string().regex(/^\w+$/),
    name: z.string(),
    status: z.string().optional(),
    content: z.string().optional(),
  }),
);
type Item = z.infer<typeof itemsSchema>[number];

const PERMISSIONS =
  "it needs an API token with the permissions Zone Read and DNS Edit for the zone";
const COMMENT = "ACME challenge, created by Patina";
const RECORD_EXISTS = [81_057, 81_058];
const RECORD_MISSING = [81_044];
/** The lowest value that all plans accept. */
const TTL_SECS = 60;
/** The highest value that the list of zones accepts. */
const PAGE_SIZE = 50;
const PAGES_MAX = 20;
const TUNNEL_TIMEOUT_MS = 30_000;
