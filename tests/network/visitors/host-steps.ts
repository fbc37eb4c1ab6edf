/** Performs the steps that disturb a host or its line. Each step also repairs what it has broken. */
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../../support/request-fixture.ts";
import type { World } from "./app-steps.ts";
import type { Host } from "./host.ts";
import type { HostStep } from "./steps.ts";

export async function performHostStep(step: HostStep, world: World): Promise<void> {
  const { cluster, apps, journal } = world;
  const { network } = cluster;
  const host = cluster.host(step.host);
  if (step.kind === "relocate") return relocate(host, world);
  if (step.kind === "old-disk") return runOldDisk(step.durationMs, world);
  const cause = (apply: () => unknown, hold?: () => Promise<unknown>) =>
    journal.fault({ kind: step.kind, host: host.name }, apply, hold);
  const wait = () => sleep("durationMs" in step ? step.durationMs : 0);
  switch (step.kind) {
    case "new-release":
    case "upgrade":
      host.program = world.program;
      return cause(() => host.run("upgrade"));
    case "reload":
      // A reload replaces the process only if a key has changed.
      host.setConfig("proxy", "response_timeout_ms", 60_001 + journal.faults.length);
      return cause(() => host.run("reload"));
    case "stop":
    case "kill":
      await cause(() => (step.kind === "stop" ? host.stop() : host.kill()), wait);
      return host.start();
    case "wipe":
      // This follows "Rebuild a host" in the manual, for a host that has lost only its database.
      await cause(() => host.stop(), wait);
      host.wipe();
      await host.start();
      return apps.publishMachines(host.name);
    case "crash-main":
    case "crash-relay":
      await cause(() => process.kill(host.pidOf(roleOf(step)), "SIGKILL"));
      await wait();
      return host.waitUntilReady();
    case "freeze-main":
    case "freeze-relay": {
      const pid = host.pidOf(roleOf(step));
      const frozenMs = Math.min(step.durationMs, REPLACED_AFTER_MS[roleOf(step)]);
      await cause(
        () => process.kill(pid, "SIGSTOP"),
        () => sleep(frozenMs),
      );
      await sleep(step.durationMs - frozenMs);
      thaw(pid);
      return host.waitUntilReady();
    }
    case "interrupt":
      return cause(
        () => network.isolate([host]),
        () => wait().then(() => network.heal()),
      );
    case "throttle":
      return cause(
        () => network.delay([host], cluster.othersThan(host), SLOW_LINE.roundTripMs, SLOW_LINE),
        () => wait().then(() => network.removeDelays()),
      );
  }
}

async function relocate(host: Host, { cluster, apps, journal }: World): Promise<void> {
  await journal.fault(
    { kind: "stop", host: host.name },
    () => host.stop(),
    () => cluster.relocate(host).then(() => apps.relocateBackends(host)),
  );
  await cluster.host(host.name).start();
}

/** Records no fault, because visitors must not notice the old disk. */
async function runOldDisk(durationMs: number, { cluster, apps }: World): Promise<void> {
  const oldDisk = cluster.oldDisk!;
  await apps.startDecoys(oldDisk);
  oldDisk.launch();
  await until("the old disk knows of the move", () => oldDisk.isSuperseded);
  await sleep(durationMs);
  await oldDisk.stop();
}

function roleOf({ kind }: HostStep): "main" | "relay" {
  return kind.endsWith("-relay") ? "relay" : "main";
}

/** Resumes a frozen process, unless its supervisor has already killed it. */
function thaw(pid: number): void {
  try {
    process.kill(pid, "SIGCONT");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
  }
}

/** A freeze ends when the supervisor must have killed the process, which is its limit plus a second. */
const REPLACED_AFTER_MS = { main: 11_000, relay: 3_000 };
const SLOW_LINE = { roundTripMs: 60, mbit: 1, queueMs: 200 };
