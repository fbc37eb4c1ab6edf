/**
 * Builds a data plane that shares nothing with the real one except its code and the thread's sockets addon.
 *
 * It has its own routing table, metrics, limits, usage counters and thread bus, and listens on free
 * loopback ports. Its config starts from the defaults, so no app default, listener or file of the
 * operator applies to it. The only address in its routing table is that of the warm-up's machine.
 */
import { randomBytes, randomInt, randomUUID } from "node:crypto";
import { devNull } from "node:os";
import type { Salt } from "#base/bytes/salted-hash.ts";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { RateTable } from "#routing/rates/rate-table.ts";
import { RoutingTable } from "#routing/routing-table.ts";
import { allocateSharedTable, type SharedTablePlan } from "#routing/table/shared-table.ts";
import type { RowChange } from "#routing/types.ts";
import { BoundListeners } from "#watchdog/bound-listeners.ts";
import { LoopBeat } from "#watchdog/core/loop-beat.ts";
import { StoredCertificates } from "../../certificates/stored-certificates.ts";
import { FIND_CERTIFICATE } from "../../certificates/topics.ts";
import { configFile, type PatinaConfig } from "../../config/config.ts";
import { DataPlane } from "../../data-plane/data-plane.ts";
import { PROXY_METRICS } from "../../data-plane/metrics.ts";
import { ProcessLimits } from "../../exchange/core/process-limits.ts";
import { ThreadBus } from "../../threads/thread-bus.ts";
import { ConnectionSlots } from "../../upstream/core/connection-slots.ts";
import { allocateUsage } from "../../usage/usage-layout.ts";
import type { EffectiveConfig } from "../effective-config.ts";
import { RequestOutputs } from "../request-outputs.ts";
import { createThrowawayCertificate } from "./certificate.ts";
import { HOSTNAMES, LOOPBACK, type ProxyPorts } from "./traffic.ts";

export type PlaneSource = Pick<EffectiveConfig, "config" | "addonPath">;

/** Starts a private data plane, which stops with the stack. */
export async function startPrivatePlane(
  { config: real, addonPath }: PlaneSource,
  machinePort: number,
  stack: AsyncDisposableStack,
): Promise<{ readonly plane: DataPlane; readonly ports: ProxyPorts }> {
  const config = privateConfigOf(real);
  const salt: Salt = [randomInt(2 ** 32), randomInt(2 ** 32)];
  const portByName = new Map<string, number | undefined>();
  const plane = new DataPlane({
    loop: "main",
    config,
    addonPath,
    metrics: MetricSlots.allocate(PROXY_METRICS, 1).writer(0),
    beat: LoopBeat.unwatched(),
    log: createLogger({ level: "error", write: () => undefined, nowMs: Date.now }),
    table: buildTable(machinePort, salt),
    load: ConnectionSlots.allocate({ salt }),
    limits: ProcessLimits.allocate(salt),
    rates: RateTable.allocate(salt),
    usage: real.usage.enabled ? allocateUsage(["main"], SMALL_BYTES, "").banks["main"] : undefined,
    ticketKeys: randomBytes(48),
    // The threads that would read these outputs are never started.
    outputs: new RequestOutputs(real, ["main"]).of("main"),
    onHostMoved: () => undefined,
    onWake: () => undefined,
    onBound: ({ name, places }) => portByName.set(name, places[0]?.port),
  });
  stack.defer(async () => void (await plane.drain(0)));
  const bus = stack.adopt(new ThreadBus(config), (one) => one.close());
  const certificate = createThrowawayCertificate();
  const notAfterMs = Date.now() + 3_600_000;
  bus.serve(FIND_CERTIFICATE, () => ({ kind: "found", certificate, notAfterMs }) as const);
  plane.prepare({ http: null, https: null }, new StoredCertificates(bus, () => undefined));
  plane.setReady();
  await BoundListeners.withoutRecording(() => plane.listen());
  const ports = { http: portByName.get("HTTP") ?? 0, https: portByName.get("HTTPS") ?? 0 };
  return { plane, ports };
}

/** Copies only the keys that select code for every request and have no effect outside the plane. */
function privateConfigOf({ proxy }: PatinaConfig): PatinaConfig {
  const config = configFile.parse({ replica: { node: `warm-up-${randomUUID()}` } });
  const address = `${LOOPBACK}:0`;
  return {
    ...config,
    proxy: {
      ...config.proxy,
      threads: 1,
      http: address,
      tls: { ...config.proxy.tls, addr: address, hsts_max_age_secs: proxy.tls.hsts_max_age_secs },
      overload: { ...config.proxy.overload, loop_delay_ms: 0 },
      ...(proxy.access_log !== undefined && { access_log: devNull }),
      access_log_format: proxy.access_log_format,
      forwarded_header: proxy.forwarded_header,
      http3: proxy.http3,
      traceparent: proxy.traceparent,
    },
  };
}

/** Returns a routing table in which each hostname has its own app, with one to three machines. */
function buildTable(machinePort: number, salt: Salt): SharedTablePlan {
  const size = { bytesMax: SMALL_BYTES, servicesMax: 1_024, hostsMax: 16, readers: 1 };
  const shared = allocateSharedTable({ ...size, salt });
  const address = `${LOOPBACK}:${machinePort}`;
  const rows = HOSTNAMES.flatMap((hostname, index) => [
    rowOf("hostnames", [hostname], { hostname, app_id: `app-${index}` }),
    ...Array.from({ length: 1 + (index % 3) }, (_, at) => `machine-${index}-${at}`).flatMap(
      (id) => [
        rowOf("machines", [id], { id, app_id: `app-${index}`, ...MACHINE }),
        rowOf("services", [id, "web"], { machine_id: id, name: "web", protocol: "http", address }),
      ],
    ),
  ]);
  const table = new RoutingTable({ standpoint: { region: MACHINE.region }, shared });
  table.apply({ kind: "rows", rows, watermark: { databaseId: "warm-up", dbVersion: 1 } });
  return shared;
}

function rowOf(table: string, key: readonly string[], row: RowChange["row"]): RowChange {
  return { table, key, row, actorId: "warm-up", version: 1 };
}

const MACHINE = { node_id: "warm-up", region: "local", state: "started" };
const SMALL_BYTES = 2 ** 20;
