/** Routes that report the replica's state. All but `/v1/status` are compatible with Corrosion. */
import { PatinaError } from "#base/errors.ts";
import { OWN_TABLES, reservedName } from "../../store/schema/own-tables.ts";
import { quoteName } from "../../store/sql/sql-text.ts";
import { printSqlValue } from "../body/api-json.ts";
import { badParameter, sendJson, type ApiRequest } from "../server/api-request.ts";
import { HttpProblem } from "../server/http-problem.ts";
import type { ApiBackend } from "../api-types.ts";
import { httpStatusOf } from "../errors.ts";
import type { ApiRoute } from "../server/route-table.ts";

/** The concurrency limits are Corrosion's. */
export const STATE_ROUTES: readonly ApiRoute[] = [
  {
    method: "GET",
    path: "/v1/status",
    allow: { read: [] },
    handle: ({ response, backend }) => sendJson(response, 200, backend.status()),
  },
  {
    method: "GET",
    path: "/v1/health",
    allow: { read: ["gaps", "p99_lag", "max_queue", "queue_size", "failure_status"] },
    concurrentMax: 4,
    handle: handleHealth,
  },
  {
    method: "POST",
    path: "/v1/table_stats",
    allow: { read: [] },
    concurrentMax: 4,
    handle: handleTableStats,
  },
];

/** Counts the rows of the requested replicated tables. SQLite scans each table to do so. */
async function handleTableStats(request: ApiRequest): Promise<void> {
  const { names } = await request.bodies.read(request.message, { kind: "tables" });
  const { backend, response } = request;
  try {
    const known = new Set(await readColumn(backend, REPLICATED_TABLES));
    for (const name of OWN_TABLES) if (known.has(name)) known.add(reservedName(name));
    const tables = names.filter((name) => known.has(name));
    let total = 0n;
    for (const name of tables) {
      const [count] = await readColumn(backend, `SELECT count(*) FROM ${quoteName(name)}`);
      total += count as bigint;
    }
    sendJson(response, 200, {
      total_row_count: printSqlValue(total),
      invalid_tables: names.filter((name) => !known.has(name)),
    });
  } catch (error) {
    if (!(error instanceof PatinaError)) throw error;
    sendJson(response, httpStatusOf(error), { error: error.message });
  }
}

/**
 * Reports the replica's health. The status is a failure if a threshold in the query is exceeded.
 */
async function handleHealth(request: ApiRequest): Promise<void> {
  const { url, backend, response } = request;
  const limits = {
    gaps: numberParameter(url, "gaps", INTEGER),
    p99LagSeconds: numberParameter(url, "p99_lag", REAL),
    maxQueue: numberParameter(url, "max_queue", NATURAL),
    queueSize: numberParameter(url, "queue_size", NATURAL),
  };
  const failureStatus = numberParameter(url, "failure_status", NATURAL) ?? 503;
  if (failureStatus < 200 || failureStatus > 599) {
    throw new HttpProblem(400, "failure_status: allowed: 200 to 599");
  }
  const { gaps, members, p99LagSeconds, queueSize } = backend.health();
  if (p99LagSeconds === null) {
    return sendJson(response, failureStatus, { error: "no p99 lag information available" });
  }
  const isLate =
    exceeds(p99LagSeconds, limits.p99LagSeconds) &&
    (limits.queueSize === null || queueSize > limits.queueSize);
  const isFailing = exceeds(gaps, limits.gaps) || exceeds(queueSize, limits.maxQueue) || isLate;
  const p99_lag = printSqlValue(p99LagSeconds);
  sendJson(response, isFailing ? failureStatus : 200, {
    response: { gaps, members, p99_lag, queue_size: queueSize },
  });
}

function exceeds(value: number, limit: number | null): boolean {
  return limit !== null && value > limit;
}

async function readColumn(backend: ApiBackend, sql: string): Promise<unknown[]> {
  const { pages } = await backend.query({ sql }, COUNT_TIMEOUT_MS);
  const values: unknown[] = [];
  for await (const page of pages) for (const [value] of page) values.push(value);
  return values;
}

function numberParameter(url: URL, name: string, form: RegExp): number | null {
  const text = url.searchParams.get(name);
  if (text === null) return null;
  if (form.test(text)) return Number(text);
  throw badParameter(name);
}

const INTEGER = /^-?\d{1,15}$/;
const NATURAL = /^\d{1,15}$/;
const REAL = /^-?\d{1,15}(?:\.\d{1,15})?$/;
const COUNT_TIMEOUT_MS = 60_000;
const REPLICATED_TABLES =
  "SELECT t.name FROM sqlite_master t JOIN sqlite_master c ON c.name = t.name || '__crsql_clock'" +
  " WHERE t.type = 'table'";
