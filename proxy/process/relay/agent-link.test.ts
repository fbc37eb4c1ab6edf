import { expect, test } from "vitest";
import { LogLevelCell } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import type { PatinaConfig } from "../../config/config.ts";
import { RELAY_METRICS } from "../../relay/host/metrics.ts";
import { AgentLink } from "./agent-link.ts";

test("a quiet relay reports each connection immediately, and a busy one only periodically", () => {
  const name = "patina_relay_opened_total";
  const metrics = MetricSlots.allocate(RELAY_METRICS, 1);
  const counts: number[] = [];
  const link = new AgentLink({
    config: { replica: { node: "agent-link-test" } } as PatinaConfig,
    metrics,
    logLevel: new LogLevelCell("info"),
    problems: () => [],
    send(message) {
      if (message.kind === "report")
        counts.push(message.metrics.find((one) => one.name === name)!.value);
    },
  });
  const open = (): void => {
    metrics.writer(0).counter(name).add();
    link.reportSoon();
  };
  for (let count = 0; count < 100; count += 1) open();
  link.report();
  expect(counts.splice(0)).toEqual([...Array.from({ length: 16 }, () => 1), 84]);
  link.report();
  open();
  expect(counts).toEqual([1]);
});
