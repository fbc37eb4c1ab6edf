/**
 * Chooses the source address of a visitor's connection to a service on loopback.
 *
 * PostgreSQL, Redis and others give a client at 127.0.0.1 the rights of a local user, so a TCP service should
 * see another address. An HTTP service needs 127.0.0.1, because apps trust forwarding headers only from there.
 */
import { LOOPBACK } from "#base/net/network-set.ts";
import { isTcpProtocol } from "./tcp-claims.ts";

/** The values of a service's `connect_as`. */
export const CONNECT_AS = ["local", "remote"] as const;
export type ConnectAs = (typeof CONNECT_AS)[number];

/** `configured` stands for `local_services.tcp_connect_as` on the host that connects. */
export type SourceChoice = "remote" | "configured";

/** Linux assigns all of 127.0.0.0/8 to loopback, so this address needs no setup. */
export const REMOTE_SOURCE_IP = "127.64.0.1";

/** Returns undefined if the kernel chooses the source. `connectAs` is the stored value, if there is one. */
export function sourceChoiceOf(
  { host, protocol }: { readonly host: string; readonly protocol: string },
  connectAs: string | undefined,
): SourceChoice | undefined {
  if (connectAs === "local" || (connectAs === undefined && !isTcpProtocol(protocol)))
    return undefined;
  // IPv6 has only one loopback address. If a DNS name has led there, an explicit choice fails to connect.
  if (connectAs !== undefined) return LOOPBACK.has(host) ? "remote" : undefined;
  return host.startsWith("127.") ? "configured" : undefined;
}

/** Returns the address to bind, or undefined if the kernel chooses it. */
export function sourceIpOf(
  choice: SourceChoice | undefined,
  configured: ConnectAs | undefined,
): string | undefined {
  const connectAs = choice === "configured" ? configured : choice;
  return connectAs === "remote" ? REMOTE_SOURCE_IP : undefined;
}
