/** Performs the steps that disturb a host or its line. Each step also repairs what it has broken. */
import { setTimeout as sleep } from "node:timers/promises";
import { PORTS } from "../lab/host.ts";
import type { World } from "./app-steps.ts";
import type { HostStep } from "./plan.ts";

export async function performHostStep(step: HostStep, world: World): Promise<void> {
  const { cluster, apps, journal } = world;
  const { network } = cluster;
  const host = cluster.host(step.host);
  const cause = (apply: () => Promise<unknown>) => journal.fault(step.kind, host.name, apply);
  switch (step.kind) {
    case "upgrade":
      return cause(() => host.run("upgrade"));
    case "reload":
      // A reload replaces the process only if a key has changed.
      host.setConfig("proxy", "response_timeout_ms", 60_001 + journal.faults.length);
      return cause(() => host.run("reload"));
    case "stop":
    case "kill":
      await cause(() => (step.kind === "stop" ? host.stop() : host.kill()));
      await sleep(step.durationMs);
      return host.start();
    case "wipe":
      // This follows "Rebuild a host" in the manual, for a host that has lost only its database.
      await cause(() => host.stop());
      host.wipe();
      if (host === cluster.signer)
        host.setConfig("gossip", "bootstrap", [`${cluster.host("edge-2").ip}:${PORTS.gossip}`]);
      await sleep(step.durationMs);
      await host.start();
      return apps.publishMachines(host.name);
    case "interrupt":
      return cause(async () => {
        await network.isolate([host]);
        await sleep(step.durationMs);
        await network.heal();
      });
    case "throttle":
      return cause(async () => {
        await network.delay([host], cluster.othersThan(host), SLOW_LINE.roundTripMs, SLOW_LINE);
        await sleep(step.durationMs);
        await network.removeDelays();
      });
  }
}

const SLOW_LINE = { roundTripMs: 60, mbit: 1, queueMs: 200 };
