/** Verifies the member at the other end of an uplink or a query. */
import type { TLSSocket } from "node:tls";
import { HOST_POLICIES, verifyHost } from "../../../tls/host-verifier.ts";

/**
 * Returns the member of a completed handshake, or the reason for rejecting it. The client has no rows that could
 * show a member's successor, so it depends on the removal with which a signer bans a replaced host.
 */
export function verifyMember(socket: TLSSocket, isRemoved: (pin: string) => boolean) {
  const certificate = socket.getPeerX509Certificate();
  const evidence = { isRemoved, isSuperseded: () => false };
  return verifyHost(certificate, HOST_POLICIES.uplinkMember, evidence, Date.now());
}
