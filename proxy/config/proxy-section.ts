/**
 * Schema of the `[proxy]` section, which configures the HTTP data plane. Keys are grouped by topic,
 * and the generated reference page uses the same groups.
 */
import { availableParallelism } from "node:os";
import { z } from "zod";
import { isProxyHeader } from "#model/settings/setting-values.ts";
import {
  appSettings,
  hostPort,
  milliseconds,
  pathOrStdout,
  wholeNumber,
} from "#replica/config-fields.ts";
import { health, share } from "./health-section.ts";
import { memoryBudgetKey, WITHIN_BUDGET } from "./memory-budget-key.ts";
import { warmUpKey } from "./warm-up-key.ts";
import { isNetwork } from "../sockets/address-list.ts";
import { APP_SETTINGS } from "../filters/settings.ts";
import { findUnusableRules } from "../filters/unusable-rules.ts";
import { attempts, draining, limits, timeouts } from "./proxy-limits.ts";
import { tcpSection } from "./tcp-section.ts";
import { tlsSection, upstreamTlsSection } from "./tls-sections.ts";

const THREADS_MAX = 64;
const TABLE_BYTES_MIN = 2 ** 24;
/**
 * Upper limit for `table_bytes_max`. The routing table is addressed in 4-byte units with 31-bit
 * offsets.
 */
const TABLE_BYTES_LIMIT = 2 ** 32;

export const network = z.string().refine(isNetwork, "an IP address, or a network as 192.0.2.0/24");

const listening = {
  http: hostPort.default("0.0.0.0:8080").describe("Address of the HTTP listener."),
  threads: z
    .int()
    .min(0, "at least 0")
    .max(THREADS_MAX, `at most ${THREADS_MAX}`)
    .transform((threads) => threads || Math.min(THREADS_MAX, availableParallelism()))
    .prefault(0)
    .describe(
      "Number of data-plane threads (those that handle requests), including the main thread. 0" +
        " means one per core, up to 64 or as many as the memory budget allows. The threads share one routing table, and each has its" +
        " own listening socket and connection pool. More threads than cores only use more" +
        " memory.",
    ),
  memory_budget_bytes: memoryBudgetKey,
  warm_up: warmUpKey,
};

const http2 = {
  http2: z
    .boolean()
    .default(true)
    .describe(
      "Enables HTTP/2 for clients, negotiated with ALPN on HTTPS and by prior knowledge on" +
        " the plain listener. HTTP/1.1 is always available. The protocol used with a machine" +
        " is set by its service's `protocol`.",
    ),
  http3: z
    .boolean()
    .default(false)
    .describe(
      "Serves HTTP/3 on the UDP port with the number of `proxy.tls.addr`, and advertises it" +
        " with `Alt-Svc`; see docs/guides/http3.md.",
    ),
  http2_streams_max: z
    .int()
    .min(1, "at least 1")
    .max(10_000, "at most 10000")
    .default(128)
    .describe(
      "Maximum number of concurrent requests on one HTTP/2 or HTTP/3 connection. Further" +
        " streams are refused, and the client has to wait. A higher value lets one connection" +
        " use more of the edge. With a lower one, pages with many resources load more slowly.",
    ),
};

const headers = {
  via: z
    .union([z.boolean(), z.string().regex(/^[A-Za-z0-9._-]+$/)], {
      error: "true, false, or a name of letters, digits, dots, dashes",
    })
    .default(false)
    .describe(
      "Adds a `Via` header to requests sent to machines. `true` identifies this edge as" +
        " `patina-` followed by `replica.node`, and a string sets another name. nginx does" +
        " not compress responses to requests with `Via` unless it has `gzip_proxied any`." +
        " Loop detection uses `CDN-Loop` (RFC 8586) and does not need `Via`. Responses to" +
        " clients have `Via` unless the app's `via` setting is false.",
    ),
  trusted_proxies: z
    .array(network)
    .default([])
    .describe(
      "Addresses and networks (`192.0.2.0/24`) of proxies in front of the edge whose" +
        " forwarding headers are trusted; see docs/reference/headers.md#request-headers.",
    ),
  client_address_header: z
    .string()
    .toLowerCase()
    .refine(
      (name) => /^[a-z0-9-]{1,64}$/.test(name) && (name === "x-real-ip" || !isProxyHeader(name)),
      "a header name such as CF-Connecting-IP or X-Real-IP; leave it unset to use X-Forwarded-For",
    )
    .optional()
    .describe(
      "Header in which trusted proxies send the client's address, such as `CF-Connecting-IP`;" +
        " see docs/guides/load-balancer.md. If unset or absent from a request, the address is" +
        " read from `X-Forwarded-For`.",
    ),
  keep_request_id: z
    .boolean()
    .default(false)
    .describe("Keeps a well-formed `X-Request-Id` from any client, not only from trusted proxies."),
  proxy_protocol_from: z
    .array(network)
    .default([])
    .describe(
      "Addresses and networks of load balancers that send a PROXY protocol header (v1 or" +
        " v2), on the HTTP, HTTPS and TCP listeners. The client address in the header is used" +
        " as the peer address, with `::ffff:192.0.2.1` treated as IPv4. If the header reports" +
        " that the load balancer terminated TLS (HAProxy's `send-proxy-v2-ssl`), the request" +
        " is treated as HTTPS. Connections from these addresses without a header are closed." +
        " From any other address, the header is rejected as invalid HTTP.",
    ),
  forwarded_header: z
    .boolean()
    .default(false)
    .describe("Adds a `Forwarded` header (RFC 7239) in addition to `X-Forwarded-*`."),
  traceparent: z
    .enum(["pass", "start"])
    .default("pass")
    .describe(
      "Handling of W3C trace context. `pass` forwards the headers unchanged. `start` also" +
        " starts a sampled trace if a request has no valid one.",
    ),
  allow_trace: z
    .boolean()
    .default(false)
    .describe("Forwards TRACE requests. If false, they are rejected with 405."),
};

