/**
 * Selects the forward proxy and the trusted CAs for requests to outside services: ACME, S3, the alert webhook
 * and the trace collector. Node's own matching of `NO_PROXY` lacks subdomains and networks.
 */
import type { Agent } from "node:http";
import { isIP } from "node:net";
import type { Duplex } from "node:stream";
import type { ConnectionOptions, SecureContext } from "node:tls";
import { assert } from "../errors.ts";
import { joinHostPort } from "./host-port.ts";
import { NetworkSet } from "./network-set.ts";
import { http } from "./node-http.ts";

interface OutboundOptions {
  /** Time that a proxy may need to open a tunnel. A request's abort signal does not cover that. */
  readonly timeoutMs: number;
  /** Whether the requests have a `ca` option, which replaces the default CAs. */
  readonly hasOwnCas?: boolean;
  readonly keepAlive?: boolean;
}

/** Returns `node:http` or `node:https`, which is loaded only if needed. */
export function transportFor({ protocol }: URL): Pick<typeof http, "request" | "Agent"> {
  return protocol === "https:" ? process.getBuiltinModule("node:https") : http;
}

/** Creates an agent for the requests to the origin of `url`. */
export function createOutboundAgent(url: URL, options: OutboundOptions): Agent {
  const { timeoutMs: timeout, hasOwnCas = false, keepAlive = false } = options;
  const proxy = proxyFor(url, process.env);
  const agent = new (transportFor(url).Agent)({
    keepAlive,
    ...(proxy !== null && { timeout, proxyEnv: { HTTP_PROXY: proxy, HTTPS_PROXY: proxy } }),
    ...(url.protocol === "https:" && !hasOwnCas && { secureContext: loadDefaultTrust() }),
  });
  if (proxy !== null && url.protocol === "https:") allowHandshakeBytesInTunnels(agent);
  if (proxy?.startsWith("https:") === true) secureProxyConnections(agent);
  return agent;
}

/** Creates an HTTPS agent for a client that connects to several hosts, each with its own choice of proxy. */
export function createMultiHostAgent(timeoutMs: number): Agent {
  const { Agent: SecureAgent } = process.getBuiltinModule("node:https");
  const agent = new SecureAgent({ timeout: timeoutMs, secureContext: loadDefaultTrust() });
  agent.createConnection = (options, callback) => {
    const url = new URL(`https://${joinHostPort(options.host ?? "", Number(options.port))}`);
    return createOutboundAgent(url, { timeoutMs }).createConnection(options, callback);
  };
  return agent;
}

/**
 * Lets a request use a new TLS socket on which handshake messages or session tickets are still unread. Call this
 * in the event-loop iteration in which the request gets the socket.
 *
 * Node's HTTP client fails a request with "socket hang up" if its connected socket has unread bytes, because it
 * treats them as an unsolicited response. That also affects TLS over an existing connection, such as a proxy's
 * tunnel. Node has no option for the check, so this overrides the internal method until the next iteration.
 */
export function allowHandshakeBytes(socket: Duplex): void {
  const { _handle: handle } = socket as { _handle?: { hasPendingRead?: () => boolean } | null };
  if (!handle) return;
  handle.hasPendingRead = () => false;
  setImmediate(() => delete handle.hasPendingRead);
}

function allowHandshakeBytesInTunnels(agent: Agent): void {
  const createConnection = agent.createConnection.bind(agent);
  agent.createConnection = (options, callback) =>
    createConnection(options, (error, socket) => {
      if (error === null) allowHandshakeBytes(socket);
      callback?.(error, socket);
    });
}

/**
 * Adds SNI and the system's CAs to the connections to an HTTPS proxy. Node has no option for them, so this
 * edits its internal settings. `tests/hosts/traffic/forward-proxy.e2e.test.ts` fails if a new Node renames those.
 */
function secureProxyConnections(agent: Agent): void {
  const key = Object.getOwnPropertySymbols(agent).find((one) => one.description === "kProxyConfig");
  assert(key !== undefined, "an agent with a proxy has its settings");
  const { proxyConnectionOptions: options } = Reflect.get(agent, key) as {
    readonly proxyConnectionOptions: ConnectionOptions & { readonly host: string };
  };
  options.secureContext = loadDefaultTrust();
  if (isIP(options.host) === 0) options.servername = options.host;
  nameProxyInErrors(agent, joinHostPort(options.host, Number(options.port)));
}

/** Without the proxy's name, an error in its certificate would seem to concern the service behind it. */
function nameProxyInErrors(agent: Agent, proxy: string): void {
  const createConnection = agent.createConnection.bind(agent);
  const addName = (error: Error): void => {
    error.message = `cannot connect to the proxy ${proxy}: ${error.message}`;
  };
  agent.createConnection = (options, callback) => {
    const socket = createConnection(options, callback);
    socket?.prependOnceListener("error", addName);
    socket?.once("secureConnect", () => socket.off("error", addName));
    return socket;
  };
}

/** Returns a context with Node's and the system's CAs. A thread's first call reads files synchronously. */
export function loadDefaultTrust(): SecureContext {
  const { createSecureContext, getCACertificates } = process.getBuiltinModule("node:tls");
  return (defaultTrust ??= createSecureContext({
    ca: [...new Set([...getCACertificates("default"), ...getCACertificates("system")])],
  }));
}

/** Returns the URL of the HTTP or HTTPS proxy for `url`, or null for a direct connection. */
export function proxyFor(url: URL, env: NodeJS.ProcessEnv): string | null {
  const read = (name: string): string => (env[name] || env[name.toUpperCase()] || "").trim();
  const text = read(url.protocol === "https:" ? "https_proxy" : "http_proxy");
  const proxy = URL.parse(text.includes("://") ? text : `http://${text}`);
  if (proxy === null || !/^https?:$/.test(proxy.protocol)) return null;
  const exempt = [
    ...LOOPBACK,
    ...(read("no_proxy")
      .toLowerCase()
      .match(/[^\s,]+/g) ?? []),
  ];
  return exempt.some((entry) => matches(entry, url)) ? null : proxy.href;
}

function matches(entry: string, url: URL): boolean {
  const [, name = entry, port] = /^(\[.*\]|[^:]*):(\d+)$/.exec(entry) ?? [];
  if (port !== undefined && port !== (url.port || (url.protocol === "https:" ? "443" : "80")))
    return false;
  const [pattern, host] = [bare(name), bare(url.hostname)];
  return (
    NetworkSet.read([pattern])?.has(host) ?? (name === "*" || `.${host}`.endsWith(`.${pattern}`))
  );
}

function bare(host: string): string {
  return host.replaceAll(/^\[|^\*?\.|[\].]$/g, "");
}

let defaultTrust: SecureContext | undefined;
const LOOPBACK = ["localhost", "127.0.0.0/8", "::1"];
