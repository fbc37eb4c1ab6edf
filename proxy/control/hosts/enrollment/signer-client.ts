/** Sends requests to a signing host, after verifying that it holds the key of the expected CA. */
import { X509Certificate } from "node:crypto";
import { lookup } from "node:dns/promises";
import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import { request } from "node:https";
import { isIP, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, type DetailedPeerCertificate } from "node:tls";
import { z } from "zod";
import { errorText, PatinaError } from "#base/errors.ts";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { allowHandshakeBytes } from "#base/net/outbound.ts";
import { stableSourceFor } from "#base/net/stable-address.ts";
import { connectOutbound, proxyOf } from "../../../sockets/outbound-socket.ts";
import type { CertificatePems } from "#replica/driver/certificates/certificates.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import type { UplinkConfig } from "../../../config/uplink-section.ts";
import { signerNameOf } from "../../../tls/host-verifier.ts";
import { describeVersionMismatch } from "./ip-versions.ts";
import { readBody } from "./message-body.ts";
import { HOST_LIST_BYTES_MAX } from "./protocol.ts";
import { parseJson } from "./record-files.ts";

/** Decides whether connections use a forward proxy, which only those of an outbound-only host do. */
type Route = Pick<UplinkConfig, "outbound_only" | "proxy"> | undefined;

interface SignerConnection {
  readonly route?: Route;
  readonly address: string;
  /** The CA that must have issued the signer's certificate. */
  readonly authority: X509Certificate;
  /** The client certificate. A joining host has none. */
  readonly client?: CertificatePems;
  /** Source IP address. By default, it is the stable one that routes to the signer. */
  readonly localAddress?: string | undefined;
  readonly signal?: AbortSignal | undefined;
}

/**
 * Returns the CA certificate with the given pin from the signer's TLS handshake, and the local IP
 * address of the connection. The signer is not verified yet, so nothing is sent to it.
 */
export async function fetchAuthority(
  connection: Omit<SignerConnection, "authority">,
  pin: string,
): Promise<{ authority: X509Certificate; localAddress: string }> {
  const { address, localAddress, signal } = connection;
  const transport = await openTransport(connection).catch((error: unknown) => {
    throw unreachable(address, error, localAddress);
  });
  const options = {
    ...transport,
    ...splitHostPort(address),
    servername: signerNameOf(pin),
  };
  const socket = connect({ ...options, minVersion: "TLSv1.3", rejectUnauthorized: false });
  const explain = watchConnect(socket);
  try {
    await once(socket, "secureConnect", { signal: withTimeout(signal) });
    const { issuerCertificate } = socket.getPeerCertificate(
      true,
    ) as Partial<DetailedPeerCertificate>;
    const authority = issuerCertificate && new X509Certificate(issuerCertificate.raw);
    if (authority === undefined || pinOf(authority.publicKey) !== pin) {
      throw new Error("its CA is not the one that the join token pins");
    }
    return { authority, localAddress: socket.localAddress ?? "" };
  } catch (error) {
    throw unreachable(address, explain(error), localAddress);
  } finally {
    socket.destroy();
  }
}

/**
 * Sends one message and returns the validated response. Rejects with `SIGNER_UNREACHABLE`, or with
 * `SIGNER_REFUSED` and the HTTP status in `details.status`.
 */
export async function callSigner<T>(
  connection: SignerConnection,
  message: { readonly path: string; readonly body: object; readonly response: z.ZodType<T> },
): Promise<T> {
  const { address } = connection;
  const { status, text } = await post(connection, message).catch((error: unknown) => {
    throw unreachable(address, error, connection.localAddress);
  });
  if (status !== 200) throw rejectionError(address, status, text);
  const response = parseJson(text, message.response);
  if (response === null) throw unreachable(address, "its response is malformed");
  return response;
}

/**
 * Calls `attempt` for each signer, and for each address of a DNS name, until one succeeds or throws an error
 * that `isFinal` accepts. The next one starts after a failure or a second, so dead signers cause little
 * delay. If all fail, rejects like `callSigner`, with one line per signer and the errors in `details.errors`.
 */
