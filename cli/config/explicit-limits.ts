/** Makes the limits that an operator has set in `[proxy]` override the default `limit_profile` of sites. */
import type { PatinaConfig } from "#proxy/config/config.ts";
import { valueAt } from "./tables.ts";

/**
 * Copies each limit that `raw` sets to `proxy.app_defaults`, which has priority over a profile. The edge must
 * decide this, because the host that has a site's file does not know the edge's config.
 */
export function withExplicitLimits(
  config: PatinaConfig,
  raw: Record<string, unknown>,
): PatinaConfig {
  if (valueAt(raw, ["sites", "limit_profile"]) === "relaxed") return config;
  const { proxy } = config;
  const names = RELAXED_LIMITS.filter((name) => valueAt(raw, ["proxy", name]) !== undefined);
  const limits = Object.fromEntries(names.map((name) => [name, proxy[name]]));
  return { ...config, proxy: { ...proxy, app_defaults: { ...limits, ...proxy.app_defaults } } };
}

/** The keys of `[proxy]` that the relaxed profile replaces. Each is also the name of an app setting. */
const RELAXED_LIMITS = ["body_bytes_max", "body_timeout_ms", "response_timeout_ms"] as const;
