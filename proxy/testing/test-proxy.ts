/**
 * The base of the end-to-end tests: an engine with a listener, a router that tries a list of ports
 * in order, and an observer that records events.
 */
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { RateTable } from "#routing/rates/rate-table.ts";
import { FILTER_METRICS } from "../filters/settings.ts";
import { createEngine, type Engine, type EngineOptions } from "../data-plane/engine.ts";
import { createHttpListener, type HttpListener } from "../listeners/http-listener.ts";
import type { HostDialer } from "../upstream/host-dialer.ts";
import type { PickRequest, Upstream } from "../upstream/types.ts";
import type { RequestSummary } from "../exchange/types.ts";
import { TEST_SOCKETS } from "./test-sockets.ts";
import type { z } from "zod";
import { proxySection } from "../config/proxy-section.ts";
import { type EngineConfig, engineConfigOf, processMaximaOf } from "../data-plane/engine-config.ts";
import { ProcessLimits } from "../exchange/core/process-limits.ts";
import type { ForwardingOptions, SizeLimits, TimeLimits } from "../exchange/engine-limits.ts";

type EnginePorts = Omit<EngineOptions, keyof EngineConfig | "router" | "observer">;

export interface TestProxyOptions extends Partial<EnginePorts> {
  /** The `[proxy]` section of a config file. */
  readonly config?: z.input<typeof proxySection>;
  /** Replaces the built-in filters. */
  readonly filters?: EngineConfig["filters"];
  /** These override the config, and can also set limits that have no config key. */
  readonly times?: Partial<TimeLimits>;
  readonly sizes?: Partial<SizeLimits>;
  readonly forwarding?: Partial<ForwardingOptions>;
  /**
   * Machine ports on 127.0.0.1, in order of preference. The machines are named `m<index>`. The host
   * `unknown` has no app.
   */
  readonly ports: readonly number[];
  /** Routes that have a dedicated machine, with its port. */
  readonly portByRoute?: Readonly<Record<string, number>>;
  /** Total number of attempts in flight at which all machines count as full. 0 means no limit. */
  readonly hardLimit?: number;
  /**
   * Called when an attempt starts. Returning true simulates another thread taking the machine's
   * last slot first.
   */
  readonly losesRace?: () => boolean;
  /** The host of all machines. By default, their hosts are unknown. */
  readonly nodeId?: string;
  /** Gossip reports every host as down. */
  readonly isHostDown?: boolean;
  /** Requests are treated as forwarded by an edge that has another region to try. */
  readonly canOriginFailOver?: boolean;
  /** Makes each machine relayed by a separate host, and connects to them. */
  readonly hosts?: HostDialer;
  /** The machines use HTTPS. */
  readonly hasTlsUpstreams?: boolean;
  /** The machines use HTTP/2. */
  readonly hasHttp2Upstreams?: boolean;
}

/** A running test proxy and the events that it has recorded. */
export interface TestProxy {
  readonly engine: Engine;
  readonly listener: HttpListener;
  readonly port: number;
  readonly picks: { host: string; method: string; target: string }[];
  readonly finished: RequestSummary[];
  readonly attempts: string[];
  readonly refusals: string[];
  readonly connectFailures: { machineId: string; code: string }[];
  readonly connectRtts: number[];
  /** The machine of each failure that was reported to outlier detection. */
  readonly outlierFailures: string[];
  /** The evidence that each attempt has reported about its machine. */
  readonly evidence: string[];
  inFlight(): number;
  /** Resolves when exactly `count` requests are queued. */
  queued(count: number): Promise<void>;
  setPorts(ports: readonly number[]): void;
  /** Resolves after one event-loop iteration. */
  turn(): Promise<void>;
  /** Resolves when the proxy next receives bytes from a client or a machine. */
  nextProgress(): Promise<void>;
  /** Resolves when every started attempt is finished and a request was reported. */
  idle(): Promise<void>;
}

/** The engine's options under the default config. */
export const DEFAULT_ENGINE = engineConfigOf(proxySection.parse({}), "patina-test");

