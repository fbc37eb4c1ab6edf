/**
 * Finds out whether any edge can connect to a restricted host's relay. The request is a direct message with
 * `?` and the relay's address, and the response has `+` or `-` instead.
 */
import { acceptsConnection } from "#base/net/tcp-probe.ts";
import type { ActorId, DirectMessages } from "#replica/types.ts";
import { parseAddress } from "#routing/table/table-rows.ts";
import { RequestChannel } from "../../../request-channel.ts";
import type { Codec, RequestTopic } from "../../../request-topic.ts";

interface Probe {
  readonly sign: string;
  readonly address: string;
}

export class RelayReach {
  readonly #channel: RequestChannel<Probe, Probe>;
  readonly #self: ActorId;
  readonly #testing = new Set<string>();

  constructor({ direct, actorId }: { readonly direct: DirectMessages; readonly actorId: ActorId }) {
    this.#self = actorId;
    this.#channel = new RequestChannel(TOPIC, {
      direct,
      self: actorId,
      serve,
      servingMax: PROBES_MAX,
    });
  }

  /** Returns true if one of the edges has connected, false if all have failed, and otherwise null. */
  async test(address: string, edges: readonly ActorId[]): Promise<boolean | null> {
    if (edges.length === 0 || this.#testing.has(address) || this.#testing.size >= PROBES_MAX)
      return null;
    this.#testing.add(address);
    const request = { sign: "?", address };
    // Most relays are reachable, which one edge can show.
    const first = edges.includes(this.#self) ? [this.#self] : edges.slice(0, 1);
    const early = await this.#channel.callAll(first, request, { pausesMs: FIRST_PAUSES_MS });
    const others = early.values().some(isReached) ? [] : edges.filter((edge) => !early.has(edge));
    const late = await this.#channel.callAll(others, request, {
      pausesMs: PAUSES_MS,
      isFinal: isReached,
    });
    this.#testing.delete(address);
    if ([...early.values(), ...late.values()].some(isReached)) return true;
    return others.every((edge) => late.has(edge)) ? false : null;
  }

  stop(): void {
    this.#channel.close();
  }
}

async function serve({ address }: Probe): Promise<Probe[]> {
  const place = parseAddress(address);
  return place === null ? [] : [{ sign: (await acceptsConnection(place)) ? "+" : "-", address }];
}

function isReached({ sign }: Probe): boolean {
  return sign === "+";
}

function probeCodec(signs: readonly string[]): Codec<Probe> {
  return {
    encode: ({ sign, address }) => Buffer.from(sign + address),
    decode(payload) {
      const text = Buffer.from(payload).toString();
      const sign = text.charAt(0);
      return signs.includes(sign) ? { sign, address: text.slice(1) } : undefined;
    },
  };
}

const TOPIC: RequestTopic<Probe, Probe> = {
  name: "relay-reach",
  request: probeCodec(["?"]),
  response: probeCodec(["+", "-"]),
  keyOf: ({ address }) => address,
};
const FIRST_PAUSES_MS = [500];
/** A probe times out after 3 s. */
const PAUSES_MS = [4_000, 4_000];
const PROBES_MAX = 64;
