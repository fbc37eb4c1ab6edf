/** Translates the `[proxy]` section into the HTTP engine's options. All defaults are in the config schema. */
import type { HttpsState } from "#base/net/https-state.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { CACHE_DEFAULTS } from "../config/cache-defaults.ts";
import type { PatinaConfig } from "../config/config.ts";
import { BLOCK_BYTES } from "../exchange/core/body-buffer.ts";
import type { OverloadRules } from "../exchange/core/load-shedder.ts";
import type { ProcessMaxima } from "../exchange/core/process-limits.ts";
import type { ForwardingOptions, SizeLimits, TimeLimits } from "../exchange/engine-limits.ts";
import { LIMITS_BY_CODE } from "../exchange/errors.ts";
import { UNREAD_BYTES_MIN, UNREAD_UNIT_BYTES } from "../exchange/core/unread-responses.ts";
import { WINDOW_UNIT_BYTES } from "../http2/window-lease.ts";
import { addressTest } from "../sockets/address-list.ts";
import type { FilterSetup } from "../exchange/app-policy.ts";
import { FILTERS } from "../filters/chain.ts";
import { APP_SETTINGS, type FilterConfig } from "../filters/settings.ts";
import type { challengeLookup } from "./challenge-lookup.ts";

type ProxySection = PatinaConfig["proxy"];

export interface EngineConfig {
  readonly forwarding: ForwardingOptions;
  readonly times: TimeLimits;
  readonly sizes: SizeLimits;
  readonly overload: OverloadRules;
  readonly filters: FilterSetup;
  readonly appDefaults: AppSettings;
  readonly requiresSettings: boolean;
}

/** The values that filters read in addition to the `[proxy]` section. */
interface FilterServices {
  readonly findChallenge?: ReturnType<typeof challengeLookup> | undefined;
  readonly hasAcme?: boolean;
  readonly httpsStateOf?: ((host: string) => HttpsState | Promise<HttpsState>) | undefined;
  readonly cache?: PatinaConfig["cache"];
  readonly http3Service?: { readonly isListening: boolean } | undefined;
}

/** `viaName` identifies the edge in `Via` and `CDN-Loop`, so it must differ between edges. */
export function engineConfigOf(
  proxy: ProxySection,
  viaName: string,
  {
    findChallenge,
    hasAcme,
    httpsStateOf,
    cache = CACHE_DEFAULTS,
    http3Service,
  }: FilterServices = {},
): EngineConfig {
  return {
    overload: {
      loopDelayMs: proxy.overload.loop_delay_ms,
      exemptPaths: proxy.overload.exempt_paths,
    },
    filters: {
      definitions: FILTERS,
      schema: APP_SETTINGS,
      config: {
        ...proxy,
        findChallenge,
        hasAcme,
        httpsStateOf,
        cache,
        http3Service,
      } satisfies FilterConfig,
    },
    appDefaults: proxy.app_defaults,
    requiresSettings: proxy.require_app_settings,
    forwarding: {
      viaName,
      sendsVia: proxy.via !== false,
      isTrusted: addressTest(proxy.trusted_proxies) ?? (() => false),
      clientHeader: proxy.client_address_header ?? "",
      logsClients: proxy.access_log !== undefined,
      keepRequestId: proxy.keep_request_id,
      writesForwarded: proxy.forwarded_header,
      startsTraces: proxy.traceparent === "start",
      passesTrace: proxy.allow_trace,
    },
    times: {
      ...FIXED_TIMES,
      connectMs: proxy.connect_timeout_ms,
      connectTotalMs: proxy.connect_total_timeout_ms,
      stalledBodyMs: proxy.body_timeout_ms,
      queueMs: proxy.queue_timeout_ms,
      wakeMs: proxy.wake_timeout_ms,
      tunnelIdleMs: proxy.tunnel_idle_timeout_ms,
      upstreamIdleMs: proxy.upstream_idle_timeout_ms,
      responseHeadMs: proxy.response_timeout_ms,
      clientIdleMs: proxy.idle_timeout_ms,
      requestHeadMs: proxy.head_timeout_ms,
    },
    sizes: {
      ...FIXED_SIZES,
      attemptsMax: proxy.attempts_max,
      headBytesMax: proxy.head_bytes_max,
      headerLinesMax: proxy.header_lines_max,
      targetBytesMax: proxy.target_bytes_max,
      bodyBytesMax: proxy.body_bytes_max,
      bodyBytesPerSecondMin: proxy.body_bytes_per_second_min,
      retryBodyBytesMax: proxy.kept_body_bytes_max,
      responseBytesPerSecondMin: proxy.response_bytes_per_second_min,
      openPerUpstreamMax: proxy.upstream_connections_max,
      idlePerUpstreamMax: proxy.upstream_idle_connections_max,
      http2StreamsMax: proxy.http2 ? proxy.http2_streams_max : 0,
      queueShare: proxy.queue_share,
      appShareMax: proxy.app_share_max,
      retryShare: proxy.retry_share,
      retriesPerSecond: proxy.retries_per_second,
      threads: proxy.threads,
      // The HTTP/3 addon numbers a connection's streams with 32 bits.
      requestsPerConnectionMax: Math.min(proxy.requests_per_connection_max, 2 ** 30),
    },
  };
}

/**
 * Returns the limits that all threads share. `connections` holds the connection limits that the
 * host's open file and memory limits allow.
 */
export function processMaximaOf(
  proxy: ProxySection,
  connections: { readonly clients: number; readonly upstreams: number },
): ProcessMaxima {
  return {
    connections: connections.clients,
    upstreamConnections: connections.upstreams,
    appShare: proxy.app_share_max,
    connectionsPerClient: proxy.connections_per_client_max,
    queuedRequests: proxy.queued_max,
    wakingRequests: proxy.wake_queued_max,
    keptBodies: proxy.kept_bodies_max,
    blocks: Math.ceil(proxy.buffers_bytes_max / BLOCK_BYTES),
    windows: Math.floor(proxy.http2_window_bytes_max / WINDOW_UNIT_BYTES),
    unread: Math.floor(
      Math.max(proxy.http2_window_bytes_max, UNREAD_BYTES_MIN) / UNREAD_UNIT_BYTES,
    ),
  };
}

/** Returns the limits that cause each error, as the access log shows them: `proxy.head_bytes_max = 32768`. */
export function limitTexts(proxy: ProxySection): ReadonlyMap<string, string> {
  return new Map(
    Object.entries(LIMITS_BY_CODE).map(([code, keys]) => [
      code,
      keys.map((key) => `proxy.${key} = ${proxy[key]}`).join(", "),
    ]),
  );
}

/** Limits that have no config key. */
const FIXED_TIMES = {
  bodyGraceMs: 30_000,
  tunnelCloseMs: 5_000,
  halfClosedMs: 5_000,
  leavingMs: 1_000,
  lingerMs: 2_000,
  lingerTotalMs: 30_000,
};
const FIXED_SIZES = { pipelinedBytesMax: 65_536, chunkOverheadBytesMax: 16_384 };
