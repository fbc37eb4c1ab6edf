/**
 * Remembers which gateways recently could not serve an app, so that its next requests use another gateway of
 * the region first. That matters most for requests with a large body, which cannot be retried.
 */
import { setNewest } from "#base/bounded-map.ts";

/**
 * Records, by app, the gateways that recently could not serve it (misses). There is one instance
 * per data-plane thread.
 */
export class GatewayMisses {
  /** Expiry time of each miss, by app and gateway key. Both maps have the oldest entry first. */
  readonly #expiriesByApp = new Map<string, Map<string, number>>();

  add(appId: string, gatewayKey: string, nowMs: number): void {
    const expiries = this.#expiriesByApp.get(appId) ?? new Map<string, number>();
    setNewest(expiries, gatewayKey, nowMs + MISS_MS, GATEWAYS_MAX);
    setNewest(this.#expiriesByApp, appId, expiries, APPS_MAX);
  }

  /** Returns the keys of the gateways to avoid. Allocates nothing for an app without misses. */
  keysOf(appId: string, nowMs: number): readonly string[] {
    const expiries = this.#expiriesByApp.get(appId);
    if (expiries === undefined) return NONE;
    for (const [key, expiryMs] of expiries) {
      if (expiryMs > nowMs) return [...expiries.keys()];
      expiries.delete(key);
    }
    this.#expiriesByApp.delete(appId);
    return NONE;
  }
}

const NONE: readonly string[] = [];
/**
 * How long a gateway is avoided. One request then tries it again, which wastes a round trip if it
 * still cannot serve the app.
 */
const MISS_MS = 10_000;
const APPS_MAX = 1_024;
/** Maximum number of gateways remembered per app. */
const GATEWAYS_MAX = 64;
