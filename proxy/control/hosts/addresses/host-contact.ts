/**
 * Finds out whether a host responds right now, and waits for the edges to apply a write. Requests are direct
 * messages in JSON, which are resent until their response arrives.
 *
 *     {"id", "locate": HOST}      ->  {"id", "result": IP | "" | null}     to the member that carries HOST
 *     {"id", "version": NUMBER}   ->  {"id", "result": ""}                 to an edge
 */
import { randomUUID } from "node:crypto";
import { PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import type { Replica } from "../../../../replica/replica.ts";
import type { ActorId } from "../../../../replica/types.ts";
import { evenPauses, resendQuery } from "../../edge-queries.ts";
import type { ClusterView } from "../uplink/member/cluster-view.ts";

/** The IP address of a host that has responded, or "" if that is not certified. Null without a response. */
export type Location = string | null;

interface HostContactOptions {
  readonly replica: Pick<Replica, "actorId" | "gossipAddress" | "direct" | "pings" | "versions">;
  readonly view: Pick<ClusterView, "members" | "book" | "edgeActors">;
  /** Locates a restricted host that is connected to this member. */
  readonly locateCarried: (host: string, timeoutMs: number) => Promise<Location>;
}

export class HostContact {
  readonly #options: HostContactOptions;
  readonly #pending = new Map<string, (result: Location) => void>();
  /** IDs of the requests that this member is working on. */
  readonly #serving = new Set<string>();
  readonly stop: () => void;

  constructor(options: HostContactOptions) {
    this.#options = options;
    this.stop = options.replica.direct.listen(TOPIC, (sender, payload) => {
      const message = parseObject(Buffer.from(payload).toString()) ?? {};
      const { id, result } = message;
      if (typeof id !== "string") return;
      if (result === null || typeof result === "string") this.#pending.get(id)?.(result);
      else void this.#serve(sender, id, message);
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
    // A live member of 0.3 ignores the request, so its lease is the only evidence.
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

  async #ping(member: ActorId): Promise<Location> {
    const address = await this.#options.replica.pings.ping(member, PROBE_MS);
    return address && splitHostPort(address).host;
  }

  /** Without a response, returns null if the target is down, and undefined if it only acknowledges pings. */
  async #request(target: ActorId, body: object): Promise<Location | undefined> {
    const id = randomUUID();
    const { promise: response, resolve } = Promise.withResolvers<Location>();
    this.#pending.set(id, resolve);
    const pausesMs = evenPauses(RESPONSE_MS / RESEND_MS, RESEND_MS);
    const send = (): boolean => this.#send(target, { id, ...body });
    const pinged = this.#options.replica.pings.ping(target, DEAD_MS);
    void pinged.then((address) => address ?? resolve(null));
    const result = await resendQuery({ pausesMs, send, response });
    this.#pending.delete(id);
    return result === undefined && (await pinged) === null ? null : result;
  }

  async #serve(sender: ActorId, id: string, request: Record<string, unknown>): Promise<void> {
    if (this.#serving.has(id) || this.#serving.size >= SERVING_MAX) return;
    const { locate, version } = request;
    this.#serving.add(id);
    if (typeof locate === "string")
      this.#send(sender, { id, result: await this.#options.locateCarried(locate, PROBE_MS) });
    else if (typeof version === "number" && (await this.#awaitVersion(sender, version)))
      this.#send(sender, { id, result: "" });
    this.#serving.delete(id);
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

  #send(target: ActorId, message: object): boolean {
    return this.#options.replica.direct.send(target, TOPIC, Buffer.from(JSON.stringify(message)));
  }
}

const TOPIC = "addresses";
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
const WITNESSES = 3;
const SERVING_MAX = 256;
