/**
 * Finds out whether a host responds right now, and waits for the edges to apply a write. Requests are direct
 * messages in JSON, which are resent until their response arrives.
 *
 *     {"id", "locate": HOST}      ->  {"id", "result": IP | "" | null}     to the member that carries HOST
 *     {"id", "version": NUMBER}   ->  {"id", "result": ""}                 to an edge
 */
import { randomUUID } from "node:crypto";
import { z } from "zod";
import { PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import type { Replica } from "#replica/replica.ts";
import type { ActorId } from "#replica/types.ts";
import { evenPauses, RequestChannel } from "../../request-channel.ts";
import { jsonTopic } from "../../request-topic.ts";
import type { ClusterView } from "../uplink/member/cluster-view.ts";

/** The IP address of a host that has responded, or "" if that is not certified. Null without a response. */
export type Location = string | null;

interface HostContactOptions {
  readonly replica: Pick<Replica, "actorId" | "gossipAddress" | "direct" | "pings" | "versions">;
  readonly view: Pick<ClusterView, "members" | "book" | "edgeActors">;
  /** Locates a restricted host that is connected to this member. */
  readonly locateCarried: (host: string, timeoutMs: number) => Promise<Location>;
}

type Request = z.infer<typeof requestSchema>;
type Response = z.infer<typeof responseSchema>;

export class HostContact {
  readonly #options: HostContactOptions;
  readonly #channel: RequestChannel<Request, Response>;

  constructor(options: HostContactOptions) {
    this.#options = options;
    this.#channel = new RequestChannel(TOPIC, {
      direct: options.replica.direct,
      serve: (request, sender) => this.#serve(request, sender),
      servingMax: SERVING_MAX,
    });
  }

  async locate(host: string): Promise<Location> {
    const { replica, view, locateCarried } = this.#options;
    const member = view.members.get(host);
    if (member?.actorId === replica.actorId) return await this.locateSelf();
    if (member !== undefined) return await this.#ping(member.actorId);
    const lease = view.book.holders.get(host);
    if (lease?.isUp !== true) return null;
    if (lease.member === replica.actorId) return await locateCarried(host, PROBE_MS);
    const result = await this.#request(lease.member, { locate: host });
    // If a live member is too busy to respond, its lease is the only evidence.
    return result === undefined ? "" : result;
  }

  /** A peer sends its ack to this member's advertised address, which proves that the address is correct. */
  async locateSelf(): Promise<Location> {
    const { direct, gossipAddress } = this.#options.replica;
    const peers = direct.members();
    const first = Math.floor(Math.random() * peers.length);
    const witnesses = [...peers.slice(first), ...peers.slice(0, first)].slice(0, WITNESSES);
    const { promise, resolve } = Promise.withResolvers<boolean>();
    const pings = witnesses.map(async (peer) => (await this.#ping(peer)) === null || resolve(true));
    void Promise.all(pings).then(() => resolve(peers.length === 0));
    return (await promise) ? splitHostPort(gossipAddress).host : null;
  }

  /** Resolves when the live edges route by this member's writes so far, or after a timeout. */
  async awaitEdges(): Promise<void> {
    const { replica, view } = this.#options;
    const version = replica.versions.head(replica.actorId);
    await Promise.all(
      [...view.edgeActors].map(async (edge) => {
        if (edge === replica.actorId) await this.#awaitVersion(edge, version);
        else await this.#request(edge, { version });
      }),
    );
  }

  stop(): void {
    this.#channel.close();
  }

  async #ping(member: ActorId): Promise<Location> {
    const address = await this.#options.replica.pings.ping(member, PROBE_MS);
    return address && splitHostPort(address).host;
  }

  /** Without a response, returns null if the target is down, and undefined if it only acknowledges pings. */
  async #request(target: ActorId, body: Omit<Request, "id">): Promise<Location | undefined> {
    const down = new AbortController();
    const pinged = this.#options.replica.pings.ping(target, DEAD_MS);
    void pinged.then((address) => address ?? down.abort());
    const options = { pausesMs: PAUSES_MS, signal: down.signal };
    const response = await this.#channel.call([target], { id: randomUUID(), ...body }, options);
    return response === undefined && (await pinged) === null ? null : response?.result;
  }

  async #serve({ id, locate, version }: Request, sender: ActorId): Promise<Response[]> {
    if (locate !== undefined)
      return [{ id, result: await this.#options.locateCarried(locate, PROBE_MS) }];
    const isApplied = version !== undefined && (await this.#awaitVersion(sender, version));
    return isApplied ? [{ id, result: "" }] : [];
  }

  async #awaitVersion(actorId: ActorId, version: number): Promise<boolean> {
    const { versions } = this.#options.replica;
    try {
      await versions.wait({ actorId, version }, AbortSignal.timeout(RESPONSE_MS));
      return true;
    } catch (error) {
      if (error instanceof PatinaError) return false;
      throw error;
    }
  }
}

const requestSchema = z.object({
  id: z.string(),
  locate: z.string().optional(),
  version: z.number().optional(),
});
const responseSchema = z.object({ id: z.string(), result: z.string().nullable() });
const TOPIC = jsonTopic("addresses", requestSchema, responseSchema);
/** Covers a handshake between continents, and the one-second interval of an uplink's pings. */
const PROBE_MS = 1_500;
/** A member that has died unnoticed delays a join by this much. */
const DEAD_MS = 2_250;
/**
 * Limit for a live member, which may be busy or have to fetch a lost broadcast by sync. A join makes two
 * requests in sequence, and times out after 15 seconds.
 */
const RESPONSE_MS = 6_000;
const RESEND_MS = 250;
const PAUSES_MS = evenPauses(RESPONSE_MS / RESEND_MS, RESEND_MS);
const WITNESSES = 3;
const SERVING_MAX = 256;
