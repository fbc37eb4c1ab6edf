/**
 * Converts the config for outlier ejection and panic mode into router rules, and reports their
 * events as metrics, log lines and conditions.
 */
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import type { PatinaConfig } from "../config/config.ts";
import type { RouterHealth } from "../upstream/table-router.ts";
import type { UsageRecorder } from "../usage/usage-recorder.ts";
import type { FailingBackends } from "./failing-backends.ts";
import type { LatencySampler } from "./latency-sampler.ts";

interface HealthOutputs {
  readonly metrics: MetricWriter;
  readonly log: Logger;
  readonly usage?: UsageRecorder | undefined;
  readonly backends?: FailingBackends;
  readonly latencies?: LatencySampler;
}

export function routerHealthOf(
  { outliers, panic }: PatinaConfig["proxy"],
  { metrics, log, usage, backends, latencies }: HealthOutputs,
): RouterHealth {
  const panics = metrics.counter("patina_route_panics_total");
  const overflows = metrics.counter("patina_upstream_ejection_overflows_total");
  return {
    outliers: {
      consecutiveFailures: outliers.consecutive_failures,
      failureShare: outliers.failure_share,
      ejectionMs: outliers.ejection_ms,
      ejectionMaxMs: Math.max(outliers.ejection_ms, outliers.ejection_max_ms),
      slowStartMs: outliers.slow_start_ms,
      ejectedShareMax: outliers.ejected_share_max,
    },
    latencyFactor: outliers.latency_factor,
    healthyShareMin: panic.healthy_share_min,
    failsInPanic: panic.mode === "fail",
    latencies,
    onPanic: () => panics.add(),
    onConnectFailed: (upstream, code) => backends?.connectFailed(upstream, code),
    onOutlier: (candidate, verdict) => {
      if (verdict.ejectedMs === 0) return overflows.add();
      if (!candidate.isRegion) {
        usage?.countEjection(candidate);
        backends?.ejected(candidate, verdict.ejectedMs);
      }
      const { appId: app, machineId: machine, serviceName: service, region } = candidate;
      metrics.counter("patina_upstream_ejections_total", { cause: verdict.cause }).add();
      const fields = { app, machine, service, region, ...verdict };
      log.warn?.(
        "outlier-ejected",
        "a machine is failing and was temporarily removed from routing",
        fields,
      );
    },
  };
}
