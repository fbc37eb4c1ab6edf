/** Describes the replica's own routes, most of which follow Corrosion's API. */
import { z } from "zod";
import type { ApiDescription } from "#replica/api/api-description.ts";
import { CorrosionError, timeoutParameter, version, WRITE_HEADERS } from "../shared-schemas.ts";

const SqlValue = z
  .union([z.null(), z.boolean(), z.number(), z.string(), z.array(z.int().min(0).max(255))])
  .describe("A blob is an array of bytes.");
const values = z.array(SqlValue);
const NamedSqlValues = z.record(z.string(), SqlValue);
const Statement = z.union([
  z.string(),
  z.object({
    query: z.string(),
    params: values.optional(),
    named_params: NamedSqlValues.optional(),
  }),
  z.tuple([z.string(), z.union([values, NamedSqlValues])]),
]);
const TransactionResult = z.object({
  results: z.array(
    z.union([
      z.object({ rows_affected: z.int(), time: z.number() }),
      z.object({ error: z.string() }),
    ]),
  ),
  time: z.number().describe("The duration in seconds."),
  version,
  actor_id: z.string(),
});
const EndOfRows = z.object({ time: z.number(), change_id: z.int().optional() });
const QueryEvent = z.union([
  z.object({ columns: z.array(z.string()) }),
  z.object({ row: z.tuple([z.int(), values]).describe("The row's ID and values.") }),
  z.object({ eoq: EndOfRows }),
  z.object({
    change: z
      .tuple([z.enum(["insert", "update", "delete"]), z.int(), values, z.int()])
      .describe("The kind of change, the row's ID, its values, and the change ID."),
  }),
  z.object({ error: z.string() }),
]);
const UpdateEvent = z.union([
  z.object({ notify: z.tuple([z.enum(["update", "delete"]), values]) }),
  z.object({ error: z.string() }),
]);
const ReplicaStatus = z.object({
  actor: z.string(),
  gossip: z.string(),
  quic: z.string().nullable(),
  incarnation: z.int(),
  members: z.array(
    z.object({
      actor: z.string(),
      address: z.string(),
      state: z.enum(["alive", "suspect", "down"]),
      incarnation: z.int(),
      rttMs: z.number().nullable(),
      ring: z.int().nullable(),
    }),
  ),
  heads: z.record(z.string(), z.int()).describe("The highest known version of each replica."),
  needs: z.int().describe("Number of transactions that are missing or incomplete."),
  completeness: z
    .object({
      state: z.enum(["incomplete", "unconfirmed", "alone", "complete"]),
      cause: z.enum(["empty", "alone", "restored", "copy"]).nullable(),
      source: z.string().nullable().describe("A peer that has shown the missing data."),
      waitsFor: z.string().nullable().describe("The data or the peers that the replica awaits."),
    })
    .describe("Whether this replica has the cluster's data."),
  braked: z.array(z.string()).describe("Replicas whose writes are being rate limited."),
  fault: z.string().nullable().describe("Why the database is not writable."),
  certificate: z
    .object({ file: z.string(), expiresAt: z.string(), daysLeft: z.int(), isExpired: z.boolean() })
    .nullable()
    .describe("The gossip certificate that expires first."),
  isolation: z
    .object({ since: z.string(), cause: z.string() })
    .nullable()
    .describe("Set while no peer responds."),
  namesake: z
    .object({ actorId: z.string(), address: z.string() })
    .nullable()
    .describe("Another host with the same `replica.node`."),
  removed: z
    .object({ rows: z.int(), lastAtMs: z.int(), isRecent: z.boolean(), isTruncated: z.boolean() })
    .describe("The saved rows that repairs and audits have removed."),
  snapshot: z
    .object({
      step: z.enum(["waiting", "preparing", "receiving", "checking", "installing"]),
      peer: z.string().nullable(),
      bytes: z.int(),
      totalBytes: z.int(),
    })
    .nullable()
    .describe("Set while this new host is fetching a snapshot of a peer's database."),
  unresolved: z.int().describe("Number of differing rows that the last audit has kept."),
});
const ReplicaHealth = z.object({
  response: z.object({ gaps: z.int(), members: z.int(), p99_lag: z.number(), queue_size: z.int() }),
});