export async function trySigners<T>(
  addresses: readonly string[],
  attempt: (address: string, signal: AbortSignal) => Promise<T>,
  options: {
    readonly route?: Route;
    readonly isFinal?: (error: unknown) => boolean;
    readonly signal?: AbortSignal | undefined;
  },
): Promise<T> {
  const done = new AbortController();
  const signal = AbortSignal.any([done.signal, ...(options.signal ? [options.signal] : [])]);
  const outcome = Promise.withResolvers<T>();
  const errors: unknown[] = [];
  const tried = new Set<string>();
  const tryAddress = async (address: string): Promise<void> => {
    // A DNS name often resolves to an address that is also listed.
    if (tried.has(address)) return;
    tried.add(address);
    try {
      outcome.resolve(await attempt(address, signal));
    } catch (error) {
      errors.push(error);
      if (options.isFinal?.(error) !== true) return;
      outcome.reject(error);
    }
    done.abort();
  };
  const tryName = async (name: string): Promise<void> => {
    const resolved = await resolveSigner(name, options.route).catch((error: unknown) => {
      errors.push(unreachable(name, error));
      return [];
    });
    await stagger(resolved, tryAddress, signal);
  };
  void stagger([...new Set(addresses)], tryName, signal).then(() => {
    const text = errors.map((error) => errorText(error)).join("\n");
    const statuses = errors.flatMap(statusesOf);
    const isRefused = statuses.length > 0 && statuses.length === errors.length;
    const code = isRefused ? "SIGNER_REFUSED" : "SIGNER_UNREACHABLE";
    outcome.reject(new PatinaError(code, text, { details: { errors } }));
  });
  return await outcome.promise;
}

/** Converts the body of a signer's error response to `SIGNER_REFUSED`. */
export function rejectionError(address: string, status: number, body: string): PatinaError {
  const { error = `status ${status}`, code } = parseJson(body, errorBody) ?? {};
  const summary = `the signer at ${address} rejected the request: ${error}`;
  return new PatinaError("SIGNER_REFUSED", summary, { details: { status, reason: code } });
}

/** Returns whether any signer has postponed the request until `patina join-token confirm` has run. */
export function isUnconfirmed(error: unknown): boolean {
  const { reason, errors } = error instanceof PatinaError ? error.details : {};
  return Array.isArray(errors) ? errors.some(isUnconfirmed) : reason === "unconfirmed";
}

/** Returns the HTTP statuses of the rejections in an error from `callSigner` or `trySigners`. */
export function statusesOf(error: unknown): number[] {
  const { status, errors } = error instanceof PatinaError ? error.details : {};
  if (Array.isArray(errors)) return errors.flatMap(statusesOf);
  return typeof status === "number" ? [status] : [];
}

async function stagger(
  items: readonly string[],
  run: (item: string) => Promise<void>,
  signal: AbortSignal,
): Promise<void> {
  const running: Promise<void>[] = [];
  for (const item of items) {
    if (signal.aborted) break;
    running.push(run(item));
    await Promise.race([running.at(-1), sleep(STAGGER_MS, undefined, { ref: false })]);
  }
  await Promise.all(running);
}

function isProxied(address: string, route: Route): boolean {
  return route?.outbound_only === true && proxyOf(splitHostPort(address), route.proxy) !== null;
}

/** Returns the TLS option for a connection through the forward proxy, or the source of a direct one. */
async function openTransport({
  address,
  localAddress,
  route,
  signal,
}: Omit<SignerConnection, "authority">): Promise<{
  socket?: Socket;
  localAddress?: string | undefined;
}> {
  // The signer certifies the address from which the request arrives.
  if (!isProxied(address, route))
    return { localAddress: localAddress ?? (await stableSourceFor(splitHostPort(address))) };
  const options = { signal: withTimeout(signal), proxy: route?.proxy };
  return { socket: await connectOutbound(splitHostPort(address), options) };
}

