/** Responds to the requests of `../queries.ts`. */
import type { X509Certificate } from "node:crypto";
import type { TLSSocket } from "node:tls";
import { splitHostPort } from "#base/net/host-port.ts";
import { addressValue } from "#base/net/network-set.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { Removal } from "#proxy/removals/removal.ts";
import { clientAddress } from "#proxy/sockets/core/client-address.ts";
import { arrival, type Arrival } from "../../addresses/arrival.ts";
import { identityTextOf, verifyIdentity } from "../../enrollment/host-identity.ts";
import { isRestricted } from "../../enrollment/protocol.ts";
import { HOST_POLICIES } from "#proxy/tls/host-verifier.ts";
import { FrameSocket } from "../frame-socket.ts";
import type { QueryResponse } from "../queries.ts";
import { type ClientEvidence, verifyClient, verifyRestrictedClient } from "./client-verifier.ts";
import { membersFor, type Member } from "./cluster-view.ts";

export interface QueryServerOptions extends ClientEvidence {
  /** Returns the removals of the key with this pin. */
  readonly removalsOf: (pin: string) => readonly Removal[];
  readonly liveMembers: () => readonly Member[];
  /** Returns false if the arrival could not be recorded. */
  readonly admit: (arrival: Arrival) => Promise<boolean>;
}

export class QueryServer {
  readonly #options: QueryServerOptions;
  /** The pins of the hosts whose arrival is being recorded, or has just been. */
  readonly #arriving = new Set<string>();

  constructor(options: QueryServerOptions) {
    this.#options = options;
  }

  /** `keep` exempts the connection from the listener's setup timeout. */
  accept(socket: TLSSocket, keep: () => void): void {
    const frames = new FrameSocket<QueryResponse>(socket, () => {
      const frame = frames.read();
      if (frame === null) return;
      socket.removeAllListeners("readable");
      void this.#respond(socket, frame.value, keep).then((response) => {
        frames.send(response);
        socket.destroySoon();
      });
    });
  }

  async #respond(socket: TLSSocket, query: unknown, keep: () => void): Promise<QueryResponse> {
    const { removalsOf, liveMembers } = this.#options;
    const certificate = socket.getPeerX509Certificate();
    if (certificate === undefined || !isObject(query)) return { error: "the query is malformed" };
    if (query["kind"] === "arrival") {
      const from = clientAddress(socket.remoteAddress ?? "");
      return await this.#admit({ certificate, from, keep }, query);
    }
    if (query["kind"] === "move") return this.#findMove(certificate);
    const { kind, pin } = query;
    if (kind !== "members" || typeof pin !== "string") return { error: "the query is unknown" };
    const host = verifyRestrictedClient(certificate, this.#options);
    if (!host.ok) return { error: host.error };
    const removals = removalsOf(pin).map((one) => JSON.stringify(one));
    return { members: membersFor(host.value, liveMembers()), removals };
  }

  #findMove(certificate: X509Certificate): QueryResponse {
    const evidence = { ...this.#options, isSuperseded: () => false };
    const host = verifyClient(certificate, HOST_POLICIES.arrival, evidence);
    if (!host.ok) return { error: host.error };
    return { identity: this.#options.findMove?.(certificate) ?? undefined };
  }

  async #admit(
    client: { certificate: X509Certificate; from: string; keep: () => void },
    { formerIp, isSuccessor }: Record<string, unknown>,
  ): Promise<QueryResponse> {
    const { authorities, admit } = this.#options;
    const { certificate, from, keep } = client;
    const verified = verifyClient(certificate, HOST_POLICIES.arrival, this.#options);
    if (!verified.ok) return { error: verified.error };
    const host = verifyIdentity(identityTextOf(certificate) ?? "", authorities());
    if (host?.id !== verified.value.pin)
      return { error: "the certificate is not from a signer of this cluster" };
    const { host: ip, port } = splitHostPort(host.cluster.address);
    // An old certificate proves nothing about who has its address now.
    if (Math.abs(Date.now() - (host.addressedAtMs ?? host.joinedAtMs)) > RECENT_MS)
      return { error: "the host has not joined recently; check the clocks" };
    if (host.isAssigned !== true && addressValue(from) !== addressValue(ip))
      return { error: `the host has joined at ${ip}, but connects from ${from}` };
    const gossipPort = isRestricted(host) ? null : port;
    const { name, id } = host;
    const read = arrival.safeParse({ name, id, ip, gossipPort, formerIp, isSuccessor });
    if (!read.success) return { error: "the query is malformed" };
    if (this.#arriving.has(host.id)) return { error: "the host has just announced itself" };
    this.#arriving.add(host.id);
    keep();
    const isRecorded = await admit(read.data);
    setTimeout(() => this.#arriving.delete(host.id), PAUSE_MS).unref();
    return isRecorded ? {} : { error: "the member cannot use its database" };
  }
}

/** Time after a signer has observed an address during which the host may announce it. Clocks can differ. */
const RECENT_MS = 600_000;
/** Each announcement scans all services. */
const PAUSE_MS = 2_000;
