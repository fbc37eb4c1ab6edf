/**
 * Builds the listener options of a data-plane thread from the config: HTTP, and HTTPS and the
 * gateway if configured.
 */
import { raiseCondition, setCondition } from "#model/conditions/conditions.ts";
import { defaultCertificateName } from "#model/rows/kubernetes-ids.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { Repeats } from "#base/repeats.ts";
import type { GlobalConfig } from "../config/global-section.ts";
import type { PatinaConfig } from "../config/config.ts";
import type { BlockList } from "./block-list.ts";
import { connectionLimitsOf } from "./host-limits.ts";
import { addressTest } from "../sockets/address-list.ts";
import { ClientAuthorities } from "../tls/client-authorities.ts";
import type { ProcessLimits } from "../exchange/core/process-limits.ts";
import type { HttpListenerOptions, ListenSource } from "./http-listener.ts";
import type { TlsAcceptorOptions, TlsObserver } from "../tls/tls-acceptor.ts";
import { publicAddressFinder } from "../tls/core/public-address.ts";
import { TlsCertificates } from "../tls/tls-certificates.ts";
import { EdgeKeyFile } from "../certificates/edge-keys.ts";
import { StoredCertificates } from "../certificates/stored-certificates.ts";
import type { ThreadBus } from "../threads/thread-bus.ts";

/** The runtime dependencies of the listeners. */
interface ListenerDependencies {
  readonly bus: ThreadBus;
  /** The secret for session tickets, unless the edge key is configured. */
  readonly ticketKeys: Uint8Array;
  /** Supplies certificates, unless the edge key is configured. */
  readonly stored?: TlsAcceptorOptions["stored"];
  readonly onUnmatched?: TlsAcceptorOptions["onUnmatched"];
  readonly limits: ProcessLimits;
  readonly blockList: Pick<BlockList, "has">;
  readonly metrics: MetricWriter;
  readonly log: Logger;
  /** Called when a connection is rejected. */
  readonly onProgress: () => void;
  /** Called after each costly step of a TLS handshake, so that the watchdog does not take a burst for a stall. */
  readonly onHandshakeStep: () => void;
}

/**
 * Returns the options of each listener, starting with plain HTTP. Throws `CERTIFICATE_UNREADABLE`.
 */
export function listenerOptionsOf(
  config: Pick<PatinaConfig, "acme" | "certificates" | "global" | "proxy" | "replica" | "sources">,
  fds: { readonly http: number | null; readonly https: number | null },
  dependencies: ListenerDependencies,
): Omit<HttpListenerOptions, "engine">[] {
  const { global, proxy } = config;
  const { limits, metrics, log, onProgress } = dependencies;
  const { tls, threads } = proxy;
  const sourceOf = (fd: number | null, address: string): ListenSource =>
    fd === null ? { ...splitHostPort(address), reusePort: threads > 1 } : { fd };
  const isBalancer = addressTest(proxy.proxy_protocol_from);
  const refusedHeaders = metrics.counter("patina_http_proxy_headers_refused_total");
  const blocked = metrics.counter("patina_http_connections_blocked_total");
  const isTrusted = addressTest(proxy.trusted_proxies) ?? (() => false);
  const shared = {
    isBlocked(address: string): boolean {
      if (!dependencies.blockList.has(address) || isTrusted(address)) return false;
      blocked.add();
      onProgress();
      return true;
    },
    httpsPort: tls.public_port,
    preface:
      isBalancer === null
        ? undefined
        : {
            isFrom: isBalancer,
            limitMs: proxy.head_timeout_ms,
            onRefused: (hasBytes: boolean) => {
              // A connection without any bytes is a TCP health check.
              const text =
                "the edge closes connections from a load balancer that sends no PROXY header";
              if (hasBytes) setCondition(log, "proxy-header-missing", text);
              refusedHeaders.add();
              onProgress();
            },
          },
    admission: {
      limits,
      isExempt: isTrusted,
      onRefused: refusals(proxy, dependencies),
    },
  };
  const admission = { ...shared.admission, limitsHandshakesOnly: true };
  const others =
    global === undefined
      ? []
      : [{ ...gatewayOptionsOf(global, { proxy, dependencies }), admission }];
  const plain = {
    ...shared,
    source: sourceOf(fds.http, proxy.http),
  };
  if (tls.addr === undefined) return [plain, ...others];
  const minVersion = tls.min_version === "1.3" ? "TLSv1.3" : "TLSv1.2";
  const secure = {
    ...shared,
    source: sourceOf(fds.https, tls.addr),
    tls: {
      certificates: new TlsCertificates(tls.certificates, minVersion),
      minVersion,
      onUnmatched: dependencies.onUnmatched,
      publicAddressOf: publicAddressFinder(config.acme?.addresses ?? []),
      speaksHttp2: proxy.http2,
      handshakeMs: proxy.head_timeout_ms,
      ...edgeKeyOptionsOf(config, dependencies),
      observer: observerOf(metrics, dependencies.onHandshakeStep),
      log,
    } as const,
    addedLines:
      tls.hsts_max_age_secs === 0
        ? ""
        : `strict-transport-security: max-age=${tls.hsts_max_age_secs}\r\n`,
  };
  return [plain, secure, ...others];
}

