/**
 * Holds back a transport's events until the replica has joined its cluster.
 *
 * The transport opens first, because the state machine needs its address, and peers that know that address
 * connect immediately. Before the join, the replica does not know its bootstrap peers, whether it may fetch
 * a snapshot, or whether it is a clone, so it must not exchange anything with them.
 *
 * Datagrams are delivered later, because a peer may wait for seconds before it repeats an announcement.
 * Streams are dropped, and sync fetches their changes.
 */
import type { TransportEvents } from "../types.ts";
import { rejectEarlyStream } from "./api-streams.ts";
import type { ReplicaDriver } from "./replica-driver.ts";

type Receiver = Pick<ReplicaDriver, "transportEvents" | "run">;

export class LateEvents {
  #driver: Receiver | null = null;
  readonly #datagrams: Parameters<TransportEvents["datagram"]>[] = [];

  /** The handlers to pass to the transport. */
  readonly handlers: TransportEvents = {
    datagram: (bytes, remote, actorId) => {
      if (this.#driver) this.#driver.transportEvents.datagram(bytes, remote, actorId);
      else if (this.#datagrams.length < DATAGRAMS_MAX)
        this.#datagrams.push([Uint8Array.from(bytes), remote, actorId]);
    },
    uniFrames: (...stream) => this.#driver?.transportEvents.uniFrames(...stream),
    biStream: (stream) =>
      this.#driver ? this.#driver.transportEvents.biStream(stream) : rejectEarlyStream(stream),
    rtt: (...sample) => this.#driver?.transportEvents.rtt(...sample),
    connection: (...edge) => this.#driver?.transportEvents.connection(...edge),
    refused: (...peer) => this.#driver?.transportEvents.refused?.(...peer),
  };

  /** Null until the replica has joined. */
  get driver(): Receiver | null {
    return this.#driver;
  }

  /** Delivers the datagrams that have arrived, and all later events, to a driver that has been started. */
  connect(driver: Receiver): void {
    this.#driver = driver;
    for (const datagram of this.#datagrams.splice(0)) driver.transportEvents.datagram(...datagram);
  }
}

/** Limits the buffered datagrams to about 300 KiB. */
const DATAGRAMS_MAX = 256;