/** Leaves a name to the forward proxy, because a host behind one may be unable to resolve it. */
async function resolveSigner(address: string, route: Route): Promise<string[]> {
  const { host, port } = splitHostPort(address);
  if (isIP(host) !== 0 || isProxied(address, route)) return [address];
  return (await lookup(host, { all: true })).map((found) => joinHostPort(found.address, port));
}

function withTimeout(signal: AbortSignal | undefined): AbortSignal {
  return AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), ...(signal ? [signal] : [])]);
}

async function post(
  { address, authority, client, localAddress, signal, route }: SignerConnection,
  { path, body }: { readonly path: string; readonly body: object },
): Promise<{ status: number; text: string }> {
  const { promise, resolve, reject } = Promise.withResolvers<IncomingMessage>();
  const place = splitHostPort(address);
  const socket = connect({
    ...place,
    ...(await openTransport({ address, localAddress, route, signal })),
    minVersion: "TLSv1.3",
    // Set explicitly, so that NODE_TLS_REJECT_UNAUTHORIZED cannot expose a token.
    rejectUnauthorized: true,
    ca: authority.toString(),
    servername: signerNameOf(pinOf(authority.publicKey)),
    ...(client && { cert: client.certificatePem, key: client.keyPem }),
  }).setNoDelay(true);
  allowHandshakeBytes(socket);
  const explain = watchConnect(socket);
  const outgoing = request({
    ...place,
    path,
    method: "POST",
    headers: { "content-type": "application/json" },
    createConnection: () => socket,
    signal: withTimeout(signal),
  });
  outgoing.on("response", resolve).on("error", reject).end(JSON.stringify(body));
  try {
    const response = await promise;
    const text = await readBody(response, HOST_LIST_BYTES_MAX);
    if (text === null) throw new Error("its response is too large");
    return { status: response.statusCode ?? 0, text };
  } catch (error) {
    throw explain(error);
  } finally {
    outgoing.destroy();
  }
}

/** Returns a function that rewords a timeout after the TCP connect, which a closed port cannot explain. */
function watchConnect(socket: Socket): (error: unknown) => unknown {
  let isConnected = !socket.connecting;
  socket.once("connect", () => (isConnected = true));
  return (cause) => {
    const isStalled = isConnected && (cause as NodeJS.ErrnoException).code === "ABORT_ERR";
    return isStalled ? new Error(STALLED_TEXT, { cause }) : cause;
  };
}

function unreachable(address: string, cause: unknown, localAddress?: string): PatinaError {
  const { code = "" } = cause as NodeJS.ErrnoException;
  const mismatch = NO_ROUTE.has(code) ? describeVersionMismatch(address, localAddress) : null;
  const reason = mismatch ?? REASONS[code] ?? errorText(cause);
  return new PatinaError("SIGNER_UNREACHABLE", `cannot use the signer at ${address}: ${reason}`, {
    cause,
  });
}

const errorBody = z.object({ error: z.string().max(1_000), code: z.string().optional() });
const STAGGER_MS = 1_000;
const TIMEOUT_MS = 15_000;
const STALLED_TEXT = `TCP connects, but there is no response within ${TIMEOUT_MS / 1_000} s; it is overloaded, or the network drops large packets, which a lower MTU on this host avoids`;
const NO_ROUTE = new Set([
  "ENETUNREACH",
  "EHOSTUNREACH",
  "EADDRNOTAVAIL",
  "EAFNOSUPPORT",
  "EINVAL",
]);
const REASONS: Readonly<Record<string, string>> = {
  ECONNREFUSED: "connection refused; check that Patina is running there with a [signer] section",
  EADDRNOTAVAIL: "this host lacks the address to connect from; behind NAT, omit --addr",
  ENETUNREACH: "this host has no route to it; check that both hosts have an IP version in common",
  ECONNRESET: "it closed the connection; it is overloaded, restarting, or has a different CA",
  ABORT_ERR: `no response within ${TIMEOUT_MS / 1_000} s; check that firewalls allow this TCP port, and that a signer behind NAT has an --external-addr`,
  CERT_NOT_YET_VALID: "its certificate is not valid yet; check the clocks of both hosts",
  CERT_HAS_EXPIRED: "its certificate or CA has expired; check the clocks of both hosts",
};