const seconds = z.int().min(0).optional().describe("The time limit in seconds.");
const resumeQuery = {
  from: z.int().min(0).optional().describe("Sends only the changes after this change ID."),
  skip_rows: z.boolean().optional().describe("Skips the initial rows."),
};
const STREAM_HEADERS = { "corro-query-id": "The subscription's ID." };
const transactionFailure = z.union([TransactionResult, CorrosionError]);
const threshold = (what: string) => z.int().optional().describe(`Fails if ${what} is higher.`);

export const SCHEMAS = {
  SqlValue,
  NamedSqlValues,
  EndOfRows,
  Statement,
  TransactionResult,
  QueryEvent,
  UpdateEvent,
  ReplicaStatus,
  ReplicaHealth,
};

export const OPERATIONS: ApiDescription["OPERATIONS"] = {
  "POST /v1/transactions": {
    id: "runTransaction",
    summary: "Run SQL statements atomically",
    query: { timeout: seconds },
    body: z.array(Statement).min(1),
    response: TransactionResult,
    failures: { "4XX": transactionFailure, "5XX": transactionFailure },
    headers: WRITE_HEADERS,
  },
  "POST /v1/queries": {
    id: "runQuery",
    summary: "Run a read-only SQL statement",
    query: { timeout: seconds },
    body: Statement,
    response: { line: QueryEvent },
  },
  "POST /v1/subscriptions": {
    id: "subscribe",
    summary: "Stream a query's rows, and then the changes to them",
    query: resumeQuery,
    body: Statement,
    response: { line: QueryEvent },
    headers: STREAM_HEADERS,
  },
  "GET /v1/subscriptions/{id}": {
    id: "resumeSubscription",
    summary: "Attach to an existing subscription",
    query: resumeQuery,
    response: { line: QueryEvent },
    headers: STREAM_HEADERS,
  },
  "POST /v1/updates/{table}": {
    id: "streamUpdates",
    summary: "Stream the primary keys of a table's changed rows",
    response: { line: UpdateEvent },
  },
  "GET /v1/status": {
    id: "getStatus",
    summary: "Read the replica's members, versions and problems",
    response: ReplicaStatus,
  },
  "GET /v1/health": {
    id: "getHealth",
    summary: "Compare the replica's lag with thresholds",
    query: {
      gaps: threshold("the number of missing transactions"),
      max_queue: threshold("the number of waiting changesets"),
      p99_lag: z.number().optional().describe("Fails if the replication lag in seconds is higher."),
      queue_size: z
        .int()
        .optional()
        .describe("Ignores the lag unless more changesets are waiting."),
      failure_status: z.int().min(200).max(599).default(503),
    },
    response: ReplicaHealth,
    failures: { 503: z.union([ReplicaHealth, CorrosionError]) },
  },
  "POST /v1/table_stats": {
    id: "countRows",
    summary: "Count the rows of replicated tables",
    body: z.object({ tables: z.array(z.string()) }),
    response: z.object({ total_row_count: z.int(), invalid_tables: z.array(z.string()) }),
  },
  "GET /v1/wait": {
    id: "waitForWrite",
    summary: "Wait until a write has reached this host",
    query: {
      version: z.string().describe("The `patina-version` header of the write's response."),
      timeout: timeoutParameter("30s"),
    },
    response: z.object({
      reached: z
        .enum(["table", "database"])
        .describe("`table` means that the write affects routing."),
      quarantined: z
        .array(z.int())
        .describe("The writer's earlier versions that are in quarantine."),
    }),
  },
};
