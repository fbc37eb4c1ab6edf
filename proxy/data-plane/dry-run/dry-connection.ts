/** Predicts the connection of an explained request: its listener, the block list and the TLS handshake. */
import { X509Certificate } from "node:crypto";
import { isIP } from "node:net";
import { normaliseHost } from "#base/net/host-port.ts";
import type { HttpsState } from "#base/net/https-state.ts";
import { redirectsToHttps } from "#base/net/public-names.ts";
import { decodeTcpService, isPortClaim } from "#model/rows/tcp-claims.ts";
import type { TableReader } from "#routing/table/table-reader.ts";
import { tcpRouteOf } from "#routing/table/tcp-routes.ts";
import type { Place } from "#routing/types.ts";
import type { PatinaConfig } from "../../config/config.ts";
import { clientFacts } from "../../exchange/listener-share.ts";
import type { BlockList } from "../../listeners/block-list.ts";
import type { HttpListener } from "../../listeners/http-listener.ts";
import type { ConnectionSink } from "../../listeners/types.ts";
import { writeTunnelRequest } from "../../tcp/tunnel-request.ts";
import { isHostname } from "../../tls/core/server-names.ts";
import type { Pending } from "../../tls/pending.ts";
import type { DryRequest } from "./dry-engine.ts";
import { type Outcome, outcomeOf, type PlanQuery, type RequestPlan } from "./request-plan.ts";

/** The listeners of the real data plane, and the state that they consult. */
export interface Entrance {
  readonly config: PatinaConfig;
  readonly table: Pick<TableReader, "hostnameOf" | "routeOf">;
  readonly blockList: Pick<BlockList, "has">;
  /** The HTTP listener and then the HTTPS listener, once they accept connections. */
  readonly listeners: readonly HttpListener[];
  readonly tcpPlaces: () => readonly Place[];
  readonly httpsStateOf: (host: string) => Pending<HttpsState>;
}

export interface DryConnection extends Pick<RequestPlan, "host" | "scheme"> {
  readonly request: DryRequest;
  /** The reason why the client cannot send its request, or null if it can. */
  readonly failure: Outcome | null;
}

/**
 * Stands for a visitor whom no rule names. No client has an address of AS112 (RFC 7535), and unlike the ranges
 * for documentation, it is absent from the usual lists of bogons. Nothing is sent to it.
 */
const ASSUMED_CLIENT = "192.31.196.1";

export async function connect(
  entrance: Entrance,
  sinks: Readonly<Record<"http" | "https", ConnectionSink>>,
  query: PlanQuery,
): Promise<DryConnection> {
  const { tls: https, trusted_proxies, proxy_protocol_from } = entrance.config.proxy;
  const { host, request } = query;
  const name = normaliseHost(host).replace(/^\[(.*)\]$/, "$1");
  const claim = findClaim(entrance, query, name);
  const scheme = claim?.scheme ?? (await chooseScheme(entrance, sinks.http, query, name));
  const isTlsAhead =
    scheme === "https" &&
    https.addr === undefined &&
    trusted_proxies.length + proxy_protocol_from.length > 0;
  const isTls = scheme === "https" && !isTlsAhead;
  const port = portOf(host) ?? (scheme === "http" ? 80 : 443);
  const local = { host: request.localAddress ?? "", port };
  const address = request.clientAddress || ASSUMED_CLIENT;
  const sink = isTls ? sinks.https : sinks.http;
  const serverName = isHostname(name) && isIP(name) === 0 ? name : "";
  const requestedCas = isTls && serverName !== "" ? sink.clientCasFor(serverName) : null;
  const tls = isTls ? { serverName, requestedCas, certificate: null } : undefined;
  const socket = { remoteAddress: address, placeOf: () => local };
  const client = clientFacts(sink.share, socket, { address, isTls: isTlsAhead }, tls);
  const isBlocked = entrance.blockList.has(client.address) && !client.peer.isTrusted;
  const failure =
    (isBlocked ? BLOCKED : null) ??
    listenerFailure(entrance, host, isTls) ??
    (claim === null && !isTlsAhead ? schemeFailure(entrance, portOf(host), isTls) : null) ??
    (isTls ? await handshakeFailure(entrance, name, request.localAddress) : null);
  const typedHost = request.headers.find(([key]) => key === "host")?.[1];
  if (claim === null) {
    const head = headOf(query, typedHost === undefined);
    return { host: typedHost ?? host, scheme, failure, request: { head, client, tcp: null } };
  }
  const head = writeTunnelRequest({
    ...claim,
    source: { host: address, port },
    destination: local,
  });
  const tcp = { name: claim.name, route: tcpRouteOf(claim.appId, claim.service) };
  return { host, scheme, failure, request: { head, client, tcp } };
}

