/** Runs the health checks of this host's machines, and reports their metrics. */
import { errorText } from "#base/errors.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { repeat } from "#base/periodic-task.ts";
import { ownListenersOf } from "../../../listeners/own-listeners.ts";
import { machineHostTest } from "../../../table-builder/routing-guards.ts";
import type { ControlService } from "../../service.ts";
import { AppUpstreams } from "./app-upstreams.ts";
import { CheckClient } from "./check-client.ts";
import { CheckRunner } from "./check-runner.ts";
import { LocalTargets } from "../../../relay/host/local-targets.ts";

export const CHECKS_SERVICE: ControlService<{ readonly runner: CheckRunner }> = {
  name: "checks",
  needsOwnName: true,
  start({ config, mode, replica, log, metrics, stateFolder, resources }) {
    const client = new CheckClient({ proxy: config.proxy, isEdge: mode === "edge", log });
    const targets = new LocalTargets(config, stateFolder);
    const apps = new AppUpstreams({
      readColumn: async (id) => (await replica.store.getObject("apps", id))?.settings ?? "",
      defaults: config.proxy.app_defaults,
      onError: (error) =>
        log.warn?.(
          "checks-not-kept",
          `could not read an app's settings for its health checks, retrying: ${errorText(error)}`,
        ),
    });
    const runner = new CheckRunner({
      store: replica.store,
      write: (statements) => replica.publish(statements),
      probeHttp: (probe, signal) =>
        probe.appId === undefined
          ? client.run(probe, signal)
          : probe.upstream
            ? client.run(probe, signal, probe.upstream)
            : apps.run(probe.appId, (app) => client.run(probe, signal, app)),
      isMachineHost: machineHostTest(config.routing),
      targets,
      ownListeners: ownListenersOf({ config, mode }),
      log,
    });
    resources.defer(() => runner.stop());
    runner.refresh();
    replica.onTransaction((commit) => runner.committed(commit));
    // After a restore, this host's rows can also arrive from peers.
    resources.use(setInterval(() => runner.refresh(), RELOAD_PERIOD_MS));
    resources.use(repeat(METRICS_PERIOD_MS, metricsReporter(runner, metrics)));
    return { runner };
  },
};

/** Returns a function that copies the runner's current figures to the metrics. */
function metricsReporter(runner: CheckRunner, metrics: MetricWriter): () => void {
  const checks = metrics.gauge("patina_health_checks");
  const critical = metrics.gauge("patina_health_critical_checks");
  const passes = metrics.counter("patina_health_passes_total");
  const failures = metrics.counter("patina_health_failures_total");
  const changes = metrics.counter("patina_health_changes_total");
  let before = runner.figures;
  return () => {
    const now = runner.figures;
    checks.set(now.checks);
    critical.set(now.critical);
    passes.add(now.passed - before.passed);
    failures.add(now.failed - before.failed);
    changes.add(now.written - before.written);
    before = now;
  };
}

const RELOAD_PERIOD_MS = 60_000;
const METRICS_PERIOD_MS = 1_000;
