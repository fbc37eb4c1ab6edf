/** Shares the hard limits of machines and the rate limits of apps with the other edges. */
import { LimitDriver } from "#routing/limits/limit-driver.ts";
import { shareRateLimits } from "#routing/rates/rate-driver.ts";
import { sharedNowMs } from "../../../threads/shared-clock.ts";
import type { ControlService } from "../../service.ts";

export const LIMITS_SERVICE: ControlService = {
  name: "limits",
  start({ replica: { actorId, direct }, shared: { cells, rates }, metrics }) {
    if (cells === null || rates === null) return null;
    const limits = new LimitDriver({ self: actorId, direct, cells, nowMs: sharedNowMs, metrics });
    const stopRates = shareRateLimits({ direct, rates, nowMs: sharedNowMs, metrics });
    return {
      stop(options) {
        limits.stop(options);
        stopRates();
      },
    };
  },
};
