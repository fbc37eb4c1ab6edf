import { expect, onTestFinished, test } from "vitest";
import { createLogger, LogLevelCell } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { freePorts } from "../../cli/demo/ports.ts";
import { planOfReader } from "../../routing/table/shared-table.ts";
import { until } from "../../tests/support/request-fixture.ts";
import { allocateLoops } from "../../watchdog/core/shared-layout.ts";
import { configFile } from "../config/config.ts";
import { DNS_METRICS } from "../dns/metrics.ts";
import { askUdp, machineAt, outcomeOf, queryOf, TestDns } from "../testing/test-dns.ts";
import { ServerThreadHandle } from "./server-thread-handle.ts";
import type { EffectiveConfig } from "./effective-config.ts";
import { freePortFlags, Platform } from "../../tests/support/enrollment-fixture.ts";
import { RELAY_METRICS } from "../relay/host/metrics.ts";
import { RelayPeers } from "../relay/relay-peers.ts";
import { probeRelay } from "../relay/edge/relay-probe.ts";
import { SERVICES_PUBLISHED, SERVICES_WANTED } from "../relay/topics.ts";
import { ThreadBus } from "../threads/thread-bus.ts";

test("the replacement of a stalled DNS thread binds the same port and answers", async () => {
  const dns = new TestDns();
  dns.apply(machineAt("a", "127.0.8.54:80"));
  const addr = `127.0.8.54:${(await freePorts(1))[0]}`;
  const config = configFile.parse({ db: { path: "unused.db" }, dns: { addr } });
  const metrics = MetricSlots.allocate(DNS_METRICS, 1);
  const replaced = Promise.withResolvers<string>();
  const handle = new ServerThreadHandle({
    name: "dns",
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

test("a relay thread can stop while it starts, and the replacement of a stalled one accepts edges", async () => {
  await using platform = await Platform.createPlain(
    "--set=relay.mode=on",
    ...(await freePortFlags()),
  );
  const [config, stateFolder] = [platform.config("first"), platform.path("first", "state")];
  const bus = new ThreadBus(config);
  bus.subscribe(SERVICES_WANTED, () =>
    bus.publish(SERVICES_PUBLISHED, { isComplete: true, byMachine: new Map() }),
  );
  const peers = new RelayPeers(config, stateFolder, platform.log);
  const replaced = Promise.withResolvers<string>();
  const create = () =>
    new ServerThreadHandle({
      name: "relay",
      watchdog: { recordCrash: (_, error) => replaced.reject(error), markExited: () => undefined },
      log: platform.log,
      data: {
        loop: "relay",
        effective: { config, stateFolder } as EffectiveConfig,
        metrics: MetricSlots.allocate(RELAY_METRICS, 1).plan,
        bank: 0,
        beat: { buffer: allocateLoops(1), loop: 0 },
        logLevel: new LogLevelCell("error").buffer,
      },
      onReplaced: replaced.resolve,
    });
  const [early, handle] = [create(), create()];
  onTestFinished(async () => {
    await handle.stop();
    peers.close();
    bus.close();
  });
  early.start();
  await early.stop(3_600_000);
  const route = { peers, name: "first", relay: splitHostPort(config.gossip.addr) };
  await handle.takeOver();
  expect(await probeRelay(route)).toBeNull();
  handle.stalled();
  expect(await replaced.promise).toBe("stall");
  await until("the new thread listens", async () => (await probeRelay(route)) === null);
});
