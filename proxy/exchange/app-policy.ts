/**
 * Compiles an app's settings and the edge's defaults into the form that the engine uses. A policy is compiled
 * on the first request after a change, and later requests only look it up.
 */
import { isDeepStrictEqual } from "node:util";
import { defineSetting } from "#model/settings/setting-definition.ts";
import type { MetricCounter, MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { bytes, duration, flag, oneOf, share } from "#model/settings/setting-values.ts";
import type {
  AppSettings,
  SettingReaders,
  SettingsOf,
  SettingsSchema,
} from "#model/settings/settings-schema.ts";
import { DIRECTORY_SETTINGS } from "#routing/directory/directory-settings.ts";
import { AUTOSTART_SETTINGS } from "#routing/autostart/autostart-settings.ts";
import { allowsOverflow, OVERFLOW_SETTINGS } from "#routing/pick/overflow-settings.ts";
import type { RateTable } from "#routing/rates/rate-table.ts";
import type { UpstreamOverrides } from "#routing/rules/rule-effects.ts";
import { appRouteOf } from "#routing/table/app-routes.ts";
import type { StoredSettings } from "#routing/types.ts";
import type { ProxyError } from "../http/proxy-error.ts";
import type { AttemptRequest } from "../upstream/attempt-request.ts";
import type { Router } from "../upstream/types.ts";
import type { SizeLimits, TimeLimits } from "./engine-limits.ts";
import { FilterChain } from "./filter-chain.ts";
import { PROXY_ERRORS } from "./errors.ts";
import type { Filter, FilterDefinition, FilterThread } from "./filter.ts";
import { longRowOf } from "#model/settings/long-settings.ts";
import { DENY_LISTS, guardedRulesOf } from "#model/rows/route-guards.ts";
import { SUSPENDED_RULE } from "#model/rows/suspensions.ts";

/**
 * Reads a timeout of at least 100 ms. Deadlines are checked only that often, and a smaller value
 * such as 60 was probably meant as seconds.
 */
const timeout = duration(100);

/** The settings that the engine applies itself. All others belong to a filter. */
export const ENGINE_SETTINGS = {
  ...AUTOSTART_SETTINGS,
  ...DIRECTORY_SETTINGS,
  ...OVERFLOW_SETTINGS,
  response_timeout_ms: defineSetting(timeout, {
    writers: ["token", "namespace"],
    label: "owned",
    syntax: null,
  }),
  body_timeout_ms: defineSetting(timeout, {
    writers: ["token", "namespace"],
    label: "owned",
    syntax: null,
  }),
  limit_profile: defineSetting(oneOf("standard", "relaxed"), {
    writers: [],
    label: "owned",
    syntax: null,
  }),
  tunnel_idle_timeout_ms: defineSetting(timeout, {
    writers: ["token", "namespace"],
    label: "owned",
    syntax: null,
  }),
  queue_timeout_ms: defineSetting(timeout, {
    writers: ["token", "namespace"],
    label: "owned",
    syntax: null,
  }),
  wake_timeout_ms: defineSetting(timeout, { writers: ["token"], label: "owned", syntax: null }),
  queue_share: defineSetting(share, { writers: [], label: "owned", syntax: null }),
  body_bytes_max: defineSetting(bytes(Number.MAX_SAFE_INTEGER), {
    writers: ["namespace"],
    label: "persistent",
    syntax: null,
  }),
  buffer_bytes_max: defineSetting(bytes(2 ** 26), { writers: [], label: "owned", syntax: null }),
  limit_by: defineSetting(oneOf("requests", "connections"), {
    writers: ["token", "namespace"],
    label: "owned",
    syntax: null,
  }),
  via: defineSetting(flag, { writers: ["token", "namespace"], label: "owned", syntax: null }),
  proxy_protocol: defineSetting(oneOf("off", "v1", "v2"), {
    writers: ["token"],
    label: "owned",
    syntax: null,
  }),
};

/** The rule with which a process that has no replica closes an app whose current rules it lacks. */
export const OUTDATED_RULE = "@outdated";

export interface AppPolicy
  extends
    Pick<TimeLimits, "responseHeadMs" | "stalledBodyMs" | "tunnelIdleMs" | "queueMs" | "wakeMs">,
    Pick<SizeLimits, "queueShare" | "bodyBytesMax"> {
  /** The app's valid settings, with the platform's defaults merged in. */
  readonly settings: AppSettings;
  /** The app's valid settings, without the platform's defaults. */
  readonly ownSettings: AppSettings;
  /** The error that every request gets, if the edge lacks the app's settings or cannot apply a rule. */
  readonly denial: ProxyError | null;
  /** The app's own access rules that keep clients out, whether or not they can be applied. */
  readonly guardedRules: readonly string[];
  readonly filters: FilterChain;
  /**
   * If the app's settings are too long for its own row, the routing table key of the row that holds
   * them all. Otherwise "".
   */
  readonly longRoute: string;
  /** Time by which a client that reads a response may fall behind the minimum rate. */
  readonly slowReadMs: number;
  /** Buffer size for a request body and for a response to a slow client, or 0 for no buffering. */
  readonly bufferBytesMax: number;
  /** A machine's limits count client connections instead of requests. */
  readonly limitsConnections: boolean;
  readonly startsMachines: boolean;
  /** Requests may go to a farther region while the nearest one is overloaded. */
  readonly mayOverflow: boolean;
  /** A retest of a slow or failing machine may also be sent to a healthy one. */
  readonly hedgesRetests: boolean;
  /** Undefined leaves the decision to the edge's config. */
  readonly hasVia: boolean | undefined;
  /** The `Host` for machines, or "" for the client's. */
  readonly upstreamHost: string;
  /** The app's own policy if a routing rule has overridden parts of it, and otherwise null. */
  readonly original: AppPolicy | null;
}

/** The filters of an engine, and what they are configured with. */
export interface FilterSetup {
  /** The filters, in the order in which they see a request. */
  readonly definitions: readonly FilterDefinition<SettingReaders>[];
  /** Covers `ENGINE_SETTINGS` and the settings of every filter. */
  readonly schema: SettingsSchema;
  readonly config: unknown;
}

/** The state that the filters of all threads have in common. See `FilterThread`. */
export interface SharedWithFilters {
  readonly rates: RateTable;
  readonly nowMs: () => number;
  readonly metrics: MetricWriter;
}

export interface PolicySources {
  readonly router: Router;
  readonly times: TimeLimits;
  readonly sizes: SizeLimits;
  /** The platform's default app settings, which override `times` and `sizes`. */
  readonly appDefaults: AppSettings;
  /** The value of `proxy.require_app_settings`. */
  readonly requiresSettings: boolean;
  readonly filters: FilterSetup;
  readonly shared: SharedWithFilters;
}

/** There is one instance per engine. */
export class AppPolicies implements FilterThread {
  /** The policy of apps without settings, and of requests without an app. */
  readonly fallback: AppPolicy;
  readonly config: unknown;
  readonly rates: RateTable;
  readonly sharedNowMs: () => number;
  /** The policy of apps without settings, if the edge requires them. */
  readonly #denied: AppPolicy;
  readonly #sources: PolicySources;
  readonly #clock: { readonly nowMs: number };
  readonly #load: { readonly isLagging: boolean };
  readonly #policyBySettings = new WeakMap<StoredSettings, AppPolicy>();
  readonly #tcpPolicies = new WeakMap<AppPolicy, AppPolicy>();
  readonly #valueByCreator = new Map<unknown, unknown>();
  /** The latest result for long settings, which one request looks up two or three times. */
  #lastLong: { own: AppPolicy; long: StoredSettings; result: AppPolicy } | null = null;

  constructor(
    sources: PolicySources,
    clock: { readonly nowMs: number },
    load: { readonly isLagging: boolean },
  ) {
    this.#load = load;
    this.#sources = sources;
    this.#clock = clock;
    this.config = sources.filters.config;
    this.rates = sources.shared.rates;
    this.sharedNowMs = sources.shared.nowMs;
    this.fallback = this.#compile({ column: "" });
    this.#denied = { ...this.fallback, denial: PROXY_ERRORS.APP_SETTINGS_MISSING };
  }

  get isOverloaded(): boolean {
    return this.#load.isLagging;
  }

  get nowMs(): number {
    return this.#clock.nowMs;
  }

  /**
   * Returns the policy for a routing table key: a hostname, or the result of `appRouteOf` for an
   * app.
   */
  of(route: string): AppPolicy {
    const { router, requiresSettings } = this.#sources;
    const stored = router.settingsOf(route);
    if (stored === null)
      return requiresSettings && router.existingAppOf(route) !== "" ? this.#denied : this.fallback;
    const policy = this.#compiled(stored);
    // Long settings are stored in a separate row. Until that row arrives, the app's access rules
    // are missing, so every request is denied.
    const long = policy.longRoute === "" ? null : router.settingsOf(policy.longRoute);
    if (long === null) return policy;
    if (this.#lastLong?.own === policy && this.#lastLong.long === long)
      return this.#lastLong.result;
    const complete = this.#compiled(long);
    // The separate row can also be older than the app's own row.
    const result = hasRulesOf(complete, policy) ? complete : policy;
    this.#lastLong = { own: policy, long, result };
    return result;
  }

  /**
   * Returns whether a request's route has gained a rule that admits only some clients since the
   * request was filtered. Its hostname may have been published or moved while the request waited.
   */
  hasNewRules({ route, policy }: AttemptRequest): boolean {
    const current = this.of(route);
    if (current === policy) return false;
    if (current === this.#denied) return true;
    // Public apps gain deny lists while they serve, which must not fail the requests in progress.
    for (const name of current.guardedRules)
      if (!policy.guardedRules.includes(name) && !DENY_LISTS.includes(name)) return true;
    return false;
  }

  /** Like `hasNewRules`, but also true if an access rule has another value. */
  hasChangedRules(request: AttemptRequest & { readonly policy: AppPolicy }): boolean {
    const current: Readonly<Record<string, unknown>> = this.of(request.route).settings;
    const earlier: Readonly<Record<string, unknown>> = request.policy.settings;
    return (
      this.hasNewRules(request) ||
      request.policy.guardedRules.some((name) => !isDeepStrictEqual(current[name], earlier[name]))
    );
  }

  /** Like `of`, but with only the filters that apply to TCP connections. */
  ofTcp(route: string): AppPolicy {
    return this.#tcpPolicies.getOrInsertComputed(this.of(route), (policy) => {
      const { settings } = policy;
      const { definitions } = this.#sources.filters;
      const filters = definitions.some((one) => one.deniesTcp?.(settings))
        ? [DENY_TCP]
        : definitions.flatMap((one) => (one.filtersTcp && one.compile(settings, this)) ?? []);
      return { ...policy, filters: new FilterChain(filters), upstreamHost: "" };
    });
  }

  settingsOf(appId: string): AppSettings {
    return this.of(appRouteOf(appId)).settings;
  }

  ownSettingsOf(appId: string): AppSettings {
    return this.of(appRouteOf(appId)).ownSettings;
  }

  counter(name: string, labels?: Readonly<Record<string, string>>): MetricCounter {
    return this.#sources.shared.metrics.counter(name, labels);
  }

  once<Value>(create: (thread: FilterThread) => Value): Value {
    if (!this.#valueByCreator.has(create)) this.#valueByCreator.set(create, create(this));
    return this.#valueByCreator.get(create) as Value;
  }

  #compiled(stored: StoredSettings): AppPolicy {
    let policy = this.#policyBySettings.get(stored);
    if (policy === undefined) {
      policy = this.#compile(stored);
      this.#policyBySettings.set(stored, policy);
    }
    return policy;
  }

  #compile(source: StoredSettings): AppPolicy {
    const { column } = source;
    const { appDefaults, filters, sizes, times } = this.#sources;
    const { settings: own, brokenRules } = filters.schema.readColumn(column);
    const all = filters.schema.merge(own, appDefaults);
    const settings: EngineSettings = all;
    const defaultShare = (appDefaults as EngineSettings).queue_share ?? sizes.queueShare;
    const longRow = longRowOf(column);
    const chain = new FilterChain(
      filters.definitions.flatMap((one) => one.compile(all, this, source) ?? []),
    );
    return {
      longRoute: longRow === "" ? "" : appRouteOf(longRow),
      settings,
      ownSettings: own,
      denial: denialOf(brokenRules),
      guardedRules: guardedRulesOf(column),
      filters: chain,
      ...transferLimitsOf(settings, this.#sources),
      tunnelIdleMs: settings.tunnel_idle_timeout_ms ?? times.tunnelIdleMs,
      queueMs: settings.queue_timeout_ms ?? times.queueMs,
      wakeMs: settings.wake_timeout_ms ?? times.wakeMs,
      startsMachines: settings.auto_start_machines === true,
      // An app may raise its share of the request queue above the operator's default, but not above
      // `appShareMax`.
      queueShare: Math.min(
        settings.queue_share ?? defaultShare,
        Math.max(defaultShare, sizes.appShareMax),
      ),
      bufferBytesMax: settings.buffer_bytes_max ?? 0,
      mayOverflow: allowsOverflow(all),
      hedgesRetests: settings.hedge_retests === true && settings.limit_by !== "connections",
      limitsConnections: settings.limit_by === "connections",
      hasVia: settings.via,
      upstreamHost: chain.upstreamHost,
      original: null,
    };
  }
}

function denialOf(brokenRules: readonly string[]): ProxyError | null {
  if (brokenRules.includes(SUSPENDED_RULE)) return PROXY_ERRORS.APP_SUSPENDED;
  if (brokenRules.includes(OUTDATED_RULE)) return PROXY_ERRORS.PROXY_SHUTDOWN;
  return brokenRules.length > 0 ? PROXY_ERRORS.ACCESS_RULE_INVALID : null;
}

/** The relaxed profile replaces the limits in `[proxy]`, but neither an app's settings nor their defaults. */
function transferLimitsOf(
  settings: EngineSettings,
  { sizes, times }: PolicySources,
): Pick<AppPolicy, "responseHeadMs" | "stalledBodyMs" | "slowReadMs" | "bodyBytesMax"> {
  const isRelaxed = settings.limit_profile === "relaxed";
  const leastMs = isRelaxed ? RELAXED_TIMEOUT_MS : 0;
  return {
    responseHeadMs: settings.response_timeout_ms ?? Math.max(times.responseHeadMs, leastMs),
    stalledBodyMs: settings.body_timeout_ms ?? Math.max(times.stalledBodyMs, leastMs),
    slowReadMs: Math.max(times.bodyGraceMs, leastMs),
    bodyBytesMax: settings.body_bytes_max ?? (isRelaxed ? 0 : sizes.bodyBytesMax),
  };
}

/** Returns the policy for one request whose routing rule has its own `Host` or timeouts. */
export function withOverrides(policy: AppPolicy, overrides: UpstreamOverrides): AppPolicy {
  return {
    ...policy,
    responseHeadMs: overrides.responseMs || policy.responseHeadMs,
    stalledBodyMs: overrides.bodyMs || policy.stalledBodyMs,
    upstreamHost: overrides.host || policy.upstreamHost,
    original: policy.original ?? policy,
  };
}

/** Returns whether `policy` has every guarded access rule that `other` has. */
function hasRulesOf(policy: AppPolicy, other: AppPolicy): boolean {
  for (const name of other.guardedRules) if (!policy.guardedRules.includes(name)) return false;
  return true;
}

/** Long enough for a report, a quiet event stream or a paused video, and equal to the default for tunnels. */
const RELAXED_TIMEOUT_MS = 600_000;
const DENY_TCP: Filter = { onRequest: (request) => request.fail(PROXY_ERRORS.TCP_DENIED) };

type EngineSettings = SettingsOf<typeof ENGINE_SETTINGS>;
