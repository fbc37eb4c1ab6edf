/**
 * The request context that API handlers receive, and helpers to parse parameters and send
 * responses.
 */
import { assert } from "#base/errors.ts";
import type { ApiBackend } from "../api-types.ts";
import type { BodyReader } from "../body/body-reader.ts";
import { printProblem, withErrorCode } from "./error-bodies.ts";
import { Http2Response, type ApiMessage, type ApiResponse } from "./http-exchange.ts";
import { HttpProblem } from "./http-problem.ts";

/** An API request in progress, with everything its handler needs. */
export interface ApiRequest {
  readonly message: ApiMessage;
  readonly response: ApiResponse;
  readonly url: URL;
  /** The segments that the route's placeholders matched, still percent-encoded. See `pathParameter`. */
  readonly segments: Readonly<Record<string, string>>;
  /** The request's scoped token, or null if it has full access without one. */
  readonly token: ApiToken | null;
  /** The members that have passed this request on, in order. It is empty for a client's own request. */
  readonly via: readonly string[];
  readonly backend: ApiBackend;
  readonly limits: ApiLimits;
  readonly bodies: BodyReader;
  readonly stats: ApiStats;
  /** Called when a query returns its columns or fails, with the time since the request arrived. */
  readonly onQuery: (result: QueryResult, seconds: number) => void;
}

/** The part of a scoped token that the server needs. */
export type ApiToken =
  | { readonly scope: "admin" | "read" | "metrics" }
  | { readonly scope: "app"; readonly app: string };

/** Whether a query started successfully. */
export type QueryResult = "success" | "error";

/** Request counters since startup. */
export interface ApiStats {
  requests: number;
  /** Transaction requests with a well-formed body. `queries` counts the same for queries. */
  transactions: number;
  queries: number;
  /** Requests rejected as invalid, unauthorised or conflicting. */
  refused: number;
  /** Requests rejected with 503 because of the concurrency limit. */
  shed: number;
  /** Requests abandoned by the client. */
  gone: number;
  /** Requests that failed because of an internal error. */
  failed: number;
}

/** Limits that apply to each request. */
export interface ApiLimits {
  /** Maximum size of a request body in bytes. */
  readonly bodyBytesMax: number;
  /** How long a response waits for the client to read before it is aborted, in milliseconds. */
  readonly drainMsMax: number;
  /** How long the remaining body of a rejected request is read and discarded, in milliseconds. */
  readonly lingerMs: number;
}

/** The header in which a member lists `ApiRequest.via`, as percent-encoded names with commas between them. */
export const VIA_HEADER = "patina-via";

/**
 * Returns the client's IP address. Only the connections from a site's edge and from members have no address, and
 * both set `X-Forwarded-For`.
 */
export function clientAddressOf({ socket, headers }: ApiMessage): string | null {
  const forwarded = String(headers["x-forwarded-for"] ?? "").split(",");
  return socket.remoteAddress ?? (forwarded.at(-1)?.trim() || null);
}

/** Returns whether every member of the cluster accepts the token. */
export function isClusterToken(token: ApiToken | null): boolean {
  return token !== null && "cluster" in token && token.cluster === true;
}

/** Reads a query parameter in whole seconds and returns milliseconds. Throws a 400 if invalid. */
export function secondsParameter(url: URL, name: string): number | undefined {
  const text = url.searchParams.get(name);
  if (text === null) return undefined;
  if (!/^\d{1,9}$/.test(text)) throw badParameter(name);
  return Number(text) * 1000;
}

/** Creates the 400 error for an invalid query parameter, worded as in Corrosion. */
export function badParameter(name: string, reason = "invalid digit found in string"): HttpProblem {
  return new HttpProblem(400, `Failed to deserialize query string: ${name}: ${reason}`);
}

/** Returns the decoded segment for a `{name}` in the route's path. `what` names it in an error. */
export function pathParameter(
  { segments }: Pick<ApiRequest, "segments">,
  name: string,
  what: string,
): string {
  const segment = segments[name];
  assert(segment !== undefined, "the route's path has no such placeholder");
  try {
    return decodeURIComponent(segment);
  } catch (error) {
    if (!(error instanceof URIError)) throw error;
    throw new HttpProblem(400, `${what} is not valid percent-encoding`);
  }
}

/** Sends a JSON response. Values created with `JSON.rawJSON` are written verbatim, and an error gets a `code`. */
export function sendJson(
  response: ApiResponse,
  status: number,
  value: unknown,
  headers?: Readonly<Record<string, string>>,
): void {
  sendJsonText(
    response,
    status,
    JSON.stringify(withErrorCode(response.req, status, value)),
    headers,
  );
}

/** Like `sendJson`, for a value that is already serialized. */
export function sendJsonText(
  response: ApiResponse,
  status: number,
  body: string,
  headers?: Readonly<Record<string, string>>,
): void {
  response.writeHead(status, {
    "content-type": "application/json",
    "content-length": Buffer.byteLength(body),
    ...headers,
  });
  response.end(body);
}

/**
 * Writes to the response with backpressure, and aborts it if the client stops reading. Long data is
 * written in parts, and the drain timeout applies to each part.
 */
export async function writeText(
  request: Pick<ApiRequest, "response" | "limits">,
  text: string | Uint8Array,
): Promise<void> {
  if (text.length <= PART_LENGTH) return writePart(request, text);
  const bytes = typeof text === "string" ? Buffer.from(text) : text;
  for (let at = 0; at < bytes.length; at += PART_LENGTH) {
    await writePart(request, bytes.subarray(at, at + PART_LENGTH));
  }
}

async function writePart(
  { response, limits }: Pick<ApiRequest, "response" | "limits">,
  part: string | Uint8Array,
): Promise<void> {
  if (response.destroyed || response.write(part)) return;
  await new Promise<void>((resolve) => {
    const abortTimer = setTimeout(() => response.destroy(), limits.drainMsMax);
    const go = (): void => {
      clearTimeout(abortTimer);
      response.off("drain", go);
      response.off("close", go);
      resolve();
    };
    response.on("drain", go);
    response.on("close", go);
  });
}

/**
 * Sends the error response for a rejected request, then reads and discards the rest of the request
 * body for up to `lingerMs`. Closing a connection with unread data can reset it before the client
 * has received the response (RFC 9112, section 9.6).
 */
export function sendRejection(
  response: ApiResponse,
  problem: HttpProblem,
  { lingerMs }: ApiLimits,
): void {
  const { req } = response;
  const { body, type } = printProblem(req, problem);
  response.writeHead(problem.status, {
    ...(type && { "content-type": type }),
    "content-length": Buffer.byteLength(body),
    ...problem.headers,
  });
  // With Content-Length set, the client has a complete response even before `end` is called.
  response.write(body);
  if (req.complete) return void response.end();
  const abortTimer = setTimeout(() => response.destroy(), lingerMs);
  // In HTTP/2, ending the response leaves the connection open, and clients wait for the response to
  // end before they finish their body.
  if (response instanceof Http2Response) response.end();
  req.once("close", () => {
    clearTimeout(abortTimer);
    response.end();
  });
  req.resume();
}

/**
 * Size of one write: large enough to keep a connection busy, and small enough to encrypt in one
 * event-loop iteration.
 */
const PART_LENGTH = 256 * 1024;
