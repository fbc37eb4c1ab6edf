/** The HTTP client that commands use to call a replica's API. */
import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import { PatinaError } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { http } from "#base/net/node-http.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { parseJson } from "#replica/api/body/api-json.ts";
import { isGeneralCode } from "#replica/api/server/error-bodies.ts";

/** Address and credentials of a replica's API. */
export interface ApiOptions {
  readonly apiAddr: string;
  readonly token?: string;
  /** CA certificate (PEM) for HTTPS. Null uses the system's CAs, and undefined means plain HTTP. */
  readonly caPem?: string | null;
  /** The host that `--node` names for new machines, deploys and takeovers. */
  readonly node?: string;
}

export interface ApiCall {
  readonly method: "GET" | "PUT" | "PATCH" | "POST" | "DELETE";
  readonly path: string;
  readonly body?: unknown;
  /** Disables the client's five-minute timeout, for a request that the server times out itself. */
  readonly isLong?: boolean;
}

/**
 * Sends one request. Throws `API_UNREACHABLE` if the connection fails or the response is
 * incomplete.
 */
export async function callApi(
  options: ApiOptions,
  call: ApiCall,
): Promise<{
  status: number;
  headers: Readonly<Record<string, string | string[] | undefined>>;
  body: AsyncIterable<Buffer>;
  text: () => Promise<string>;
}> {
  try {
    const response = await send(options, call);
    const body = readBody(response, options);
    const text = async (): Promise<string> =>
      Buffer.concat(await Array.fromAsync(body)).toString("utf8");
    return { status: response.statusCode ?? 0, headers: response.headers, body, text };
  } catch (error) {
    throw await unreachable(options, error);
  }
}

async function send(
  { apiAddr, token, caPem }: ApiOptions,
  call: ApiCall,
): Promise<IncomingMessage> {
  const scheme = caPem === undefined ? "http" : "https";
  const client = caPem === undefined ? http : await import("node:https");
  const body = call.body === undefined ? undefined : Buffer.from(JSON.stringify(call.body));
  const request = client.request(`${scheme}://${apiAddr}${call.path}`, {
    method: call.method,
    headers: {
      ...(body && { "content-type": "application/json", "content-length": body.length }),
      ...(token === undefined ? {} : { authorization: `Bearer ${token}` }),
    },
    ...(typeof caPem === "string" ? { ca: caPem } : {}),
    timeout: CONNECT_LIMIT_MS,
  });
  // This limit replaces the one above when the socket is connected.
  request.setTimeout(call.isLong === true ? 0 : IDLE_LIMIT_MS, () => {
    // A paused socket waits for the reader of the command's output, and not for the API.
    if (request.socket?.isPaused()) return;
    request.destroy(Object.assign(new Error("the API timed out"), { code: "ETIMEDOUT" }));
  });
  return await new Promise((resolve, reject) => {
    request.on("response", resolve).on("error", reject).end(body);
  });
}

async function* readBody(body: AsyncIterable<Buffer>, options: ApiOptions): AsyncGenerator<Buffer> {
  try {
    yield* body;
  } catch (error) {
    throw await unreachable(options, error);
  }
}

async function unreachable(options: ApiOptions, cause: unknown): Promise<PatinaError> {
  const code = (cause as { code?: string }).code ?? "no response";
  const hint = HUNG_UP.has(code) ? await hangUpHint(options) : hintFor(code);
  return new PatinaError("API_UNREACHABLE", `${options.apiAddr}: ${code}; ${hint}`, { cause });
}

/** Returns a hint for the user about a connection error. */
function hintFor(code: string): string {
  if (/CERT|SIGNATURE/.test(code))
    return "specify the CA that issued the API's certificate with --api-ca";
  return "check that a replica is running at this address, or specify another with --api-addr";
}

/**
 * Returns a hint for a dropped connection. The cause is either plain HTTP sent to an HTTPS port or
 * a replica that exited.
 */
async function hangUpHint({ apiAddr, caPem }: ApiOptions): Promise<string> {
  if (caPem === undefined && (await acceptsTls(apiAddr)))
    return "this port uses HTTPS; specify its CA certificate with --api-ca";
  return (
    "the replica closed the connection before the response was complete. It was stopped or" +
    " restarted; see its log for the reason. A write may or may not have been applied, so" +
    " check before you retry"
  );
}

async function acceptsTls(address: string): Promise<boolean> {
  const { connect } = await import("node:tls");
  const socket = connect({ ...splitHostPort(address), rejectUnauthorized: false });
  socket.on("error", () => undefined);
  try {
    await once(socket, "secureConnect", { signal: AbortSignal.timeout(TLS_PROBE_MS) });
    return true;
  } catch {
    return false;
  } finally {
    socket.destroy();
  }
}

/**
 * Returns the response body, or throws `API_REFUSED` with the API's error if the status is 300 or
 * higher.
 */
export async function requireSuccess(answer: {
  status: number;
  text: () => Promise<string>;
}): Promise<string> {
  const text = await answer.text();
  if (answer.status < 300) return text;
  const hint =
    answer.status === 401
      ? " (set PATINA_API_TOKEN, or use sudo and the host's --config so that the command finds the token)"
      : "";
  const reason = visibleText(reasonIn(text));
  throw new PatinaError("API_REFUSED", `the API returned ${answer.status}: ${reason}${hint}`);
}

/** Returns the JSON response to a GET request, or null if the status is 404. Throws like `requireSuccess`. */
export async function getIfExists<Body>(api: ApiOptions, path: string): Promise<Body | null> {
  const response = await callApi(api, { method: "GET", path });
  if (response.status !== 404) return JSON.parse(await requireSuccess(response)) as Body;
  await response.text();
  return null;
}

/**
 * Extracts the error message of a failed statement, or of a body that contains only `error` and
 * `code`. Returns any other body unchanged.
 */
function reasonIn(text: string): string {
  const parsed = parseJson(text);
  if (!parsed.ok || typeof parsed.value !== "object" || parsed.value === null) return text.trim();
  const answer = parsed.value as {
    error?: unknown;
    code?: unknown;
    results?: readonly { error?: unknown }[];
  };
  const failed = Array.isArray(answer.results)
    ? answer.results.find(({ error }) => error !== undefined)
    : answer;
  const isAll = failed !== answer || Object.keys(answer).every((key) => /^(error|code)$/.test(key));
  if (!isAll || typeof failed?.error !== "string") return text.trim();
  const { code } = answer;
  return typeof code === "string" && !isGeneralCode(code)
    ? `${failed.error} (${code})`
    : failed.error;
}

/** Error codes that mean an established connection was closed. */
const HUNG_UP: ReadonlySet<string> = new Set(["ECONNRESET", "EPIPE"]);
const CONNECT_LIMIT_MS = 10_000;
const IDLE_LIMIT_MS = 300_000;
/**
 * Timeout of the TLS probe. While the edge process is being replaced, its port accepts connections
 * but does not respond.
 */
const TLS_PROBE_MS = 2_000;
