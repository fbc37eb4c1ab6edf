/** Opens the TCP connections of an outbound-only host, through the forward proxy if there is one. */
import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import { connect, isIP, type Socket } from "node:net";
import { unescape } from "node:querystring";
import { errorText } from "#base/errors.ts";
import { joinHostPort } from "#base/net/host-port.ts";
import { loadDefaultTrust, proxyFor, transportFor } from "#base/net/outbound.ts";

interface Place {
  readonly host: string;
  readonly port: number;
}

/** Returns the proxy that `HTTPS_PROXY`, or else `fallback`, and `NO_PROXY` select, or null for none. */
export function proxyOf({ host, port }: Place, fallback?: string): URL | null {
  const url = URL.parse(`https://${joinHostPort(host, port)}`);
  return url && URL.parse(proxyFor(url, { HTTPS_PROXY: fallback, ...process.env }) ?? "");
}

/** Returns a warning if `HTTPS_PROXY` is set but unusable. It omits the value, which may contain a password. */
export function ignoredProxyWarning(): string | null {
  const text = (process.env["https_proxy"] || process.env["HTTPS_PROXY"] || "").trim();
  if (text === "" || proxyFor(new URL("https://any.invalid"), { HTTPS_PROXY: text })) return null;
  return "warning: HTTPS_PROXY is ignored, because it is not a valid http:// or https:// URL";
}

/**
 * Returns a connected socket for a protocol in which the client sends first. `signal` is the only timeout,
 * and has no effect once the socket is connected.
 */
export async function connectOutbound(
  place: Place,
  {
    signal,
    proxy: fallback,
  }: { readonly signal: AbortSignal; readonly proxy?: string | undefined },
): Promise<Socket> {
  signal.throwIfAborted();
  const proxy = proxyOf(place, fallback);
  if (proxy !== null) return await openTunnel(proxy, joinHostPort(place.host, place.port), signal);
  const socket = connect({ host: place.host, port: place.port, noDelay: true });
  try {
    await once(socket, "connect", { signal });
    return socket;
  } catch (error) {
    socket.destroy();
    throw error;
  }
}

async function openTunnel(proxy: URL, target: string, signal: AbortSignal): Promise<Socket> {
  const host = proxy.hostname.replaceAll(/^\[|\]$/g, "");
  const login = Buffer.from(unescape(`${proxy.username}:${proxy.password}`)).toString("base64");
  const request = transportFor(proxy).request({
    host,
    port: proxy.port,
    method: "CONNECT",
    path: target,
    agent: false,
    headers: {
      host: target,
      connection: "keep-alive",
      ...(proxy.username !== "" && { "proxy-authorization": `Basic ${login}` }),
    },
    // By default, Node would verify the proxy against the name in the Host header.
    ...(proxy.protocol === "https:" && {
      secureContext: loadDefaultTrust(),
      servername: isIP(host) === 0 ? host : "",
    }),
  });
  try {
    const connected = await once(request.end(), "connect", { signal });
    const [{ statusCode = 0 }, socket] = connected as [IncomingMessage, Socket];
    if (statusCode >= 200 && statusCode < 300) return socket.setNoDelay(true);
    socket.destroy();
    throw new Error(`status ${statusCode}${HINTS[statusCode] ?? ""}`);
  } catch (error) {
    // Destroying a pending request emits a second error.
    request.on("error", () => undefined).destroy();
    const reason = signal.aborted ? "no response" : errorText(error);
    throw new Error(`the proxy ${proxy.host} did not connect to ${target}: ${reason}`, {
      cause: error,
    });
  }
}

const LOGIN_HINT = "; check the user name and password in HTTPS_PROXY or uplink.proxy";
const HINTS: Readonly<Record<number, string>> = {
  // Tinyproxy responds to a wrong password with 401.
  401: LOGIN_HINT,
  403: "; allow CONNECT to that port in the proxy",
  407: LOGIN_HINT,
};