/** Returns the TCP service that the port or the server name selects, or null for an HTTP request. */
function findClaim({ config, table }: Entrance, { host, request }: PlanQuery, serverName: string) {
  const { sni, postgres_addr: postgres } = config.proxy.tcp;
  const isByPort = isPortClaim(host);
  const isByName = request.scheme === "https" && (sni || postgres !== undefined);
  const name = isByPort ? host : serverName;
  const route = isByPort || isByName ? table.routeOf(name) : null;
  const service = decodeTcpService(route?.service ?? null);
  if (!isByPort && service === null) return null;
  const scheme = !isByPort && service?.mode === "terminate" ? "https" : "tcp";
  return { name, appId: route?.appId ?? "", service: service?.name ?? "", scheme } as const;
}

/** Without a typed scheme, it is HTTPS unless the host lacks a certificate and is meant for plain HTTP. */
async function chooseScheme(
  entrance: Entrance,
  { share }: ConnectionSink,
  { host, request, isSchemeAssumed }: PlanQuery,
  name: string,
): Promise<"http" | "https"> {
  if (isSchemeAssumed !== true) return request.scheme === "http" ? "http" : "https";
  const { addr, redirect_http: redirects } = entrance.config.proxy.tls;
  const httpPorts = [80, entrance.listeners[0]?.address.port];
  if (addr === undefined || httpPorts.includes(portOf(host) ?? -1)) return "http";
  if ((await handshakeFailure(entrance, name, request.localAddress)) === null) return "https";
  const isForHttp =
    share.parts.policies.of(name).settings["redirect_https"] === false ||
    (redirects === "public" && !redirectsToHttps(redirects, name)) ||
    (await entrance.httpsStateOf(name)) === "off";
  return isForHttp ? "http" : "https";
}

function listenerFailure(entrance: Entrance, host: string, isTls: boolean): Outcome | null {
  const fail = (summary: string): Outcome => outcomeOf({ kind: "no_connection", summary });
  if (isTls && entrance.config.proxy.tls.addr === undefined)
    return fail("the connection fails, because this edge has no HTTPS listener");
  if (entrance.listeners.length <= Number(isTls))
    return fail("the connection fails, because this edge is not accepting connections yet");
  if (isPortClaim(host) && !entrance.tcpPlaces().some(({ port }) => port === portOf(host)))
    return fail("the connection fails, because the port is not in proxy.tcp.ports");
  return null;
}

/** Detects a URL that has the port of the listener for the other scheme. Any other port may be forwarded. */
function schemeFailure(
  { config, listeners }: Entrance,
  port: number | null,
  isTls: boolean,
): Outcome | null {
  const [http, https] = listeners.map(({ address }) => address.port);
  const isWrong = isTls ? port === http && port !== config.proxy.tls.public_port : port === https;
  if (!isWrong || http === https) return null;
  const summary = `the connection fails, because this edge serves ${isTls ? "plain HTTP" : "HTTPS"} on port ${port}`;
  return outcomeOf({ kind: "no_connection", summary });
}

/** Checks the name and the validity period, as a client does. Whether it trusts the issuer is unknown. */
async function handshakeFailure(
  { listeners }: Entrance,
  name: string,
  localAddress = name,
): Promise<Outcome | null> {
  const fail = (reason: string): Outcome =>
    outcomeOf({ kind: "handshake_failure", summary: `the TLS handshake fails, because ${reason}` });
  const acceptor = listeners[1]?.acceptor;
  const isAddress = isIP(name) !== 0;
  const handshake = await (isAddress
    ? acceptor?.handshakeFor(null, () => localAddress)
    : acceptor?.previewHandshake(name));
  const [certificate] = handshake?.certificates ?? [];
  if (certificate === undefined) return fail(`${name} has no certificate`);
  const leaf = new X509Certificate(certificate.chain);
  const isMatch = isAddress ? leaf.checkIP(name) : isHostname(name) && leaf.checkHost(name);
  if (!isMatch) return fail(`${name} has no certificate, and clients reject the default one`);
  const nowMs = Date.now();
  if (leaf.validToDate.getTime() < nowMs) return fail(`the certificate of ${name} has expired`);
  return leaf.validFromDate.getTime() > nowMs
    ? fail(`the certificate of ${name} is not valid yet`)
    : null;
}

function headOf({ host, request }: PlanQuery, needsHost: boolean): Buffer {
  const { method, target, headers } = request;
  const all = needsHost ? [["host", host], ...headers] : headers;
  const lines = all.map(([name, value]) => `${name}: ${value}\r\n`);
  return Buffer.from(`${method} ${target} HTTP/1.1\r\n${lines.join("")}\r\n`);
}

function portOf(host: string): number | null {
  const port = /:(\d+)$/.exec(host)?.[1];
  return port === undefined ? null : Number(port);
}

const BLOCKED = outcomeOf({
  kind: "no_connection",
  summary: "the edge closes the connection, because the client is on the block list",
  filter: "block list",
});
