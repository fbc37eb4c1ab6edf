/**
 * `POST /v1/transactions` and `POST /v1/queries`. Responses match Corrosion's byte for byte, except
 * where Corrosion's behaviour hides mistakes: it runs DDL and PRAGMA statements without creating a
 * version, whereas Patina rejects them.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import { PatinaError } from "#base/errors.ts";
import { recordToError } from "../../store/errors.ts";
import type { PackedResults } from "../../store/thread/store-messages.ts";
import type { PagedQueryResult } from "../api-types.ts";
import { httpStatusOf } from "../errors.ts";
import {
  secondsParameter,
  sendJson,
  writeText,
  type ApiRequest,
  type QueryResult,
} from "../server/api-request.ts";
import { VERSION_HEADER, versionHeader } from "./wait-route.ts";
import type { ApiRoute } from "../server/route-table.ts";

export const STATEMENT_ROUTES: readonly ApiRoute[] = [
  { method: "POST", path: "/v1/transactions", handle: handleTransaction },
  { method: "POST", path: "/v1/queries", allow: { read: ["timeout"] }, handle: handleQuery },
];

/** Runs the request's statements in one transaction. */
async function handleTransaction(request: ApiRequest): Promise<void> {
  const timeoutMs = secondsParameter(request.url, "timeout") ?? 0;
  const body = await request.bodies.read(request.message, { kind: "transaction" });
  const actor_id = request.backend.actorId.replaceAll("-", "");
  const refuse = (status: number, error: string): void =>
    sendJson(request.response, status, {
      results: [{ error }],
      time: JSON.rawJSON("0.0"),
      version: null,
      actor_id,
    });
  if (body.count === 0) return refuse(400, "at least 1 statement is required");
  request.stats.transactions += 1;
  try {
    if (body.refusal !== null) throw recordToError(body.refusal);
    const answer = await request.backend.transact(body.statements, timeoutMs);
    const rest = { time: answer.timeMs / 1000, version: answer.commit?.version ?? null, actor_id };
    await sendResults(request, answer.results, rest);
  } catch (error) {
    if (!(error instanceof PatinaError)) throw error;
    // As in Corrosion, a missing table is a server error. A retry can succeed after a schema change.
    const lacksTable = /^statement \d+: no such table: /.test(error.message);
    refuse(lacksTable ? 500 : httpStatusOf(error), error.message);
  }
}

/** Runs a read-only query and streams its rows as NDJSON. */
async function handleQuery(request: ApiRequest): Promise<void> {
  const timeoutMs = secondsParameter(request.url, "timeout") ?? QUERY_TIMEOUT_MS;
  const { statement } = await request.bodies.read(request.message, { kind: "query" });
  const { response } = request;
  const startedMs = performance.now();
  let answer: PagedQueryResult<Uint8Array>;
  request.stats.queries += 1;
  const started = (result: QueryResult): void =>
    request.onQuery(result, (performance.now() - startedMs) / 1000);
  try {
    answer = await request.backend.queryLines(statement, timeoutMs);
    started("success");
  } catch (error) {
    started("error");
    if (!(error instanceof PatinaError)) throw error;
    return sendJson(response, httpStatusOf(error), { error: error.message });
  }
  // Cancel the query as soon as the client disconnects, even while SQLite is searching for a row.
  response.once("close", () => void answer.pages.return?.());
  if (response.destroyed) return void (await answer.pages.return?.());
  response.writeHead(200, { "content-type": "application/x-ndjson" });
  await writeText(request, `${JSON.stringify({ columns: answer.columns })}\n`);
  try {
    for await (const lines of answer.pages) await writeText(request, lines);
    const time = (performance.now() - startedMs) / 1000;
    response.end(`${JSON.stringify({ eoq: { time } })}\n`);
  } catch (error) {
    if (!(error instanceof PatinaError)) throw error;
    response.end(`${JSON.stringify({ error: error.message })}\n`);
  }
}

/**
 * Sends a JSON object with `results` and the fields of `rest`. It yields to the event loop while
 * serializing, because a bulk load can have a million results.
 */
async function sendResults(
  request: ApiRequest,
  results: PackedResults,
  rest: { readonly time: number; readonly version: number | null; readonly actor_id: string },
): Promise<void> {
  const { response } = request;
  const version = versionHeader(request, rest.version);
  const parts: Buffer[] = [];
  let text = '{"results":[';
  for (let at = 0; at < results.length; at += 2) {
    text += `${at === 0 ? "" : ","}{"rows_affected":${results[at]},"time":${(results[at + 1] ?? 0) / 1000}}`;
    if (text.length < PART_LENGTH) continue;
    parts.push(Buffer.from(text));
    text = "";
    await nextTurn();
  }
  text += `],"time":${rest.time},"version":${rest.version},"actor_id":"${rest.actor_id}"}`;
  // The response is pure ASCII, so its length in characters equals its length in bytes.
  const length = parts.reduce((sum, part) => sum + part.length, text.length);
  response.writeHead(200, {
    [VERSION_HEADER]: version,
    "content-type": "application/json",
    "content-length": length,
  });
  for (const part of parts) response.write(part);
  response.end(text);
}

/** Number of response characters to serialize per event-loop iteration. */
const PART_LENGTH = 64 * 1024;
/** Default query timeout, the same as Corrosion's. */
const QUERY_TIMEOUT_MS = 60_000;
