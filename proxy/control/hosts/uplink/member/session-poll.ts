/**
 * Collects the sessions of outbound-only hosts from the edges, for `patina status` and the dashboard.
 *
 * A query is the JSON `{id, hosts}`, with a short hash of each name, and its response is `{id, rtts}`, with a
 * round-trip time in milliseconds or null for each host.
 */
import { hash, randomInt } from "node:crypto";
import { z } from "zod";
import { sharedResult } from "#base/shared-result.ts";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import type { HostSessions } from "../../../monitoring/dashboard/api-schemas.ts";
import { RequestChannel } from "../../../request-channel.ts";
import { jsonTopic } from "../../../request-topic.ts";
import type { NamedEdge } from "../messages.ts";

interface SessionPollOptions {
  readonly self: ActorId;
  readonly direct: Pick<DirectMessages, "send" | "listen">;
  /** Lists this edge's sessions. It must not reject. */
  readonly listOwn: () => Promise<readonly { readonly host: string; readonly rttMs: number }[]>;
}

export class SessionPoll {
  readonly #options: SessionPollOptions;
  readonly #channel: RequestChannel<z.infer<typeof querySchema>, z.infer<typeof responseSchema>>;
  /** Concurrent queries share one request to the relay. */
  readonly #readRtts = sharedResult(0, async () => {
    const all = await this.#options.listOwn();
    return new Map(all.map(({ host, rttMs }) => [keyOf(host), Math.round(rttMs * 10) / 10]));
  });

  constructor(options: SessionPollOptions) {
    this.#options = options;
    this.#channel = new RequestChannel(TOPIC, {
      direct: options.direct,
      serve: async ({ id, hosts }) => [{ id, rtts: await this.#readOwn(hosts) }],
    });
  }

  /** Returns an entry for each host, with the state of its session to each edge. */
  async collect(hosts: readonly string[], edges: readonly NamedEdge[]): Promise<HostSessions[]> {
    const batches = Map.groupBy(hosts, (_host, at) => Math.floor(at / HOSTS_PER_QUERY));
    const collected = [...batches.values()].map(async (batch) => {
      const keys = batch.map(keyOf);
      const responses = await Promise.all(edges.map(([, actorId]) => this.#query(actorId, keys)));
      return batch.map((host, at) => ({
        host,
        sessions: edges.map(([edge], index) => sessionOf(edge, responses[index]?.[at])),
      }));
    });
    return (await Promise.all(collected)).flat();
  }

  stop(): void {
    this.#channel.close();
  }

  async #query(edge: ActorId, hosts: string[]): Promise<readonly unknown[] | undefined> {
    if (edge === this.#options.self) return await this.#readOwn(hosts);
    const query = { id: randomInt(2 ** 40), hosts };
    return (await this.#channel.call([edge], query, { pausesMs: PAUSES_MS }))?.rtts;
  }

  async #readOwn(keys: readonly string[]): Promise<(number | null)[]> {
    const rttByKey = await this.#readRtts();
    return keys.map((key) => rttByKey.get(key) ?? null);
  }
}

function sessionOf(edge: string, rtt: unknown): HostSessions["sessions"][number] {
  if (typeof rtt === "number") return { edge, state: "connected", rtt_ms: rtt };
  return { edge, state: rtt === null ? "missing" : "unknown", rtt_ms: null };
}

function keyOf(host: string): string {
  return hash("sha256", host, "base64url").slice(0, 8);
}

/** Fits both messages into `DIRECT_PAYLOAD_BYTES_MAX`. */
const HOSTS_PER_QUERY = 80;
const querySchema = z.object({ id: z.number(), hosts: z.array(z.string()).max(HOSTS_PER_QUERY) });
const responseSchema = z.object({ id: z.number(), rtts: z.array(z.unknown()) });
const TOPIC = jsonTopic("host-sessions", querySchema, responseSchema);
const PAUSES_MS = [350, 350];
