/**
 * Verifies a peer's identity after the TLS library has validated its certificate chain.
 *
 * The key must not belong to a removed host, and a server's certificate must list the dialled IP
 * address. With actor verification, both certificates must contain an actor ID (`urn:uuid:...`), and a
 * server's must match the member known at that address. The message handlers are responsible for
 * checking that the peer then uses only that ID.
 */
import { X509Certificate } from "node:crypto";
import type { ActorId, Address } from "../../types.ts";
import { actorOf } from "../certificates/certificate-check.ts";
import { pinOf } from "../certificates/key-pin.ts";
import { parseAddress } from "./address.ts";

/**
 * The certificate's actor ID (null without actor verification) and the certificate with the pin of its
 * key, if there is one, or the reason for rejecting it.
 */
type PeerVerification =
  | { readonly actorId: ActorId | null; readonly leaf?: PeerLeaf | undefined }
  | { readonly refusal: string };

export interface PeerLeaf {
  readonly keyPin: string;
  readonly certificate: X509Certificate;
}

/** The reason that a removed or superseded host receives when its connection is closed. */
export const HOST_REMOVED = "the host has been removed from the cluster, or superseded";

/** Verifies a peer's DER leaf certificate. `leaf` is undefined if the peer presented none. */
export type PeerVerifier = (
  leaf: Uint8Array | undefined,
  end: { readonly remote: Address; readonly isOutgoing: boolean },
) => PeerVerification;

/** The checks to apply to a peer's certificate. */
interface PeerRules {
  readonly checksServers: boolean;
  readonly checksClients: boolean;
  readonly verifiesActors: boolean;
  readonly isRevoked: (keyPin: string, certificate: X509Certificate) => boolean;
  /** Returns whether `actorId` is acceptable for the replica at `target`. */
  readonly mayBe: (target: Address, actorId: ActorId) => boolean;
}

/** Creates the function that verifies peer certificates. It never throws. */
export function createPeerVerifier({
  checksServers,
  checksClients,
  verifiesActors,
  isRevoked,
  mayBe,
}: PeerRules): PeerVerifier {
  return (der, { remote, isOutgoing }) => {
    const certificate = der === undefined ? null : new X509Certificate(der);
    // A resumed session skips the TLS library's checks, and must not hide the client's key.
    if (certificate === null && !isOutgoing && checksClients) return { refusal: "no certificate" };
    const leaf = certificate ? { keyPin: pinOf(certificate.publicKey), certificate } : undefined;
    if (leaf && isRevoked(leaf.keyPin, leaf.certificate)) return { refusal: HOST_REMOVED };
    if (isOutgoing && checksServers) {
      const host = parseAddress(remote)?.host ?? remote;
      if (certificate?.checkIP(host) === undefined) {
        return { refusal: `certificate does not name ${host}` };
      }
    }
    if (!verifiesActors) return { actorId: null, leaf };
    const actorId = certificate === null ? null : actorOf(certificate);
    if (actorId === null) return { refusal: "certificate names no actor" };
    if (isOutgoing && !mayBe(remote, actorId)) {
      return {
        refusal: `certificate names actor ${actorId}, which is not the member at ${remote}`,
      };
    }
    return { actorId, leaf };
  };
}

/**
 * Returns true if the actor is a member at `target`, or if no member is known there. O(members).
 */
export function isExpectedActor(
  members: readonly { readonly actor: { readonly id: ActorId; readonly addr: Address } }[],
  target: Address,
  actorId: ActorId,
): boolean {
  const there = members.filter(({ actor }) => actor.addr === target);
  return there.length === 0 || there.some(({ actor }) => actor.id === actorId);
}
