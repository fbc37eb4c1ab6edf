import { expect, test } from "vitest";
import { createLogger, LogLevelCell } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { planOfReader } from "#routing/table/shared-table.ts";
import { until } from "#tests/support/request-fixture.ts";
import { allocateLoops } from "#watchdog/core/shared-layout.ts";
import { configFile } from "../config/config.ts";
import { DNS_METRICS } from "../dns/metrics.ts";
import { askUdp, machineAt, outcomeOf, queryOf, TestDns } from "../testing/test-dns.ts";
import { DnsThreadHandle } from "./dns-thread-handle.ts";
import type { EffectiveConfig } from "./effective-config.ts";

test("the replacement of a stalled DNS thread binds the same port and answers", async () => {
  const dns = new TestDns();
  dns.apply(machineAt("a", "127.0.8.54:80"));
  const addr = `127.0.8.54:${(await freePorts(1))[0]}`;
  const config = configFile.parse({ db: { path: "unused.db" }, dns: { addr } });
  const metrics = MetricSlots.allocate(DNS_METRICS, 1);
  const replaced = Promise.withResolvers<string>();
  const handle = new DnsThreadHandle({
    watchdog: { recordCrash: (_, error) => replaced.reject(error), markExited: () => undefined },
    log: createLogger({ level: "error", nowMs: () => 0, write: () => undefined }),
    data: {
      loop: "dns",
      effective: { config } as EffectiveConfig,
      metrics: metrics.plan,
      bank: 0,
      beat: { buffer: allocateLoops(1), loop: 0 },
      logLevel: new LogLevelCell("error").buffer,
      table: planOfReader(dns.shared, 1),
    },
    onReplaced: replaced.resolve,
  });
  const resolve = async () => outcomeOf(await askUdp(addr, queryOf("shop.internal")));
  try {
    await handle.takeOver();
    expect(await resolve()).toBe("SERVFAIL");
    handle.setReady();
    handle.stalled();
    expect(await replaced.promise).toBe("stall");
    await until("the new thread listens", () => metrics.value("patina_dns_up") === 1);
    expect(await resolve()).toEqual(["127.0.8.54"]);
  } finally {
    await handle.stop();
  }
  expect(metrics.value("patina_dns_up")).toBe(0);
});