const machines = {
  upstream_connections_max: z
    .int()
    .min(1, "at least 1")
    .default(10_000)
    .describe(
      "Maximum number of connections to one service of a machine, across all threads and" +
        " including tunnels. At the limit the machine is treated as full, so requests go to" +
        " more distant machines or wait. A higher value lets one machine use more file" +
        " descriptors.",
    ),
  upstream_idle_connections_max: wholeNumber
    .default(128)
    .describe(
      "Maximum number of idle connections to one service that each thread keeps for longer" +
        " than a second. A higher value uses more file descriptors on the edge and the" +
        " machine. A lower one causes more reconnects.",
    ),
  queued_max: wholeNumber
    .default(1_000)
    .describe(
      "Maximum number of requests, across all threads, that wait because every machine of" +
        " their app is at its limit on concurrent requests (`hard_limit`). Each service's" +
        " requests are served in arrival order, which is approximate between threads." +
        " Further requests get 503 `ROUTE_ALL_FULL`" +
        " immediately. A higher value absorbs longer bursts but uses more memory.",
    ),
  app_share_max: share
    .min(0.01, "at least 0.01")
    .default(0.8)
    .describe(
      "Keeps one app from exhausting the edge's client connections, upstream connections and" +
        " retry buffers. An app may use at most this fraction of the capacity that other apps" +
        " are not using. It also caps the app setting `queue_share`. Set it to 1 on an edge that" +
        " serves a single app.",
    ),
  queue_share: share
    .default(0.5)
    .describe(
      "Keeps one app from filling the request queue. An app may use at most this fraction," +
        " rounded up, of the queue slots that other apps are not using. A higher value lets an" +
        " app queue a larger burst, and leaves less capacity for others.",
    ),
  queue_timeout_ms: milliseconds
    .default(5_000)
    .describe(
      "How long a request may wait in the queue before it gets 503 `ROUTE_QUEUE_TIMEOUT`. A" +
        " higher value trades slower responses for fewer errors.",
    ),
  wake_queued_max: wholeNumber
    .default(4_000)
    .describe(
      "Maximum number of requests that wait for a machine to start, in addition to" +
        " `queued_max`. One app may use half. Further requests get 503 `ROUTE_WAKING`" +
        " immediately. A higher value absorbs larger bursts but uses more memory.",
    ),
  wake_timeout_ms: milliseconds
    .default(30_000)
    .describe(
      "How long a request may wait for a machine to start before it gets 503" +
        " `ROUTE_WAKE_TIMEOUT`. Raise it for machines that start slowly.",
    ),
};

const apps = {
  app_defaults: appSettings(APP_SETTINGS, findUnusableRules)
    .refine(
      (settings) => !("auto_start_machines" in settings || "min_machines_running" in settings),
      "no auto_start_machines or min_machines_running: all edges must agree, so set them on the app",
    )
    .refine(
      (settings) => !("auth_paths" in settings),
      "no auth_paths: it would open the other paths of every protected app, so set it on the app",
    )
    .refine((settings) => !("dns_group" in settings), "no dns_group: set it on each app")
    .refine(
      (settings) => !("cache" in settings),
      "no cache: only an app's owner knows whether its responses are safe to share, so set it on the app",
    )
    .prefault({})
    .describe(
      "Default values for the settings that an app does not set itself; see" +
        " docs/reference/app-settings.md.",
    ),
  require_app_settings: z
    .boolean()
    .default(false)
    .describe(
      "Denies an app's requests with 403 `APP_SETTINGS_MISSING` until the edge has received the" +
        " app's settings, which may be empty. Docker and Consul apps without settings are denied" +
        " too; see docs/operations/security.md.",
    ),
  region_groups: z
    .record(z.string(), z.array(z.string().min(1, "a region")).min(1, "at least one region"))
    .default({})
    .describe(
      "Aliases for groups of regions, for use in headers that select a region, such as" +
        ' `fly-replay`: `{ eu = ["fra", "ams"] }`. The regions of a group are tried in the order' +
        " given.",
    ),
  buffers_bytes_max: wholeNumber
    .max(2 ** 40, "at most 1 TiB")
    .default(268_435_456)
    .describe(
      "Total memory for bodies that are buffered or kept for a retry. An app may use half of what other" +
        ` apps leave free. Beyond that, bodies are streamed, so slow clients occupy the app's workers.${WITHIN_BUDGET}`,
    ),
  http2_window_bytes_max: wholeNumber
    .max(2 ** 40, "at most 1 TiB")
    .default(268_435_456)
    .describe(
      "Total memory for the receive windows of HTTP/2 and HTTP/3, and for unacknowledged HTTP/3 responses," +
        " beyond each stream's initial 64 KiB. An app may use half of what other apps leave free. A stream that cannot enlarge its window transfers more slowly over" +
        ` long distances. The same amount again, and at least 32 MiB, limits the responses that HTTP/2 and HTTP/3 clients have not read. It also sizes the buffers for slow connections, and those of the relay.${WITHIN_BUDGET}`,
    ),
};

