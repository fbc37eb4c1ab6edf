/**
 * `POST /v1/subscriptions`, `GET /v1/subscriptions/{id}` and `POST /v1/updates/{table}`. These
 * routes stream lines until the client disconnects or the replica stops.
 *
 * The response headers are sent immediately, and from then on the request does not count toward the
 * concurrent request limit. Lines are sent as fast as the client reads them.
 *
 * Corrosion's client reconnects only after a transport error. It treats a complete response or an
 * error line as final, and does not check the status when it resumes (`corro-client/src/sub.rs`). A
 * stream that can be resumed is therefore aborted when the replica stops. Corrosion itself drops
 * the connection.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import { recordToError } from "../../store/errors.ts";
import type { ResumePoint, StreamTarget } from "../../subscriptions/subscription-messages.ts";
import type { LineStream } from "../../subscriptions/subscription-worker-handle.ts";
import {
  badParameter,
  pathParameter,
  sendJson,
  writeText,
  type ApiRequest,
} from "../server/api-request.ts";
import { HttpProblem } from "../server/http-problem.ts";
import { httpStatusOf } from "../errors.ts";
import type { ApiRoute } from "../server/route-table.ts";

export const STREAM_ROUTES: readonly ApiRoute[] = [
  {
    method: "POST",
    path: "/v1/subscriptions",
    allow: { read: ["from", "skip_rows"] },
    handle: handleSubscribe,
  },
  {
    method: "GET",
    path: "/v1/subscriptions/{id}",
    allow: { read: ["from", "skip_rows"] },
    pool: "subscriptions/id",
    handle: handleSubscription,
  },
  { method: "POST", path: "/v1/updates/{table}", allow: { read: [] }, handle: handleUpdates },
];

async function handleSubscribe(request: ApiRequest): Promise<void> {
  const point = resumePoint(request.url);
  const { refusal, sql } = await request.bodies.read(request.message, { kind: "subscription" });
  if (refusal !== null) return sendError(request, recordToError(refusal));
  return stream(request, { kind: "query", sql, ...point });
}

async function handleSubscription(request: ApiRequest): Promise<void> {
  const queryId = uuidOf(request.segments["id"] ?? "");
  // Corrosion's client always uses HTTP/2, and omits `skip_rows` only when it reconnects.
  const isReconnect =
    request.message.httpVersionMajor === 2 && !request.url.searchParams.has("skip_rows");
  return stream(request, { kind: "id", queryId, isReconnect, ...resumePoint(request.url) });
}

/** Streams the primary keys of a table's rows as they change. */
async function handleUpdates(request: ApiRequest): Promise<void> {
  const table = pathParameter(request, "table", "the table name");
  return stream(request, { kind: "updates", table });
}

async function stream(request: ApiRequest, target: StreamTarget): Promise<void> {
  const { response } = request;
  let lines: LineStream;
  try {
    lines = await request.backend.stream(target);
  } catch (error) {
    if (!(error instanceof PatinaError)) throw error;
    if (target.kind === "id" && isResumable(error)) return void response.destroy();
    return sendError(request, error);
  }
  response.once("close", () => void lines.texts.return?.());
  if (response.destroyed) return void (await lines.texts.return?.());
  const { queryId, queryHash } = lines;
  response.writeHead(200, {
    "corro-query-id": queryId,
    ...(queryHash === null ? {} : { "corro-query-hash": queryHash }),
  });
  response.flushHeaders();
  // Not awaited. Sending continues until the client or the subscription thread closes the stream.
  void send(request, lines);
}

async function send(request: ApiRequest, lines: LineStream): Promise<void> {
  const { response } = request;
  try {
    for await (const text of lines.texts) await writeText(request, text);
    response.end();
  } catch (error) {
    if (isResumable(error)) response.destroy();
    else response.end(`${JSON.stringify({ error: errorText(error) })}\n`);
  }
}

function isResumable(error: unknown): boolean {
  return error instanceof PatinaError && error.code === "SUBSCRIPTION_LOST";
}

function sendError(request: ApiRequest, error: PatinaError): void {
  sendJson(request.response, httpStatusOf(error), { error: error.message });
}

function resumePoint(url: URL): ResumePoint {
  const from = url.searchParams.get("from");
  const skipRows = url.searchParams.get("skip_rows");
  if (from !== null && !/^\d{1,15}$/.test(from)) {
    throw badParameter("from");
  }
  if (skipRows !== null && skipRows !== "true" && skipRows !== "false") {
    throw badParameter("skip_rows", "provided string was not `true` or `false`");
  }
  return { from: from === null ? null : Number(from), skipRows: skipRows === "true" };
}

/**
 * Parses a UUID with or without hyphens and returns its canonical form. Throws a 400 if invalid.
 */
function uuidOf(text: string): string {
  const digits = text.replaceAll("-", "").toLowerCase();
  if (/^[0-9a-f]{32}$/.test(digits) && (text.length === 32 || HYPHENATED.test(text))) {
    return digits.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }
  const reason = text.includes("-")
    ? "invalid group or character"
    : `invalid length: expected length 32 for simple format, found ${text.length}`;
  throw new HttpProblem(
    400,
    `Invalid URL: Cannot parse \`id\` with value \`${text}\`: UUID parsing failed: ${reason}`,
  );
}

const HYPHENATED = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;
