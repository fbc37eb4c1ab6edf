/**
 * Finds out whether any edge can connect to a restricted host's relay. The query is a direct message with
 * `?` and the relay's address, and the response has `+` or `-` instead. Edges of 0.5 ignore it.
 */
import { acceptsConnection } from "#base/net/tcp-probe.ts";
import type { ActorId, DirectMessages } from "../../../../../replica/types.ts";
import { parseAddress } from "../../../../../routing/table/table-rows.ts";
import { resendQuery } from "../../../edge-queries.ts";

export class RelayReach {
  readonly stop: () => void;
  readonly #direct: DirectMessages;
  readonly #self: ActorId;
  /** The function that receives the edges' results, for each address that is being tested. */
  readonly #polls = new Map<string, (edge: ActorId, isReached: boolean) => void>();
  readonly #probing = new Set<string>();

  constructor({ direct, actorId }: { readonly direct: DirectMessages; readonly actorId: ActorId }) {
    this.#direct = direct;
    this.#self = actorId;
    this.stop = direct.listen(TOPIC, (sender, payload) => {
      const text = Buffer.from(payload).toString();
      if (text.startsWith("?")) void this.#probe(text.slice(1), sender);
      else this.#polls.get(text.slice(1))?.(sender, text.startsWith("+"));
    });
  }

  /** Returns true if one of the edges has connected, false if all have failed, and otherwise null. */
  async test(address: string, edges: readonly ActorId[]): Promise<boolean | null> {
    if (edges.length === 0 || this.#polls.has(address) || this.#polls.size >= PROBES_MAX)
      return null;
    const pending = new Set(edges);
    const { promise: response, resolve } = Promise.withResolvers<boolean>();
    this.#polls.set(address, (edge, isReached) => {
      pending.delete(edge);
      if (isReached || pending.size === 0) resolve(isReached);
    });
    const first = pending.has(this.#self) ? [this.#self] : edges.slice(0, 1);
    const send = (attempt: number): boolean => {
      // Most relays are reachable, which one edge can show.
      for (const edge of attempt === 0 ? first : pending) {
        if (edge === this.#self) void this.#probe(address, edge);
        else this.#direct.send(edge, TOPIC, Buffer.from(`?${address}`));
      }
      return true;
    };
    const isReached = await resendQuery({ pausesMs: PAUSES_MS, send, response });
    this.#polls.delete(address);
    return isReached ?? null;
  }

  async #probe(address: string, member: ActorId): Promise<void> {
    const place = parseAddress(address);
    if (place === null || this.#probing.has(address) || this.#probing.size >= PROBES_MAX) return;
    this.#probing.add(address);
    const isReached = await acceptsConnection(place);
    this.#probing.delete(address);
    if (member === this.#self) this.#polls.get(address)?.(member, isReached);
    else this.#direct.send(member, TOPIC, Buffer.from(`${isReached ? "+" : "-"}${address}`));
  }
}

const TOPIC = "relay-reach";
/** A probe times out after 3 s. */
const PAUSES_MS = [500, 4_000, 4_000];
const PROBES_MAX = 64;
