/**
 * Collects the sessions of outbound-only hosts from the edges, for `patina status` and the dashboard.
 *
 * A query is the JSON `{id, hosts}`, with a short hash of each name, and its response is `{id, rtts}`, with a
 * round-trip time in milliseconds or null for each host.
 */
import { hash, randomInt } from "node:crypto";
import { parseObject } from "#model/settings/setting-values.ts";
import type { ActorId, DirectMessages } from "../../../../../replica/types.ts";
import type { HostSessions } from "../../../monitoring/dashboard/api-schemas.ts";
import { resendQuery } from "../../../edge-queries.ts";
import type { NamedEdge } from "../messages.ts";

interface SessionPollOptions {
  readonly self: ActorId;
  readonly direct: Pick<DirectMessages, "send" | "listen">;
  /** Lists this edge's sessions. It must not reject. */
  readonly listOwn: () => Promise<readonly { readonly host: string; readonly rttMs: number }[]>;
}

export class SessionPoll {
  readonly stop: () => void;
  readonly #options: SessionPollOptions;
  readonly #waiting = new Map<unknown, (rtts: readonly unknown[]) => void>();
  #reading: Promise<Map<unknown, number>> | null = null;

  constructor(options: SessionPollOptions) {
    this.#options = options;
    this.stop = options.direct.listen(TOPIC, (sender, payload) => {
      const { id, hosts, rtts } = parseObject(Buffer.from(payload).toString()) ?? {};
      if (Array.isArray(rtts)) this.#waiting.get(id)?.(rtts);
      else if (typeof id === "number" && Array.isArray(hosts) && hosts.length <= HOSTS_PER_QUERY)
        void this.#readOwn(hosts).then((own) => this.#send(sender, { id, rtts: own }));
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

  async #query(edge: ActorId, hosts: readonly string[]): Promise<readonly unknown[] | undefined> {
    if (edge === this.#options.self) return await this.#readOwn(hosts);
    const id = randomInt(2 ** 40);
    const response = new Promise<readonly unknown[]>((resolve) => this.#waiting.set(id, resolve));
    const send = () => this.#send(edge, { id, hosts });
    return await resendQuery({ pausesMs: PAUSES_MS, send, response }).finally(() =>
      this.#waiting.delete(id),
    );
  }

  /** Concurrent queries share one request to the relay. */
  async #readOwn(keys: readonly unknown[]): Promise<(number | null)[]> {
    const rttByKey = await (this.#reading ??= this.#options.listOwn().then((all) => {
      this.#reading = null;
      return new Map(all.map(({ host, rttMs }) => [keyOf(host), Math.round(rttMs * 10) / 10]));
    }));
    return keys.map((key) => rttByKey.get(key) ?? null);
  }

  #send(target: ActorId, message: object): boolean {
    return this.#options.direct.send(target, TOPIC, Buffer.from(JSON.stringify(message)));
  }
}

function sessionOf(edge: string, rtt: unknown): HostSessions["sessions"][number] {
  if (typeof rtt === "number") return { edge, state: "connected", rtt_ms: rtt };
  return { edge, state: rtt === null ? "missing" : "unknown", rtt_ms: null };
}

function keyOf(host: string): string {
  return hash("sha256", host, "base64url").slice(0, 8);
}

const TOPIC = "host-sessions";
/** Fits both messages into `DIRECT_PAYLOAD_BYTES_MAX`. */
const HOSTS_PER_QUERY = 80;
const PAUSES_MS = [350, 350];
