/** Probes new machines without publishing them, for a change that a handover cannot roll back. */
import { setTimeout as sleep } from "node:timers/promises";
import { PatinaError } from "#base/errors.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import type { AppUpstream } from "../apps/checks/app-upstreams.ts";
import { timeoutText } from "./core/handover-machine.ts";
import type { Deploy } from "./deploy.ts";
import { INTERRUPTED } from "./handover.ts";
import { addressOf, findFailingCheck, findInTime } from "./machine-health.ts";

interface Trial {
  readonly machines: readonly MachineDocument[];
  readonly previous: readonly MachineDocument[];
  readonly upstream: AppUpstream;
}

/** Waits until each machine has passed its checks once. Throws `DEPLOY_FAILED` at the deploy's limit. */
export async function awaitHealthy(deploy: Deploy, trial: Trial): Promise<void> {
  const { publisher, interruption, startMs, send } = deploy;
  const deadlineMs = performance.now() + startMs;
  for (const declared of trial.machines) {
    publisher.excusedServices.delete(declared.id);
    const machine = await publisher.preview(declared);
    for (let reason: string | null = null; ; await sleep(PAUSE_MS)) {
      const failure = await findInTime(
        (signal) => findFailingCheck(machine, { ...deploy, ...trial, signal }),
        { deadlineMs, signals: [interruption], abandoned: "a check has not finished" },
      );
      if (failure === null) break;
      if (interruption.aborted) throw new PatinaError("DEPLOY_FAILED", INTERRUPTED);
      if (performance.now() >= deadlineMs)
        throw new PatinaError(
          "DEPLOY_FAILED",
          `${timeoutText(startMs, failure)}. Nothing was changed`,
        );
      if (failure !== reason) send({ progress: `waiting: ${failure}` });
      reason = failure;
    }
    send({ progress: `${addressOf(declared)}: healthy` });
  }
}

const PAUSE_MS = 250;