/** Returns the options that depend on whether `certificates.edge_key_file` is set. */
function edgeKeyOptionsOf(
  config: Pick<PatinaConfig, "certificates" | "replica" | "sources">,
  { bus, ticketKeys, stored, metrics }: ListenerDependencies,
): Pick<TlsAcceptorOptions, "stored" | "defaultName" | "ticketSecrets" | "refreshTicketSecrets"> {
  const path = config.certificates.edge_key_file;
  if (path === undefined) return { stored, ticketSecrets: () => [ticketKeys] };
  const file = new EdgeKeyFile(path);
  const counterOf = (result: string) =>
    metrics.counter("patina_tls_certificate_lookups_total", { result });
  const lookups = {
    found: counterOf("found"),
    none: counterOf("none"),
    failed: counterOf("failed"),
  };
  return {
    stored: new StoredCertificates(bus, (result) => lookups[result].add()),
    defaultName:
      config.sources.kubernetes?.default_certificate &&
      defaultCertificateName(config.replica.region),
    ticketSecrets: () =>
      file.keys.map(
        ({ privateKey }) => privateKey?.export({ format: "raw-private" }) ?? ticketKeys,
      ),
    refreshTicketSecrets: () => file.poll(),
  };
}

/**
 * Returns the options of the gateway listener, which serves edges in other regions. They
 * authenticate with a client certificate of the global cluster.
 */
function gatewayOptionsOf(
  global: GlobalConfig,
  of: { readonly proxy: PatinaConfig["proxy"]; readonly dependencies: ListenerDependencies },
): Omit<HttpListenerOptions, "engine"> {
  const { metrics, log, onHandshakeStep } = of.dependencies;
  return {
    name: "gateway",
    isGateway: true,
    // `reusePort` also lets the old and the new process listen at the same time during an upgrade.
    source: { ...splitHostPort(global.gateway.addr), reusePort: true },
    tls: {
      ...gatewayCertificatesOf(global),
      minVersion: "TLSv1.3",
      handshakeMs: of.proxy.head_timeout_ms,
      // The certificate expiry gauge covers only the HTTPS listener. The global replica exports the
      // expiry of the gateway's certificates.
      observer: { ...observerOf(metrics, onHandshakeStep), expiryKnown: () => undefined },
      log,
    },
  };
}

/** Reads the gateway's certificate and the CAs of its clients. Throws `CERTIFICATE_UNREADABLE`. */
export function gatewayCertificatesOf({
  gossip,
}: GlobalConfig): Pick<TlsAcceptorOptions, "certificates" | "clientAuthorities"> {
  const { cert_file = "", key_file = "", ca_file = "" } = gossip.tls ?? {};
  return {
    certificates: new TlsCertificates([{ cert_file, key_file }], "TLSv1.3", "global.gossip.tls"),
    clientAuthorities: new ClientAuthorities(ca_file, "global.gossip.tls.ca_file"),
  };
}

/**
 * Returns a callback that counts rejected connections. It logs a warning only for the total limit,
 * because per-client rejections appear in the access log.
 */
function refusals(
  proxy: PatinaConfig["proxy"],
  { limits, metrics, log, onProgress }: ListenerDependencies,
): (limit: "client" | "all", error?: string) => void {
  const name = "patina_http_connections_refused_total";
  const counters = {
    client: metrics.counter(name, { limit: "client" }),
    all: metrics.counter(name, { limit: "all" }),
  };
  const { max } = limits.connections;
  const { limitedBy } = connectionLimitsOf({ proxy }, "edge");
  const reason = limitedBy === null ? "proxy.connections_max" : HOST_LIMITS[limitedBy];
  const repeats = new Repeats();
  return (limit, error) => {
    counters[limit].add();
    onProgress();
    const times = limit === "all" ? repeats.count(performance.now()) : 0;
    if (times === 0) return;
    const why =
      error === undefined
        ? `${max} are open, which is the maximum allowed by ${reason}`
        : `accept failed with ${error}`;
    raiseCondition(log, "connections-refused", `client connections were rejected recently: ${why}`);
    log.warn?.("connections-refused", `rejecting client connections: ${why}`, { times });
  };
}

const HOST_LIMITS = {
  "open files": "the open file limit (ulimit -n, LimitNOFILE=)",
} as const;

function observerOf(metrics: MetricWriter, onStep: () => void): TlsObserver {
  const full = metrics.counter("patina_tls_handshakes_total", { kind: "full" });
  const resumed = metrics.counter("patina_tls_handshakes_total", { kind: "resumed" });
  const failed = metrics.counter("patina_tls_handshakes_total", { kind: "failed" });
  const reloads = metrics.counter("patina_tls_reloads_failed_total");
  const renewBy = metrics.gauge("patina_tls_certificate_renew_by_seconds");
  const expiry = metrics.gauge("patina_tls_certificate_expiry_seconds");
  return {
    handshakeStep: onStep,
    handshakeDone: (isResumed) => {
      (isResumed ? resumed : full).add();
      onStep();
    },
    handshakeFailed: () => {
      failed.add();
      onStep();
    },
    reloadFailed: () => reloads.add(),
    expiryKnown: (expiresAtMs, alertAtMs) => {
      expiry.set(Math.floor(expiresAtMs / 1000));
      renewBy.set(Math.floor(alertAtMs / 1000));
    },
  };
}