const repeats = {
  kept_body_bytes_max: wholeNumber
    .max(1_048_576, "at most 1 MiB")
    .default(16_384)
    .describe(
      "Request bodies of idempotent methods (PUT, DELETE and the like) up to this size are kept" +
        " until the response starts, so that the request can be retried on another machine. 0" +
        " disables this. A higher value uses more memory, but fewer uploads fail when a" +
        " machine does.",
    ),
  kept_bodies_max: wholeNumber
    .default(1_000)
    .describe(
      "Maximum number of request bodies kept for retries at the same time, across all" +
        " threads. Other requests cannot be retried once their body has been sent. A higher" +
        " value uses more memory.",
    ),
  retry_share: share
    .default(0.2)
    .describe(
      "Retry budget, as a fraction of all requests. It limits how often an idempotent" +
        " request is retried on another machine after the first one accepted it and then" +
        " failed. A higher value hides more errors, but puts more load on a failing app.",
    ),
  retries_per_second: wholeNumber
    .default(10)
    .describe(
      "Number of retries per second, across all threads, that are allowed regardless of" +
        " `proxy.retry_share`. This lets apps with little traffic retry.",
    ),
};

const table = {
  table_save_ms: milliseconds
    .default(1_000)
    .describe(
      "Average interval between snapshots of a changing routing table, which the edge serves from" +
        " after a restart. Large tables are saved less often, to stay under 4 MB/s (once a" +
        " minute for a million machines). A deploy or a new access rule can use one snapshot in advance, and those unused in the last 30 s." +
        " With a higher value, the edge starts with older routes after a crash. A lower one writes to the disk more.",
    ),
  table_bytes_max: wholeNumber
    .min(TABLE_BYTES_MIN)
    .max(TABLE_BYTES_LIMIT)
    .default(1_073_741_824)
    .describe(
      "Maximum memory for the routing table. Each machine needs about 250 bytes, so 1 GiB" +
        " holds four million. Memory is only used as needed, but twice this amount of address" +
        " space is reserved. When the table is full, further changes are not applied and the" +
        " `table-full` alert is raised.",
    ),
};

const accessLog = {
  access_log: pathOrStdout
    .optional()
    .describe(
      "Path of the access log, which has one line per request, or `stdout`; see" +
        " docs/operations/monitoring.md#the-access-log. If unset, no access log is written." +
        " To rotate a file, rename it: Patina opens a new one within a second.",
    ),
  access_log_format: z
    .enum(["json", "common", "combined"])
    .default("json")
    .describe(
      "Format of the access log. `json` writes one object per line with all fields." +
        " `common` writes the Common Log Format in UTC, with a byte count that includes the" +
        " headers. `combined` adds the referer and the user agent, as nginx does.",
    ),
  slow_request_ms: milliseconds
    .default(1_000)
    .describe(
      "A request is listed as slow by `patina requests` if its response takes at least this" +
        " long to begin.",
    ),
};

/** Schema of `[proxy]`. */
export const proxySection = z.strictObject({
  ...listening,
  ...http2,
  ...headers,
  ...timeouts,
  ...limits,
  ...draining,
  ...attempts,
  tls: tlsSection.prefault({}),
  upstream_tls: upstreamTlsSection.prefault({}),
  tcp: tcpSection.prefault({}),
  ...machines,
  ...health,
  ...apps,
  ...repeats,
  ...table,
  ...accessLog,
});

/** The keys of `[proxy]`, grouped by topic for the reference page. */
export const PROXY_GROUPS = {
  listening,
  http2,
  headers,
  timeouts,
  limits,
  draining,
  tls: { tls: proxySection.shape.tls, upstream_tls: proxySection.shape.upstream_tls },
  tcp: { tcp: proxySection.shape.tcp },
  machines,
  health,
  apps,
  repeats: { ...attempts, ...repeats },
  table,
  "access log": accessLog,
};
