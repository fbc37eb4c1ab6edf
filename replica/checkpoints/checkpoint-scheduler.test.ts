import { expect, onTestFinished, test, vi } from "vitest";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { checkpointsSection } from "../config.ts";
import { PATINA_METRICS } from "../metrics.ts";
import { CheckpointScheduler } from "./checkpoint-scheduler.ts";

test("repeated failures of scheduled checkpoints alert once, and are listed until one succeeds", async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const host = new ConditionsFixture();
  const runJob = vi.fn<() => Promise<unknown>>();
  new CheckpointScheduler({
    databasePath: "",
    deadlinePath: "",
    clusterId: 0,
    config: checkpointsSection.parse({ target: "backups", every_secs: 60 }),
    metrics: MetricSlots.allocate(PATINA_METRICS, 1).writer(0),
    log: host.log,
    runJob: runJob as never,
  }).start();
  const failure = { kind: "failed", code: "CHECKPOINT_STORE", message: "denied" };
  const success = { kind: "kept", newest: { taken: new Date().toISOString() }, isNew: false };
  const counts: number[] = [];
  for (const result of [failure, failure, failure, success]) {
    runJob.mockResolvedValue(result);
    await vi.advanceTimersToNextTimerAsync();
    counts.push(host.codes().length);
  }
  expect(counts).toEqual([0, 1, 1, 0]);
  expect(host.events.filter((event) => event === "checkpoints-failing")).toHaveLength(1);
});
