/** Tests the export of the supervisor's saved alert counters. */
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { NO_ALERTS } from "../core/alert-outbox.ts";
import { watchdogMetrics } from "../metric-declarations.ts";
import { alertFile, AlertMetrics } from "./alert-file.ts";

test("the alert counters are withheld until they have their saved totals", async () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-alerts-"));
  const totals = { ...NO_ALERTS.totals, raised: { "edge-bounced": 3 } };
  writeFileSync(alertFile(directory.path), JSON.stringify({ ...NO_ALERTS, totals }));
  const slots = MetricSlots.allocate(watchdogMetrics(["main"]), 1);
  const log = createLogger({ level: "error", nowMs: () => 0, write: expect.unreachable });
  const metrics = new AlertMetrics(slots.writer(0), directory.path, log);
  const names = ["patina_alerts_total", "patina_alert_posts_total", "patina_ready"];
  expect(names.map((name) => metrics.isKnown(name))).toEqual([false, false, true]);

  await metrics.read();
  expect(names.map((name) => metrics.isKnown(name))).toEqual([true, true, true]);
  const { series } = slots.read("patina_alerts_total");
  expect(series).toContainEqual({ labels: { kind: "edge-bounced" }, value: 3 });
});
