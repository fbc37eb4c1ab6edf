/** Connects a transport to a driver that is created after it. */
import type { TransportEvents } from "../types.ts";
import type { ReplicaDriver } from "./replica-driver.ts";

/** Returns handlers that forward events to `late.driver`, and drop them while it is null. */
export function lateEventsOf(late: { readonly driver: ReplicaDriver | null }): TransportEvents {
  return {
    datagram: (...packet) => late.driver?.transportEvents.datagram(...packet),
    uniFrames: (...stream) => late.driver?.transportEvents.uniFrames(...stream),
    biStream: (stream) =>
      late.driver ? late.driver.transportEvents.biStream(stream) : stream.abort(),
    rtt: (...sample) => late.driver?.transportEvents.rtt(...sample),
    connection: (...edge) => late.driver?.transportEvents.connection(...edge),
    refused: (...peer) => late.driver?.transportEvents.refused?.(...peer),
  };
}
