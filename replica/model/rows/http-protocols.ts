/**
 * The protocols of services that can receive HTTP requests, by the names used in service
 * definitions and database rows.
 */
import { isTcpProtocol } from "./tcp-claims.ts";

/** Describes how to connect to a service. */
interface HttpProtocol {
  readonly isTls: boolean;
  /**
   * True for HTTP/2 only. Without TLS, the connection uses prior knowledge instead of an upgrade.
   */
  readonly isHttp2: boolean;
  /** Any certificate is accepted. Earlier releases send no requests to such a service. */
  readonly skipsVerification?: true;
}

export const HTTP_PROTOCOLS: ReadonlyMap<string, HttpProtocol> = new Map<string, HttpProtocol>([
  ["http", { isTls: false, isHttp2: false }],
  ["https", { isTls: true, isHttp2: false }],
  ["h2c", { isTls: false, isHttp2: true }],
  ["h2", { isTls: true, isHttp2: true }],
  ["https-unverified", { isTls: true, isHttp2: false, skipsVerification: true }],
  ["h2-unverified", { isTls: true, isHttp2: true, skipsVerification: true }],
]);

/** Protocol of the synthetic service that an edge creates for another region's gateway. */
export const GATEWAY_PROTOCOL = "patina-gateway";

/**
 * Returns how to connect to a service with this protocol, or undefined if it cannot receive HTTP
 * requests.
 */
export function httpProtocolOf(protocol: string): HttpProtocol | undefined {
  return HTTP_PROTOCOLS.get(protocol === GATEWAY_PROTOCOL ? "h2" : protocol);
}

/** Returns a suffix that distinguishes connections by protocol. It is empty for plain HTTP/1.1. */
export function protocolSuffix(protocol: string): string {
  if (isTcpProtocol(protocol)) return "+tcp";
  const { isTls = false, isHttp2 = false, skipsVerification } = httpProtocolOf(protocol) ?? {};
  return `${isTls ? "+tls" : ""}${isHttp2 ? "+h2" : ""}${skipsVerification ? "+unverified" : ""}`;
}