/** Starts a test proxy on a free port of 127.0.0.1. */
export async function startProxy(options: TestProxyOptions): Promise<TestProxy> {
  const log = {
    picks: [] as TestProxy["picks"],
    finished: [] as RequestSummary[],
    attempts: [] as string[],
    refusals: [] as string[],
    connectFailures: [] as TestProxy["connectFailures"],
    connectRtts: [] as number[],
    outlierFailures: [] as string[],
    evidence: [] as string[],
  };
  const { hardLimit = 0, losesRace = () => false } = options;
  let upstreams = upstreamsOf(options.ports, options);
  let inFlight = 0;
  let queued = 0;
  let wakes: (() => void)[] = [];
  const wake = (): void => {
    const waiting = wakes;
    wakes = [];
    for (const resolve of waiting) resolve();
  };
  const changed = (): Promise<void> => new Promise((resolve) => wakes.push(resolve));
  // Turn off load shedding, which a busy computer running the tests would otherwise trigger.
  const proxy = proxySection.parse({
    threads: 1,
    overload: { loop_delay_ms: 0 },
    ...options.config,
  });
  const config = engineConfigOf(proxy, "patina-test");
  const maxima = processMaximaOf(proxy, { clients: proxy.connections_max, upstreams: Infinity });
  const engine = createEngine({
    ...config,
    sockets: TEST_SOCKETS,
    shared: {
      rates: new RateTable(RateTable.allocate([0, 0], 16)),
      nowMs: () => performance.now(),
      metrics: MetricSlots.allocate(FILTER_METRICS, 1).writer(0),
    },
    limits: new ProcessLimits(ProcessLimits.allocate([0, 0]), maxima),
    ...options,
    times: { ...config.times, ...options.times },
    sizes: { ...config.sizes, ...options.sizes },
    forwarding: { ...config.forwarding, ...options.forwarding },
    router: {
      pick: (request: PickRequest) => {
        const { host, method, target, excluded } = request;
        log.picks.push({ host, method, target });
        if (host === "unknown") return { kind: "none", code: "ROUTE_NO_APP" };
        const isFull = hardLimit > 0 && inFlight >= hardLimit;
        const own = options.portByRoute?.[request.route];
        const choices = own === undefined ? upstreams : upstreamsOf([own], options, request.route);
        const upstream = choices.find(({ key }) => !excluded.includes(key));
        if (isFull && upstream) return { kind: "none", code: "ROUTE_ALL_FULL" };
        if (upstream === undefined) return { kind: "none", code: "ROUTE_NO_MACHINE" };
        return { kind: "upstream", upstream, reason: "first" };
      },
      findHealthy: (_, excluded) => upstreams.find(({ key }) => !excluded.includes(key)) ?? null,
      started: () => {
        if (losesRace()) return false;
        inFlight += 1;
        return true;
      },
      finished: () => void (inFlight -= 1),
      connectFailed: ({ machineId }, code) => log.connectFailures.push({ machineId, code }),
      connectRtt: (_upstream, ms) => log.connectRtts.push(ms),
      recordStart: () => undefined,
      recordOpen: () => undefined,
      recordBody: () => undefined,
      recordEnd: ({ machineId }, { evidence }) => {
        log.evidence.push(evidence);
        if (evidence === "failure" || evidence === "unavailable")
          log.outlierFailures.push(machineId);
      },
      settingsOf: () => null,
      serviceOf: () => "",
      appOf: (host) => host,
      suspensionSerial: () => 0,
      existingAppOf: (host) => host,
      broadRouteOf: () => null,
      isGone: () => false,
      isHostDown: () => options.isHostDown === true,
      canOriginFailOver: () => options.canOriginFailOver === true,
      keysElsewhere: ({ key }) => [key],
    },
    observer: {
      turnStarted: () => undefined,
      turnEnded: () => undefined,
      requestFinished: (summary) => {
        log.finished.push(copyOf(summary));
        wake();
      },
      upstreamAttempt: (_upstream, result) => log.attempts.push(result),
      parseRefused: (side, code) => log.refusals.push(`${side} ${code}`),
      connectionOpened: () => undefined,
      connectionClosed: () => undefined,
      queueChanged: (count) => {
        queued = count;
        wake();
      },
      progressed: () => setImmediate(wake),
    },
  });
  const listener = await createHttpListener({ engine, source: { host: "127.0.0.1", port: 0 } });
  return {
    ...log,
    engine,
    listener,
    port: listener.address.port,
    inFlight: () => inFlight,
    queued: async (count) => {
      while (queued !== count) await changed();
    },
    setPorts: (ports) => void (upstreams = upstreamsOf(ports, options)),
    turn: () => new Promise((resolve) => setImmediate(resolve)),
    nextProgress: changed,
    idle: async () => {
      for (;;) {
        if (inFlight === 0 && log.finished.length > 0) return;
        await changed();
      }
    },
  };
}

function upstreamsOf(
  ports: readonly number[],
  { hasHttp2Upstreams = false, hasTlsUpstreams = false, nodeId = "", hosts }: TestProxyOptions,
  appId = "app",
): Upstream[] {
  return ports.map((port, index) => ({
    key: `m${index}/web/127.0.0.1:${port}`,
    host: "127.0.0.1",
    port,
    isTls: hasTlsUpstreams,
    isHttp2: hasHttp2Upstreams,
    isGateway: false,
    machineId: `m${index}`,
    appId,
    serviceName: "web",
    nodeId,
    region: "ams",
    rttMs: 1,
    ...(hosts && { via: { name: `worker-${index}`, relay: undefined } }),
  }));
}

/**
 * Copies a summary, including its getters, because the original is valid only during the callback.
 */
function copyOf(summary: RequestSummary): RequestSummary {
  const { method, host, target, requestId } = summary;
  return { ...summary, method, host, target, requestId };
}
