/** The protocols of services that take requests, as documents and rows name them. */

/** How a service is spoken to. */
export interface HttpProtocol {
  readonly isTls: boolean;
  /** HTTP/2 alone; without TLS the first byte is of it already (prior knowledge). */
  readonly isHttp2: boolean;
}

export const HTTP_PROTOCOLS: ReadonlyMap<string, HttpProtocol> = new Map([
  ["http", { isTls: false, isHttp2: false }],
  ["https", { isTls: true, isHttp2: false }],
  ["h2c", { isTls: false, isHttp2: true }],
  ["h2", { isTls: true, isHttp2: true }],
]);

/** The protocol of the service that edges make up for a gateway of another region. */
export const GATEWAY_PROTOCOL = "patina-gateway";

/** How a service with this protocol is spoken to; undefined = it takes no requests. */
export function spokenAs(protocol: string): HttpProtocol | undefined {
  return HTTP_PROTOCOLS.get(protocol === GATEWAY_PROTOCOL ? "h2" : protocol);
}

/** What tells connections of one protocol from those of another; empty for plain HTTP/1.1. */
export function protocolMark(protocol: string): string {
  const { isTls = false, isHttp2 = false } = spokenAs(protocol) ?? {};
  return `${isTls ? "+tls" : ""}${isHttp2 ? "+h2" : ""}`;
}
