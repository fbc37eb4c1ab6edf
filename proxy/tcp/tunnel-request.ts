/**
 * Represents a TCP connection as an HTTP upgrade request. The exchange routes it like any other request,
 * and sends it only to the gateway of another region, never to a machine.
 *
 * The request's host is `*`, which no app can have. An edge therefore never forwards a client's request
 * with that host, and a gateway that predates TCP services responds with 404.
 */
import { bytesOf } from "../http/core/bytes.ts";
import { headerValues } from "../http/core/header-edits.ts";
import type { RequestHead } from "../http/core/request-head.ts";
import type { Window } from "../http/types.ts";
import type { Upstream } from "../upstream/types.ts";
import type { ConnectionEnds } from "./core/proxy-header.ts";

/** The service that a TCP connection is for. */
export interface TcpTarget extends ConnectionEnds {
  /** The server name or port claim by which the client has selected the service. */
  readonly name: string;
  readonly appId: string;
  readonly service: string;
  /** The machine, or the gateway of a region, that must receive the connection. */
  readonly upstream?: Pick<Upstream, "machineId" | "region" | "isGateway">;
}

/** A gateway's response once it has connected to a machine. */
export const TUNNEL_RESPONSE: Uint8Array = bytesOf(
  "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: patina-tcp\r\n\r\n",
);

export function writeTunnelRequest(target: TcpTarget): Buffer {
  const { name, appId, service, source, destination } = target;
  const fields = new URLSearchParams({
    name,
    app: appId,
    service,
    src: source.host,
    sport: String(source.port),
    dst: destination.host,
    dport: String(destination.port),
  });
  const lines = "TCP / HTTP/1.1\r\nhost: *\r\nconnection: upgrade\r\nupgrade: patina-tcp";
  return Buffer.from(`${lines}\r\n${HEADER}: ${fields.toString()}\r\n\r\n`, "latin1");
}

/** Returns the target of a request from another edge, or null if it is an ordinary request. */
export function readTunnelRequest(head: RequestHead, window: Window): TcpTarget | null {
  const { hostStart, hostEnd } = head.target;
  if (hostEnd - hostStart !== 1 || window.bytes[window.start + hostStart] !== ASTERISK) return null;
  const [value] = headerValues(head.lines, window, HEADER);
  if (value === undefined || !head.connection.isUpgrade) return null;
  const fields = new URLSearchParams(value);
  const field = (name: string): string => fields.get(name) ?? "";
  return {
    name: field("name"),
    appId: field("app"),
    service: field("service"),
    source: { host: field("src"), port: Number(field("sport")) & 0xffff },
    destination: { host: field("dst"), port: Number(field("dport")) & 0xffff },
  };
}

const HEADER = "tcp-connection";
const ASTERISK = 0x2a;
