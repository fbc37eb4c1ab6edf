/** Finds the scheme, address and port at which a request has arrived, for a rule's `listeners`. */
import type { Arrival } from "#routing/rules/rule-request.ts";
import type { PeerBlock } from "../../http/core/forwarding-lines.ts";
import { clientAddress } from "../../sockets/core/client-address.ts";

/**
 * Returns undefined for a request without a connection, and null if the connection has closed. `namedScheme`
 * is the request's `scheme`. The address and port never come from a header.
 */
export function arrivalOf(peer: PeerBlock, namedScheme: string): Arrival | null | undefined {
  let { local } = peer;
  if (local === undefined) return undefined;
  if (!("port" in local)) {
    const place = local.placeOf?.("local");
    if (place === undefined) return null;
    local = peer.local = place;
  }
  const isTls =
    namedScheme === "" ? peer.listener.isTls : namedScheme === "https" || namedScheme === "wss";
  return { scheme: isTls ? "https" : "http", address: clientAddress(local.host), port: local.port };
}
