/**
 * `patina consul sync`: a separate process that copies the local Consul agent's services and checks
 * into the replica.
 */
import { createServer, type Server } from "node:http";
import { once } from "node:events";
import { Counter, Gauge, Histogram, Registry } from "prom-client";
import { errorText } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { createLogger, type LogLevel } from "#base/logger.ts";
import { pause } from "#base/time-limit.ts";
import { usageError } from "../../errors.ts";
import {
  ConsulResponseError,
  ConsulStatusError,
  createConsulReader,
} from "#proxy/control/sources/consul/consul-agent.ts";
import type { ConsulConfig } from "#replica/config.ts";
import { callApi, requireSuccess, type ApiOptions } from "../client/api-client.ts";
import type { ConsulRow } from "../../consul/consul-rows.ts";
import { ConsulSync, type ConsulSyncOptions } from "../../consul/consul-sync.ts";
import { apiTarget, consulTarget, type GlobalOptions } from "../client/targets.ts";

/** Runs until SIGTERM or SIGINT. */
export async function sync(options: GlobalOptions & { readonly token?: string }): Promise<void> {
  const { consul, node, level } = consulTarget(options);
  const ended = new AbortController();
  for (const signal of ["SIGTERM", "SIGINT"] as const) process.once(signal, () => ended.abort());
  const metrics = createMetrics();
  const server = await serveMetrics(consul.metrics_addr, metrics.registry);
  const log = createLogger({
    level: level as LogLevel,
    nowMs: () => Date.now(),
    write: (line) => process.stderr.write(line),
  });
  const sync = new ConsulSync({
    node,
    fetchRows: agentOf(consul, metrics),
    replica: replicaOf(node, apiTarget(options)),
    onKept: (kind, rows) => metrics.kept.set({ type: kind }, rows),
    log,
    pullMs: consul.pull_secs * 1_000,
    nowMs: () => Date.now(),
    random: Math.random,
  });
  log.info?.(
    "consul-sync-started",
    `copying services and checks from the Consul agent at ${consul.client.address} as ${node}`,
  );
  try {
    while (!ended.signal.aborted) {
      const waitMs = await sync.round();
      await pause(waitMs, ended.signal);
    }
  } finally {
    server?.close();
    server?.closeAllConnections();
  }
}

interface Metrics {
  readonly registry: Registry;
  readonly seconds: Histogram;
  readonly errors: Counter<"type" | "error">;
  readonly kept: Gauge<"type">;
}

/** Creates the metrics, using Corrosion's names where Corrosion has an equivalent. */
function createMetrics(): Metrics {
  const registry = new Registry();
  const seconds = new Histogram({
    name: "corro_consul_consul_response_time_seconds",
    help: "Response time of the Consul agent.",
    registers: [registry],
  });
  const errors = new Counter({
    name: "corro_consul_consul_response_errors",
    help: "Failed requests to the Consul agent, by request type and error.",
    labelNames: ["type", "error"],
    registers: [registry],
  });
  const kept = new Gauge({
    name: "corro_consul_doubted_rows",
    help:
      "Rows that are missing from the Consul agent's response but were not deleted, because" +
      " the response may be incomplete.",
    labelNames: ["type"],
    registers: [registry],
  });
  return { registry, seconds, errors, kept };
}

async function serveMetrics(addr: string | undefined, registry: Registry): Promise<Server | null> {
  if (addr === undefined) return null;
  const server = createServer((_message, response) => {
    registry.metrics().then(
      (text) => response.setHeader("content-type", registry.contentType).end(text),
      (error: unknown) => response.writeHead(500).end(errorText(error)),
    );
  });
  const { host, port } = splitHostPort(addr);
  server.listen(port, host);
  try {
    await once(server, "listening");
  } catch (error) {
    throw usageError(`consul.metrics_addr: cannot listen on ${addr}: ${errorText(error)}`);
  }
  return server;
}

function agentOf(
  config: ConsulConfig,
  { seconds, errors }: Pick<Metrics, "seconds" | "errors">,
): ConsulSyncOptions["fetchRows"] {
  const read = createConsulReader(config);
  return async (table) => {
    const startedMs = performance.now();
    try {
      const { value: rows, ...flags } = await read(table.path, table.read);
      seconds.observe((performance.now() - startedMs) / 1_000);
      return { rows, ...flags };
    } catch (error) {
      errors.inc({ type: table.kind, error: labelOf(error) });
      const text = `Consul at ${config.client.address}, ${table.path}: ${errorText(error)}`;
      throw new Error(text, { cause: error });
    }
  };
}

/**
 * Returns a low-cardinality metric label for an error: an HTTP status, a system error code or a
 * short phrase.
 */
function labelOf(error: unknown): string {
  if (error instanceof ConsulStatusError) return error.message;
  if (error instanceof ConsulResponseError) return "bad answer";
  if (error instanceof Error && error.name === "TimeoutError") return "timed out";
  const { code } = error as { code?: unknown };
  return typeof code === "string" ? code : "no answer";
}

function replicaOf(node: string, api: ApiOptions): ConsulSyncOptions["replica"] {
  return {
    rows: async (table) => {
      const columns = await query(api, `SELECT name FROM pragma_table_info('${table.name}')`, []);
      const present = new Set(columns.map(([name]) => name));
      const missing = ["node", ...table.columns, "updated_at"].filter((name) => !present.has(name));
      if (missing.length > 0) {
        const what = present.size === 0 ? "does not exist" : `has no column ${missing.join(", ")}`;
        throw new Error(
          `table ${table.name} ${what}; add the schema from docs/guides/consul.md to db.schema_paths`,
        );
      }
      const hasSource = present.has("source");
      const sql =
        `SELECT ${table.columns.join(", ")} FROM ${table.name} WHERE node = ?` +
        (hasSource ? " AND source IS NULL" : "");
      const rows = await query(api, sql, [node]);
      const read = (cells: readonly unknown[]): ConsulRow =>
        Object.fromEntries(table.columns.map((name, at) => [name, cells[at]])) as ConsulRow;
      return { rows: rows.map(read), hasSource };
    },
    write: async (statements) => {
      const answer = await callApi(api, {
        method: "POST",
        path: "/v1/transactions",
        body: statements,
      });
      await requireSuccess(answer);
    },
  };
}

async function query(
  api: ApiOptions,
  sql: string,
  params: readonly string[],
): Promise<(readonly unknown[])[]> {
  const body = params.length === 0 ? sql : [sql, params];
  const answer = await callApi(api, { method: "POST", path: "/v1/queries", body });
  const lines = (await requireSuccess(answer)).trimEnd().split("\n");
  const events = lines.map((line) => JSON.parse(line) as QueryEvent);
  const last = events.at(-1) ?? {};
  if (!("eoq" in last)) throw new Error(last.error ?? "the replica's response was truncated");
  return events.flatMap(({ row }) => (row === undefined ? [] : [row[1]]));
}

interface QueryEvent {
  readonly row?: readonly [number, readonly unknown[]];
  readonly error?: string;
  readonly eoq?: unknown;
}
