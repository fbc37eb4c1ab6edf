/**
 * Serves `/healthz`, `/readyz` and `/metrics` on a separate port. It runs on the watchdog thread,
 * so it responds even while every other event loop is stuck.
 *
 * `node:http` is fast enough for one scrape every few seconds.
 * Only prom-client's registry is loaded, which is small enough for startup. A later import could wait for
 * the disk.
 */
import type { IncomingMessage, Server, ServerResponse } from "node:http";
import { createRequire } from "node:module";
import { hostname } from "node:os";
import type { Metric, Registry } from "prom-client";
import { errorText } from "#base/errors.ts";
import { refusalOf } from "#base/net/host-check.ts";
import { isLoopbackHost } from "#base/net/host-port.ts";
import type { MetricSnapshot, SeriesSnapshot } from "#base/shared-memory/metric-slots.ts";
import { http } from "#base/net/node-http.ts";
import type { HealthAddress } from "../types.ts";

/** Result of a health probe. `isOk` selects status 200 or 503. */
export interface ProbeResult {
  readonly isOk: boolean;
  readonly body: Readonly<Record<string, unknown>>;
}

/** Provides the data for the endpoints. All methods are synchronous and cheap. */
export interface HealthSource {
  live(): ProbeResult;
  ready(): ProbeResult;
  metrics(): readonly MetricSnapshot[];
}

/** Creates the server. The caller is responsible for listening and closing. */
export function createHealthServer(source: HealthSource, address: HealthAddress): Server {
  const page = new MetricsPage(source);
  const server = http.createServer((request, response) => {
    const foreign = foreignHost(request, address);
    if (foreign !== null) {
      const error =
        `host ${foreign} is not allowed for health and metrics; add it to` +
        " telemetry.prometheus.allowed_hosts";
      return sendJson(response, 403, { error });
    }
    void respond(request, response, { source, page });
  });
  server.maxConnections = CONNECTIONS_MAX;
  return server;
}

/** Renders snapshots through prom-client. */
export class MetricsPage {
  readonly #source: Pick<HealthSource, "metrics">;
  #registry: Registry | null = null;

  constructor(source: Pick<HealthSource, "metrics">) {
    this.#source = source;
  }

  /** Returns the metrics in the Prometheus text format, with the content type. */
  async render(): Promise<{ readonly contentType: string; readonly text: string }> {
    const registry = (this.#registry ??= this.#registerMetrics(new RegistryClass()));
    return { contentType: registry.contentType, text: await registry.metrics() };
  }

  #registerMetrics(registry: Registry): Registry {
    // All metrics of a scrape share one snapshot, because they are read in the same event-loop
    // iteration.
    let snapshot: ReadonlyMap<string, MetricSnapshot> | null = null;
    const read = (name: string): MetricSnapshot | undefined => {
      if (snapshot === null) {
        snapshot = new Map(this.#source.metrics().map((one) => [one.declaration.name, one]));
        setImmediate(() => (snapshot = null));
      }
      return snapshot.get(name);
    };
    for (const { declaration } of this.#source.metrics()) {
      const { name, help, type } = declaration;
      const get = (): Promise<object> =>
        Promise.resolve({ name, help, type, aggregator: "sum", values: valuesOf(read(name)) });
      // prom-client only calls `get` on a registered metric. Its own metric classes store their
      // values internally and cannot be set from totals.
      registry.registerMetric({ name, get } as unknown as Metric);
    }
    return registry;
  }
}

/**
 * Protects a loopback listener against DNS rebinding. Returns the requested host if it is not
 * allowed, otherwise null. Other addresses are not checked, because scrapers on the network may use
 * any name.
 */
function foreignHost(
  { url = "", headers }: IncomingMessage,
  { host, allowedHosts = [] }: HealthAddress,
): string | null {
  if (!isLoopbackHost(host)) return null;
  const ownNames = new Set([hostname().toLowerCase()]);
  const rules = { ownNames, allowedHosts, isLoopback: true, isEncrypted: false };
  return refusalOf({ target: url, host: headers.host }, rules)?.found ?? null;
}

async function respond(
  request: IncomingMessage,
  response: ServerResponse,
  { source, page }: { source: HealthSource; page: MetricsPage },
): Promise<void> {
  request.resume();
  const path = (request.url ?? "").split("?", 1)[0];
  if (request.method !== "GET" && request.method !== "HEAD") {
    return sendJson(response, 405, { error: "only GET and HEAD are supported" });
  }
  if (path === "/healthz") return sendProbe(response, source.live());
  if (path === "/readyz") return sendProbe(response, source.ready());
  if (path !== "/metrics") {
    return sendJson(response, 404, {
      error: "not found; the available paths are /healthz, /readyz and /metrics",
    });
  }
  try {
    const { contentType, text } = await page.render();
    response.writeHead(200, { "content-type": contentType }).end(text);
  } catch (error) {
    sendJson(response, 500, { error: errorText(error) });
  }
}

function sendProbe(response: ServerResponse, { isOk, body }: ProbeResult): void {
  sendJson(response, isOk ? 200 : 503, body);
}

function sendJson(response: ServerResponse, status: number, body: object): void {
  const headers = { "content-type": "application/json", "cache-control": "no-store" };
  response.writeHead(status, headers).end(`${JSON.stringify(body)}\n`);
}

/** Converts one metric to prom-client's row format. */
function valuesOf(metric: MetricSnapshot | undefined): readonly object[] {
  if (metric === undefined) return [];
  const { declaration, series } = metric;
  if (declaration.type !== "histogram")
    return series.map(({ labels, value }) => ({ labels, value }));
  return series.flatMap((one) => histogramRows(declaration.name, declaration.buckets ?? [], one));
}

function histogramRows(
  name: string,
  buckets: readonly number[],
  { labels, value, histogram }: SeriesSnapshot,
): readonly object[] {
  let total = 0;
  const bounds = [...buckets, "+Inf"];
  const rows: object[] = bounds.map((le, index) => {
    total += histogram?.counts[index] ?? 0;
    return { labels: { ...labels, le }, value: total, metricName: `${name}_bucket` };
  });
  rows.push({ labels, value: histogram?.sum ?? 0, metricName: `${name}_sum` });
  rows.push({ labels, value, metricName: `${name}_count` });
  return rows;
}

/** Connection limit. Scrapers and probes need far fewer. */
const CONNECTIONS_MAX = 64;
const RegistryClass = createRequire(import.meta.url)(
  "prom-client/lib/registry.js",
) as typeof Registry;
